# Valid specs that together have every field of a manifest. `fields.rs` derives its cases from them.
- container:
    image: web:1
    command: [serve]
    args: [--fast]
    entrypoint: [/bin/web]
    env: {MODE: fast}
    secret_env: {TOKEN: token}
    labels: {team: deck}
    user: web
    group_add: [dialout]
    hostname: web
    working_dir: /srv
    init: true
    tty: true
    stdin_open: true
    read_only: true
    take_over: true
    stop_signal: SIGINT
    stop_timeout_seconds: 20
    stable_seconds: 1
    deadline_seconds: 30
    restart_policy: {policy: on-failure, max_retry_count: 3}
    resources: {cpu_shares: 512, cpu_millicores: 500, memory_bytes: 67108864, memory_swap_bytes: 134217728}
    shm_size_bytes: 1048576
    ulimits: ["nofile=1024:2048"]
    health_check:
      {shell: "true", interval_seconds: 5, timeout_seconds: 2, start_period_seconds: 1, retries: 2}
- container:
    image: web:1
    volumes: [{host_path: /srv/web, container_path: /data, read_only: true, options: [z]}]
    managed_volumes:
      - {name: cache, driver: local, size_gb: 1, access_mode: ReadWriteOnce, fs_type: ext4, mount_path: /cache, read_only: true, retain_policy: Delete}
    tmpfs: [/tmp]
    files:
      - {container_path: /etc/a, text: a, mode: "0640", uid: 10, gid: 20}
      - {container_path: /etc/b, content: YmJi}
      - {container_path: /etc/c, secret: token}
    health_check: {command: [check]}
- container:
    image: web:1
    ports: [{host_port: 8080, container_port: 80, protocol: udp, host_ip: 127.0.0.1, count: 2}]
    networks: [deck]
    network_options: {deck: {ipv4_address: 10.1.0.5, ipv6_address: "fd00::5", aliases: [www]}}
    extra_hosts: ["hub:10.1.0.1"]
    dns: [10.1.0.1]
    sysctls: {net.core.somaxconn: "1024"}
    devices: [/dev/ttyUSB0]
    device_cgroup_rules: ["c 188:* rwm"]
    privileged: true
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    security_opt: [no-new-privileges]
    gpus: all
    runtime: runc
    pid: host
    ipc: host
    health_check: {disable: true}
- compose:
    project_name: shop
    compose_yaml: "services: {web: {image: 'web:1'}}"
    env: {MODE: fast}
    files:
      - {path: more.yaml, content: c2VydmljZXM6IHt9Cg==, mode: 416, uid: 10, gid: 20}
      - {path: data, is_folder: true}
    overrides: [more.yaml]
    overwrite: [data]
    take_over: true
    stable_seconds: 1
    deadline_seconds: 30
- compose:
    compose_yaml: "services: {web: {image: 'web:1'}}"
    files: [{path: a, content: YQ==, uid: 10}]
    ignore_owners: true
- vm:
    name: guest
    vcpus: 1
    memory_mb: 64
    uefi: true
    disks: [{path: /srv/guest.img, device: vdb, format: raw, size_gb: 1, type: disk, boot: true}]
    networks: [{network: default, mac_address: "52:54:00:12:34:56", ip_address: 10.1.0.5}]
    managed_volumes:
      - {name: cache, driver: local, size_gb: 1, access_mode: ReadWriteOnce, fs_type: ext4, mount_path: /cache, read_only: true, retain_policy: Delete}
    cloud_init: "#cloud-config"
    metadata: {team: deck}
    health_check: {tcp_port: 22, console: "login:", guest_agent: true}
    stable_seconds: 1
    deadline_seconds: 30
- vm:
    vcpus: 1
    memory_mb: 64
    cloud_init_config: {user_data: "#cloud-config", meta_data: "a: b", network_config: "version: 2", vendor_data: "#cloud-config"}
