//! A scheduler in Go, with grpc-go and generated code.

use super::Agent;
use buffa::Message as _;
use buffa_descriptor::generated::compiler::{CodeGeneratorRequest, CodeGeneratorResponse};
use buffa_descriptor::generated::descriptor::FileDescriptorSet;
use peat_cluster::packages::Packages;
use peat_proto::agent::DESCRIPTOR_SET;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

const GO_MOD: &str = include_str!("../scheduler/go.mod");
const GO_SUM: &str = include_str!("../scheduler/go.sum");
/// The code generators. The same module pins the dependencies of the scheduler.
const TOOLS: Packages = Packages {
    name: "go-grpc",
    files: &[("go.mod", GO_MOD), ("go.sum", GO_SUM)],
    install: &[
        &["env", "GOWORK=off", "GOFLAGS=", "CGO_ENABLED=0", "go", "build", "-trimpath", "-o", "bin/", "tool"],
        &["env", "GOWORK=off", "GOFLAGS=", "go", "mod", "download"],
    ],
};
const PROTO: &str = "persys/agent/v1/agent.proto";

/// Runs a generator like protoc: the request goes to its standard input, the files come from its standard output.
fn generate(plugin: &Path, module: &Path) {
    let mut proto_file = FileDescriptorSet::decode_from_slice(DESCRIPTOR_SET).unwrap().file;
    proto_file.retain(|file| file.name.as_deref() == Some(PROTO));
    let request = CodeGeneratorRequest {
        file_to_generate: vec![PROTO.to_owned()],
        parameter: Some(format!("module=peat.mesh/scheduler,M{PROTO}=peat.mesh/scheduler/agent")),
        proto_file,
        ..Default::default()
    };
    let mut child = Command::new(plugin).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(&request.encode_to_vec()).unwrap();
    let answer = CodeGeneratorResponse::decode_from_slice(&child.wait_with_output().unwrap().stdout).unwrap();
    assert_eq!(answer.error, None, "{}", plugin.display());
    for file in answer.file {
        let path = module.join(file.name.unwrap());
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, file.content.unwrap()).unwrap();
    }
}

/// Panics if the command fails.
fn run(command: &mut Command) {
    let output = command.stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduler_in_go_runs_and_deletes_a_container() {
    let tools = match TOOLS.ensure().await {
        Ok(folder) => folder.join("bin"),
        Err(error) => {
            // On a line of its own, past the harness: `cargo xtask test` then counts the test as left out.
            let reason = format!("{error:#}").replace('\n', " ");
            writeln!(std::io::stderr(), "\nleft out: scheduler in Go: {reason}").unwrap();
            return;
        }
    };
    let module = tempfile::tempdir().unwrap();
    for (name, content) in [("go.mod", GO_MOD), ("go.sum", GO_SUM), ("main.go", include_str!("../scheduler/main.go"))] {
        fs::write(module.path().join(name), content).unwrap();
    }
    for plugin in ["protoc-gen-go", "protoc-gen-go-grpc"] {
        generate(&tools.join(plugin), module.path());
    }
    for args in [&["vet", "-trimpath", "."][..], &["build", "-trimpath", "-o", "scheduler", "."]] {
        let mut go = Command::new("go");
        go.args(args).current_dir(module.path());
        run(go.env("GOWORK", "off").env("GOFLAGS", "").env("CGO_ENABLED", "0"));
    }

    let agent = Agent::start(&["--require-role"]).await;
    let identity = agent.authority.issue("spiffe://edge/role/scheduler");
    let mut scheduler = Command::new(module.path().join("scheduler"));
    scheduler.arg(agent.address.to_string()).arg(agent.folder.path().join("ca.crt"));
    for (name, pem) in [("scheduler.crt", &identity.certificate), ("scheduler.key", &identity.key)] {
        let path = agent.folder.path().join(name);
        fs::write(&path, pem).unwrap();
        scheduler.arg(path);
    }
    run(&mut scheduler);
    assert_eq!(agent.runtime.world().steps, ["deploy web r1", "start web", "remove web"]);
    agent.stop().await;
}
