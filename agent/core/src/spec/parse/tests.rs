use super::*;
use crate::spec::{
    CloudInit, Compose, Container, DiskFormat, Kernel, Limits, Mount, Port, Protocol, Restart, Vm, Volume,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

fn id() -> WorkloadId {
    WorkloadId::parse("web.eu").unwrap()
}

/// Parses a spec in proto JSON.
fn parse(spec: Value) -> Result<Spec, String> {
    let spec = serde_json::from_value(spec).map_err(|error| error.to_string())?;
    Spec::parse(&id(), None, &spec).map_err(|error| error.to_string())
}

fn container(fields: Value) -> Result<Container, String> {
    let mut spec = json!({ "image": "web" });
    spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    match parse(json!({ "container": spec }))? {
        Spec::Container(container) => Ok(container),
        other => panic!("{other:?}"),
    }
}

fn compose(fields: Value) -> Result<Compose, String> {
    match parse(json!({ "compose": fields }))? {
        Spec::Compose(compose) => Ok(compose),
        other => panic!("{other:?}"),
    }
}

fn vm(fields: Value) -> Result<Vm, String> {
    let mut spec = json!({ "vcpus": 1, "memory_mb": 512 });
    spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    match parse(json!({ "vm": spec }))? {
        Spec::Vm(vm) => Ok(vm),
        other => panic!("{other:?}"),
    }
}

fn full_container() -> Value {
    json!({ "container": {
        "image": "registry.example/web:1.2",
        "entrypoint": ["/init"],
        "command": ["serve"],
        "args": ["--port", "80"],
        "env": { "A": "1", "B": "x=y" },
        "volumes": [{ "host_path": "/srv//web/", "container_path": "/data", "read_only": true }],
        "managed_volumes": [{
            "name": "web-cache", "driver": "NFS", "size_gb": 5, "access_mode": "ReadWriteOnce", "fs_type": "ext4",
            "mount_path": "/cache", "read_only": true, "retain_policy": "Delete",
        }],
        "ports": [
            { "host_port": 8080, "container_port": 80 },
            { "host_port": 8081, "container_port": 80, "protocol": "UDP", "host_ip": "127.0.0.1" },
        ],
        "resources": { "cpu_shares": 512, "memory_bytes": 536870912, "memory_swap_bytes": 1073741824 },
        "restart_policy": { "policy": "ON_FAILURE", "max_retry_count": 3 },
        "labels": { "app": "web" },
        "networks": ["front", "back"],
        "stop_timeout_seconds": 30,
    } })
}

fn full_vm() -> Value {
    json!({ "vm": {
        "name": "persys-vm",
        "vcpus": 2,
        "memory_mb": 2048,
        "disks": [
            { "path": "/images/root.qcow2", "device": "vda", "format": "qcow2", "size_gb": 5, "type": "disk", "boot": true },
            { "path": "/images/install.iso", "device": "hdc", "format": "raw", "type": "cdrom" },
        ],
        "networks": [{ "network": "default", "mac_address": "52:54:00:12:34:AB", "ip_address": "192.168.122.100" }],
        "cloud_init": "#cloud-config\nhostname: replaced\n",
        "metadata": { "owner": "platform", "boot.kernel": "/boot/vmlinuz", "boot.cmdline": "console=ttyS0" },
        "cloud_init_config": {
            "user_data": "#cloud-config\nhostname: demo\n", "meta_data": "{}", "network_config": "version: 2\n",
            "vendor_data": "#cloud-config\n",
        },
        "managed_volumes": [{ "name": "data", "size_gb": 5, "mount_path": "/data" }],
    } })
}

#[test]
fn every_field_of_a_container_is_parsed() {
    let Spec::Container(container) = parse(full_container()).unwrap() else { panic!() };
    let port = |host, protocol, address: Option<&str>| Port {
        further: 0,
        host,
        container: 80,
        protocol,
        address: address.map(|address| address.parse().unwrap()),
    };
    assert_eq!(
        container,
        Container {
            image: "registry.example/web:1.2".to_owned(),
            entrypoint: vec!["/init".to_owned()],
            command: ["serve", "--port", "80"].map(str::to_owned).to_vec(),
            env: [("A", "1"), ("B", "x=y")].map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            mounts: vec![Mount {
                options: Vec::new(),
                host_path: "/srv/web".to_owned(),
                container_path: "/data".to_owned(),
                read_only: true
            }],
            volumes: vec![Volume {
                name: "web-cache".to_owned(),
                path: "/cache".to_owned(),
                driver: "nfs".to_owned(),
                size_gb: 5,
                read_only: true,
                delete_with_workload: true,
            }],
            ports: vec![port(8080, Protocol::Tcp, None), port(8081, Protocol::Udp, Some("127.0.0.1"))],
            limits: Limits { cpu_shares: 512, memory_bytes: 536_870_912, memory_swap_bytes: 1_073_741_824 },
            restart: Restart::OnFailure { max_retries: 3 },
            labels: [("app".to_owned(), "web".to_owned())].into(),
            networks: vec!["front".to_owned(), "back".to_owned()],
            stop_seconds: 30,
            options: Box::default(),
        }
    );
}

#[test]
fn every_field_of_a_virtual_machine_is_parsed() {
    let Spec::Vm(vm) = parse(full_vm()).unwrap() else { panic!() };
    assert_eq!((vm.name.as_str(), vm.vcpus, vm.memory_mb), ("persys-vm", 2, 2048));
    let disks: Vec<_> = vm.disks.iter().map(|disk| (&*disk.path, &*disk.device, disk.format, disk.size_gb)).collect();
    let expected =
        [("/images/root.qcow2", "vda", DiskFormat::Qcow2, 5), ("/images/install.iso", "hdc", DiskFormat::Raw, 0)];
    assert_eq!(disks, expected);
    assert!(vm.disks[0].is_boot && !vm.disks[0].is_cdrom && vm.disks[1].is_cdrom && !vm.disks[1].is_boot);
    assert_eq!(vm.networks[0].network, "default");
    assert_eq!(vm.networks[0].mac, "52:54:00:12:34:ab");
    assert_eq!(vm.networks[0].address, Some("192.168.122.100".parse().unwrap()));
    let cloud_init = CloudInit {
        user_data: "#cloud-config\nhostname: demo\n".to_owned(),
        meta_data: "{}".to_owned(),
        network_config: "version: 2\n".to_owned(),
        vendor_data: "#cloud-config\n".to_owned(),
    };
    assert_eq!(vm.cloud_init, Some(cloud_init));
    let (image, cmdline) = ("/boot/vmlinuz".to_owned(), "console=ttyS0".to_owned());
    assert_eq!(vm.kernel, Some(Kernel { image, initrd: String::new(), cmdline }));
    assert_eq!(vm.metadata, [("owner".to_owned(), "platform".to_owned())].into());
    assert_eq!((&*vm.volumes[0].name, &*vm.volumes[0].path, vm.volumes[0].delete_with_workload), ("data", "", false));
}

/// A changed hash would replace all workloads of that type at the next upgrade.
#[test]
fn hashes_are_equal_in_every_release() {
    let yaml = "services: {}\n";
    let specs = [
        json!({ "container": { "image": "web" } }),
        full_container(),
        json!({ "compose": { "compose_yaml": yaml } }),
        json!({ "compose": { "compose_yaml": yaml, "project_name": "shop", "env": { "A": "1" } } }),
        json!({ "vm": { "vcpus": 1, "memory_mb": 512 } }),
        full_vm(),
    ];
    let hashes = specs.map(|spec| parse(spec).unwrap().hash().0);
    assert_eq!(
        hashes,
        [
            "e1a5e6ffc2b2bfbc7c9c930c040c6e207598e7f4dd1ee33545333c5135484a4b",
            "786b5bf09b96f569a92cab91d6832cec9eff9c52350acb6db026c9c97ec2e637",
            "9f26f05ac733d4af2dfcf7ec3580a910ff29483b2b75bbe420fa2881f2de9d7e",
            "7444d5f4350c5354c6b2c6ec6fa74000f4f23c0cd0e2e493f2bb490f9f6af0a2",
            "21cf83574496becaf4657056c7c3e6ea74b0ff3bb889e50a7d0c5ac88c7f2543",
            "1ab856eafb5e7ea5f94c88bfdf2a53d2e0938ed85e4758f894dc6b837ef4ce7a",
        ]
    );
}

#[test]
fn absent_fields_have_the_documented_defaults() {
    let container = container(json!({ "ports": [{ "container_port": 80 }], "managed_volumes": [
        { "name": "data", "mount_path": "/data" },
    ] }));
    let container = container.unwrap();
    assert_eq!(container.restart, Restart::UnlessStopped);
    assert_eq!(container.stop_seconds, 10);
    assert_eq!(container.ports[0], Port { host: 0, container: 80, protocol: Protocol::Tcp, address: None, further: 0 });
    assert_eq!((&*container.volumes[0].driver, container.volumes[0].delete_with_workload), ("local", false));
    assert_eq!(compose(json!({ "compose_yaml": "services: {}" })).unwrap().project, "web-eu");
    let vm = vm(json!({ "disks": [{ "path": "/a" }] })).unwrap();
    assert_eq!((&*vm.name, vm.cloud_init, vm.kernel), ("web.eu", None, None));
    assert_eq!(vm.disks[0].format, DiskFormat::Qcow2);
}

#[test]
fn the_type_must_fit_the_spec() {
    let spec = serde_json::from_value(json!({ "container": { "image": "web" } })).unwrap();
    assert!(Spec::parse(&id(), Some(Kind::Container), &spec).is_ok());
    let error = Spec::parse(&id(), Some(Kind::Vm), &spec).unwrap_err().to_string();
    assert_eq!(error, "type: \"vm\" cannot be used: write `container` as in `spec`, or leave it out");
    assert_eq!(parse(json!({})).unwrap_err(), "spec: it is missing: write `container`, `compose` or `vm`");
}

#[test]
fn errors_name_the_field_the_value_and_the_right_form() {
    for (fields, expected) in [
        (json!({ "image": "" }), "image: it is missing: write a reference such as `registry.example/web:1.2`"),
        (json!({ "image": "my web" }), "image: \"my web\" cannot be used: write a reference"),
        (
            json!({ "volumes": [{ "host_path": "data" }] }),
            "volumes[0].host_path: \"data\" cannot be used: write an abs",
        ),
        (json!({ "volumes": [{ "host_path": "/a/../b" }] }), "volumes[0].host_path: \"/a/../b\" cannot be used"),
        (json!({ "volumes": [{ "host_path": "/a\0b" }] }), "volumes[0].host_path: \"/a\\0b\" cannot be used"),
        (
            json!({ "volumes": [{ "host_path": "/", "container_path": "/" }] }),
            "volumes[0].container_path: \"/\" cannot",
        ),
        (
            json!({
                "volumes": [{ "host_path": "/a", "container_path": "/data/" }],
                "managed_volumes": [{ "name": "data", "mount_path": "/data" }],
            }),
            "volumes: \"/data\" is there twice",
        ),
        (json!({ "managed_volumes": [{ "name": "x", "mount_path": "/d" }] }), "managed_volumes[0].name: \"x\" cannot"),
        (json!({ "managed_volumes": [{ "name": "../x", "mount_path": "/d" }] }), "managed_volumes[0].name: \"../x\""),
        (json!({ "managed_volumes": [{ "name": "data" }] }), "managed_volumes[0].mount_path: it is missing"),
        (
            json!({ "managed_volumes": [{ "name": "data", "driver": "ceph-rbd", "mount_path": "/d" }] }),
            "managed_volumes[0].driver: the agent has no client for Ceph: write `local` or `nfs`",
        ),
        (
            json!({ "managed_volumes": [{ "name": "data", "mount_path": "/d", "retain_policy": "Keep" }] }),
            "managed_volumes[0].retain_policy: \"Keep\" cannot be used: write `Retain` or `Delete`",
        ),
        (json!({ "ports": [{}] }), "ports[0].container_port: \"0\" cannot be used: write a number from 1 to 65535"),
        (json!({ "ports": [{ "container_port": 1, "host_port": -1 }] }), "ports[0].host_port: \"-1\" cannot be used"),
        (json!({ "ports": [{ "container_port": 1, "protocol": "sctp" }] }), "ports[0].protocol: \"sctp\" cannot be"),
        (json!({ "ports": [{ "container_port": 1, "host_ip": "eth0" }] }), "ports[0].host_ip: \"eth0\" cannot be used"),
        (json!({ "env": { "": "1" } }), "env: it is missing: write a name without '='"),
        (json!({ "args": ["a", "b\0"] }), "args[1]: it has a NUL character"),
        (json!({ "resources": { "cpu_shares": -1 } }), "resources.cpu_shares: \"-1\" cannot be used"),
        (json!({ "resources": { "memory_bytes": -1 } }), "resources.memory_bytes: \"-1\" cannot be used"),
        (json!({ "resources": { "memory_swap_bytes": -2 } }), "resources.memory_swap_bytes: \"-2\" cannot be used"),
        (json!({ "resources": { "memory_swap_bytes": 9 } }), "resources.memory_swap_bytes: \"9\" cannot be used"),
        (
            json!({ "resources": { "memory_bytes": 10, "memory_swap_bytes": 9 } }),
            "resources.memory_swap_bytes: \"9\" cannot be used: write `memory_bytes` and at least as much here",
        ),
        (json!({ "restart_policy": { "policy": "never" } }), "restart_policy.policy: \"never\" cannot be used"),
        (json!({ "restart_policy": { "max_retry_count": -1 } }), "restart_policy.max_retry_count: \"-1\" cannot be"),
        (json!({ "labels": { "peat.node": "x" } }), "labels: \"peat.node\" cannot be used: write a name that does not"),
        (json!({ "networks": ["a b"] }), "networks[0]: \"a b\" cannot be used"),
        (json!({ "networks": ["back", "back"] }), "networks: \"back\" is there twice"),
        (json!({ "stop_timeout_seconds": -1 }), "stop_timeout_seconds: \"-1\" cannot be used"),
    ] {
        let error = container(fields).unwrap_err();
        assert!(error.starts_with(&format!("container.{expected}")), "{error}");
    }
    for (fields, expected) in [
        (json!({ "vcpus": 0 }), "vcpus: \"0\" cannot be used: write a number from 1 to 4096"),
        (json!({ "memory_mb": 0 }), "memory_mb: \"0\" cannot be used"),
        (json!({ "name": "a/b" }), "name: \"a/b\" cannot be used"),
        (json!({ "disks": [{ "path": "a.img" }] }), "disks[0].path: \"a.img\" cannot be used"),
        (json!({ "disks": [{ "path": "/a", "format": "vmdk" }] }), "disks[0].format: \"vmdk\" cannot be used"),
        (json!({ "disks": [{ "path": "/a", "type": "floppy" }] }), "disks[0].type: \"floppy\" cannot be used"),
        (json!({ "disks": [{ "path": "/a", "size_gb": -1 }] }), "disks[0].size_gb: \"-1\" cannot be used"),
        (json!({ "disks": [{ "path": "/a", "device": "../a" }] }), "disks[0].device: \"../a\" cannot be used"),
        (
            json!({ "disks": [{ "path": "/a", "device": "vda", "type": "cdrom" }] }),
            "disks[0].device: \"vda\" cannot be used: write a name such as `sda`, or leave it out",
        ),
        (
            json!({ "disks": [{ "path": "/a", "device": "vda" }, { "path": "/b", "device": "vda" }] }),
            "disks: \"vda\" is there twice",
        ),
        (json!({ "networks": [{}] }), "networks[0].network: it is missing"),
        (
            json!({ "networks": [{ "network": "default", "mac_address": "01:00:5e:00:00:01" }] }),
            "networks[0].mac_address: \"01:00:5e:00:00:01\" cannot be used: write a unicast address",
        ),
        (
            json!({ "networks": [{ "network": "default", "mac_address": "52:54:00:12:34" }] }),
            "networks[0].mac_address: \"52:54:00:12:34\" cannot be used",
        ),
        (
            json!({ "networks": [{ "network": "default", "ip_address": "10.0.0.1/8" }] }),
            "networks[0].ip_address: \"10.0.0.1/8\" cannot be used",
        ),
        (
            json!({ "metadata": { "boot.initrd": "/initrd" } }),
            "metadata[boot.kernel]: it is missing: write an absolute path",
        ),
        (json!({ "metadata": { "a": "\0" } }), "metadata[a]: it has a NUL character"),
        (json!({ "managed_volumes": [{ "name": "ab" }, { "name": "ab" }] }), "managed_volumes: \"ab\" is there twice"),
    ] {
        let error = vm(fields).unwrap_err();
        assert!(error.starts_with(&format!("vm.{expected}")), "{error}");
    }
    for (fields, expected) in [
        (json!({ "project_name": "Shop" }), "project_name: \"Shop\" cannot be used: write up to 63 lower-case letters"),
        (json!({}), "compose_yaml: it is missing: write a compose file, in base64 or as it is"),
        (json!({ "compose_yaml": "- a\n- b" }), "compose_yaml: it is no YAML mapping"),
        (
            json!({ "compose_yaml": "services:\n  web: [" }),
            "compose_yaml: it is no YAML mapping in line 3, column 1: write",
        ),
    ] {
        let error = compose(fields).unwrap_err();
        assert!(error.starts_with(&format!("compose.{expected}")), "{error}");
    }
}

#[test]
fn published_ports_may_not_need_the_same_port_of_the_host() {
    let ports = |a: Value, b: Value| {
        let port = |fields: Value| {
            let mut port = json!({ "container_port": 80, "host_port": 8080 });
            port.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            port
        };
        container(json!({ "ports": [port(a), port(b)] }))
    };
    for (a, b) in [
        (json!({}), json!({ "container_port": 81 })),
        (json!({}), json!({ "host_ip": "127.0.0.1" })),
        (json!({ "host_ip": "0.0.0.0" }), json!({ "host_ip": "127.0.0.1" })),
        (json!({ "host_ip": "::1" }), json!({ "host_ip": "::1" })),
    ] {
        let error = ports(a, b).unwrap_err();
        let expected = "container.ports[1].host_port: 8080 is published twice: use another port or `host_ip`";
        assert_eq!(error, expected);
    }
    for (a, b) in [
        (json!({}), json!({ "protocol": "udp" })),
        (json!({}), json!({ "host_port": 8081 })),
        (json!({ "host_port": 0 }), json!({ "host_port": 0 })),
        (json!({ "host_ip": "127.0.0.1" }), json!({ "host_ip": "127.0.0.2" })),
        (json!({ "host_ip": "0.0.0.0" }), json!({ "host_ip": "::1" })),
    ] {
        ports(a, b).unwrap();
    }
}

#[test]
fn swap_follows_the_rules_of_docker() {
    for (memory, swap) in [(0, 0), (0, -1), (10, 0), (10, -1), (10, 10), (10, 20)] {
        container(json!({ "resources": { "memory_bytes": memory, "memory_swap_bytes": swap } })).unwrap();
    }
}

#[test]
fn restart_policies_are_read_without_regard_to_case() {
    for (policy, expected) in [
        ("no", Restart::No),
        ("Always", Restart::Always),
        ("on_failure", Restart::OnFailure { max_retries: 3 }),
        ("UNLESS_STOPPED", Restart::UnlessStopped),
    ] {
        let container = container(json!({ "restart_policy": { "policy": policy, "max_retry_count": 3 } })).unwrap();
        assert_eq!(container.restart, expected);
    }
}

#[test]
fn base64_is_told_from_text() {
    let file = "services:\n  web:\n    image: web # größer\n";
    let encoded = BASE64.encode(file);
    let wrapped = encoded.as_bytes().chunks(20).map(|line| std::str::from_utf8(line).unwrap()).collect::<Vec<_>>();
    for text in [file, &encoded, &wrapped.join("\n"), &wrapped.join("\r\n"), &format!("  {}\n", wrapped.join("\n  "))] {
        assert_eq!(compose(json!({ "compose_yaml": text })).unwrap().yaml, file, "{text}");
    }
    for (text, expected) in [
        ("#cloud-config\n", "#cloud-config\n"),
        ("I2Nsb3VkLWNvbmZpZwo=", "#cloud-config\n"),
        // They are base64 too, but not of text.
        ("hostname", "hostname"),
        ("AAAA", "AAAA"),
        // Not padded.
        ("I2Nsb3VkLWNvbmZpZwo", "I2Nsb3VkLWNvbmZpZwo"),
    ] {
        let cloud_init = vm(json!({ "cloud_init": text })).unwrap().cloud_init.unwrap();
        assert_eq!(cloud_init.user_data, expected);
    }
}

#[test]
fn what_compose_reads_is_accepted() {
    for yaml in [
        "version: '3'\nservices:\n  web: &web\n    image: a\n  db:\n    <<: *web\n",
        "services:\n  web:\n    ports: !reset []\n",
        "services: {}\n---\nservices: {}\n",
        "# shop\nservices:\n",
    ] {
        compose(json!({ "compose_yaml": yaml })).unwrap();
    }
}

#[test]
fn large_files_are_refused_also_if_aliases_make_them_so() {
    let comment = |bytes: usize| format!("a: 1 #{}", "x".repeat(bytes - 6));
    compose(json!({ "compose_yaml": comment(1 << 20) })).unwrap();
    let error = compose(json!({ "compose_yaml": comment((1 << 20) + 1) })).unwrap_err();
    assert_eq!(error, "compose.compose_yaml: it has 1048577 bytes: write at most 1048576");

    let levels =
        (1..40).map(|level| format!("a{level}: &a{level} [{}]\n", vec![format!("*a{}", level - 1); 9].join(",")));
    let error = compose(json!({ "compose_yaml": format!("a0: &a0 x\n{}", levels.collect::<String>()) })).unwrap_err();
    assert_eq!(error, "compose.compose_yaml: it has more than 4 MiB with its aliases expanded");

    for field in ["user_data", "meta_data", "network_config", "vendor_data"] {
        vm(json!({ "cloud_init_config": { field: "x".repeat(256 << 10) } })).unwrap();
        let error = vm(json!({ "cloud_init_config": { field: "x".repeat((256 << 10) + 1) } })).unwrap_err();
        assert_eq!(error, format!("vm.cloud_init_config.{field}: it has 262145 bytes: write at most 262144"));
    }
}

#[test]
fn devices_are_assigned_without_clashes() {
    let disk = |device: &str, kind: &str| json!({ "path": "/a", "device": device, "type": kind });
    let disks = [disk("", "disk"), disk("vda", ""), disk("", "cdrom"), disk("sda", ""), disk("", "disk")];
    let assigned = vm(json!({ "disks": disks })).unwrap();
    let devices: Vec<_> = assigned.disks.iter().map(|disk| disk.device.as_str()).collect();
    assert_eq!(devices, ["vdb", "vda", "sdb", "sda", "vdc"]);
    let error = vm(json!({ "disks": vec![disk("", ""); 27] })).unwrap_err();
    assert_eq!(error, "vm.disks: there are too many disks: write at most 26");
}

#[test]
fn addresses_of_network_cards_stay_the_same() {
    let networks =
        json!({ "vm": { "vcpus": 1, "memory_mb": 1, "networks": [{ "network": "br0" }, { "network": "br0" }] } });
    let addresses = |id: &str| {
        let spec = serde_json::from_value(networks.clone()).unwrap();
        let Ok(Spec::Vm(vm)) = Spec::parse(&WorkloadId::parse(id).unwrap(), None, &spec) else { panic!() };
        vm.networks.into_iter().map(|interface| interface.mac).collect::<Vec<_>>()
    };
    assert_eq!(addresses("db"), ["52:54:00:a1:a6:fa", "52:54:00:0f:5c:c9"]);
    assert_ne!(addresses("db"), addresses("web"));
}

#[test]
fn default_addresses_differ_between_agents_unless_the_guest_has_them() {
    let networks = json!([{ "network": "br0" }, { "network": "br0", "mac_address": "52:54:00:00:00:01" }]);
    let spec = serde_json::from_value(json!({ "vm": { "vcpus": 1, "memory_mb": 1, "networks": networks } })).unwrap();
    let id = WorkloadId::parse("db").unwrap();
    let Ok(Spec::Vm(vm)) = Spec::parse(&id, None, &spec) else { panic!() };
    let [aurora, boreas] = ["aurora", "boreas"].map(|node| vm.on_node(node, &id, &[]));
    assert_ne!(aurora.networks[0], boreas.networks[0]);
    assert_eq!(aurora.networks[1], vm.networks[1]);
    for guest in [&vm, &aurora] {
        assert_eq!(vm.on_node("aurora", &id, &[guest.networks[0].mac.clone()]), *guest);
    }
}

const SECRET: &str = "hunter2";

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn errors_never_have_secrets(
        name in "[A-Z=\0]{0,3}", value in "[a\0]{0,2}", text in "[:#\\[\0\n\t -]{0,4}",
    ) {
        let secret = format!("{value}{SECRET}{text}");
        let env = json!({ &name: secret, format!("{name}={SECRET}"): "" });
        let results = [
            container(json!({ "env": env, "args": [secret] })).err(),
            compose(json!({ "compose_yaml": secret, "env": env })).err(),
            compose(json!({ "compose_yaml": format!("a: {text}{SECRET}") })).err(),
            vm(json!({ "cloud_init": secret, "cloud_init_config": { "meta_data": secret } })).err(),
        ];
        for error in results.into_iter().flatten() {
            prop_assert!(!error.contains(SECRET), "{}", error);
        }
    }

    #[test]
    fn parsed_paths_are_canonical(text in "[/.a\0]{0,8}") {
        if let Ok(path) = field::path(&text) {
            prop_assert!(path.starts_with('/') && !path.contains("//") && !path.contains('\0'));
            prop_assert!(path.split('/').all(|part| part != "." && part != ".."));
            prop_assert_eq!(field::path(&path), Ok(path.clone()));
        }
    }

    #[test]
    fn any_numbers_parse_or_are_an_error(numbers in any::<[i64; 4]>(), small in any::<[i32; 4]>()) {
        let [memory, swap, shares, size] = numbers;
        let [host, port, retries, seconds] = small;
        let _ = container(json!({
            "resources": { "cpu_shares": shares, "memory_bytes": memory, "memory_swap_bytes": swap },
            "ports": [{ "host_port": host, "container_port": port }],
            "restart_policy": { "max_retry_count": retries },
            "stop_timeout_seconds": seconds,
        }));
        if let Ok(vm) = vm(json!({ "vcpus": port, "memory_mb": memory, "disks": [{ "path": "/a", "size_gb": size }] })) {
            prop_assert!(vm.memory_mb.checked_mul(1 << 20).is_some() && vm.disks[0].size_gb.checked_mul(1 << 30).is_some());
        }
    }
}

#[test]
fn files_of_a_project_stay_below_its_folder() {
    let with = |files: Value| compose(json!({ "compose_yaml": "services: {}", "files": files }));
    for path in ["", ".", "/etc/passwd", "../a", "a/../../b", "a//b", "a/", "a\0", "compose.yaml/a", "a/.peat-new"] {
        assert!(with(json!([{ "path": path }])).unwrap_err().starts_with("compose.files[0].path: "), "{path:?}");
    }
    assert!(
        with(json!([{ "path": "a" }, { "path": "a.b" }, { "path": "a/b" }]))
            .unwrap_err()
            .contains("a file and a directory")
    );
    assert!(with(json!([{ "path": "a", "mode": 0o4755 }])).unwrap_err().starts_with("compose.files[0].mode: "));
    assert!(with(json!([{ "path": "a", "content": "AAAA".repeat(350_000) }])).unwrap_err().contains("at most 1048576"));
    let unsent = compose(json!({ "compose_yaml": "services: {}", "overrides": ["/etc/other.yaml"] }));
    assert!(unsent.unwrap_err().starts_with("compose.overrides[0]: "));
}

#[test]
fn a_project_has_the_name_in_its_files_unless_the_caller_chooses_one() {
    let name = |project_name: &str, yaml: &str| {
        let spec = compose(json!({ "compose_yaml": yaml, "project_name": project_name, "env": { "SITE": "North" } }));
        spec.unwrap().name_in_files(&WorkloadId::parse("web.eu").unwrap())
    };
    assert_eq!(name("", "name: photos-$SITE").as_deref(), Some("photos-north"));
    assert_eq!(
        [name("", "services: {}"), name("shop", "name: photos"), name("web-eu", "name: photos")],
        [None, None, None]
    );
}
