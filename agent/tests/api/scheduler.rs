//! A scheduler in Go, with grpc-go and generated code.

use super::Agent;
use peat_cluster::packages::Packages;
use peat_test_kit::go::{INSTALL, Program};
use peat_test_kit::run;
use std::fs;
use std::process::Command;

const SCHEDULER: Program = Program {
    module: Packages {
        name: "go-grpc",
        files: &[("go.mod", include_str!("../scheduler/go.mod")), ("go.sum", include_str!("../scheduler/go.sum"))],
        install: INSTALL,
    },
    path: "peat.mesh/scheduler",
    main: include_str!("../scheduler/main.go"),
    plugin: "protoc-gen-go-grpc",
    descriptors: peat_proto::agent::DESCRIPTOR_SET,
    protos: &[("persys/agent/v1/agent.proto", "agent")],
};

#[tokio::test(flavor = "multi_thread")]
async fn scheduler_in_go_runs_and_deletes_a_container() {
    let Some(module) = SCHEDULER.build().await else { return };
    let agent = Agent::start(&["--require-role"]).await;
    let identity = agent.authority.issue("spiffe://edge/role/scheduler");
    let mut scheduler = Command::new(module.path().join("main"));
    scheduler.arg(agent.address.to_string()).arg(agent.folder.path().join("ca.crt"));
    for (name, pem) in [("scheduler.crt", &identity.chain), ("scheduler.key", &identity.key)] {
        let path = agent.folder.path().join(name);
        fs::write(&path, pem).unwrap();
        scheduler.arg(path);
    }
    run(&mut scheduler);
    assert_eq!(agent.runtime.world().steps, ["deploy web r1", "start web", "remove web"]);
    agent.stop().await;
}
