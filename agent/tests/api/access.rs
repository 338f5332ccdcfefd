//! Who may do what.

use super::{Agent, TIMEOUT};
use connectrpc::ErrorCode;
use peat_proto::agent::peat::agent::v1::{DrainRequest, LogsRequest};
use peat_proto::agent::persys::agent::v1::{
    ApplyWorkloadRequest, DeleteWorkloadRequest, GetWorkloadStatusRequest, HealthCheckRequest, ListActionsRequest,
    ListWorkloadsRequest,
};
use peat_test_kit::{agent::Client, pki::Authority};
use std::time::{Duration, SystemTime};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The methods that a caller may call, in the order of a reader's, an operator's and a scheduler's.
async fn allowed(client: &Client) -> Vec<&'static str> {
    let Client { workloads, machine } = client;
    let logs = async {
        let mut stream = machine.logs(LogsRequest::default()).await?;
        stream.message().await.map(drop)
    };
    let results = [
        ("status", workloads.get_workload_status(GetWorkloadStatusRequest::default()).await.map(drop)),
        ("list", workloads.list_workloads(ListWorkloadsRequest::default()).await.map(drop)),
        ("health", workloads.health_check(HealthCheckRequest::default()).await.map(drop)),
        ("actions", workloads.list_actions(ListActionsRequest::default()).await.map(drop)),
        ("logs", logs.await),
        ("apply", workloads.apply_workload(ApplyWorkloadRequest::default()).await.map(drop)),
        ("drain", machine.drain(DrainRequest::default()).await.map(drop)),
        ("delete", workloads.delete_workload(DeleteWorkloadRequest::default()).await.map(drop)),
    ];
    // There is no workload with an empty id, so that some calls of those who may call end with NOT_FOUND.
    let is_allowed = |result: &Result<(), connectrpc::ConnectError>| match result {
        Ok(()) => true,
        Err(error) if error.code == ErrorCode::NotFound => true,
        Err(error) => {
            assert_eq!(error.code, ErrorCode::PermissionDenied, "{error}");
            false
        }
    };
    results.iter().filter(|(_, result)| is_allowed(result)).map(|(name, _)| *name).collect()
}

#[tokio::test]
async fn role_of_the_certificate_decides_on_each_call() {
    let agent = Agent::start(&[]).await;
    let all = ["status", "list", "health", "actions", "logs", "apply", "drain", "delete"];
    for (uri, count) in [
        ("spiffe://edge/role/reader", 5),
        ("spiffe://edge/role/operator", 7),
        ("spiffe://edge/role/scheduler", 8),
        ("spiffe://edge/role/root", 0),
        // As all certificates of the older agent.
        ("", 8),
        ("https://edge/role/reader", 8),
    ] {
        assert_eq!(allowed(&agent.caller(uri)).await, all[..count], "{uri}");
    }
    assert_eq!(allowed(&Client::unix(&agent.socket())).await, all, "the socket is for the agent's user");
    let reader = agent.caller("spiffe://edge/role/reader");
    let error = reader.workloads.delete_workload(DeleteWorkloadRequest::default()).await.err().unwrap().to_string();
    assert!(error.contains("reader") && error.contains("scheduler") && error.contains("DeleteWorkload"), "{error}");
    agent.stop().await;
}

#[tokio::test]
async fn certificates_without_a_role_can_be_refused() {
    let agent = Agent::start(&["--require-role"]).await;
    assert!(allowed(&agent.caller("")).await.is_empty());
    assert_eq!(allowed(&agent.caller("spiffe://edge/role/reader")).await.len(), 5);
    agent.stop().await;
}

#[tokio::test]
async fn callers_need_a_valid_certificate_of_the_authority() {
    let agent = Agent::start(&[]).await;
    let stranger = Authority::new("authority").issue("");
    let expired = agent.authority.issue_until("", SystemTime::now() - Duration::from_secs(60));
    for identity in [None, Some(&stranger), Some(&expired)] {
        let client = Client::tls(agent.address, &[&agent.authority], identity);
        assert!(client.workloads.health_check(HealthCheckRequest::default()).await.is_err());
    }
    agent.stop().await;
}

#[tokio::test]
async fn stalled_handshakes_do_not_delay_others() {
    let agent = Agent::start(&[]).await;
    let mut stalled = Vec::new();
    for number in 0..200 {
        let mut stream = TcpStream::connect(agent.address).await.unwrap();
        if number % 2 == 0 {
            // The beginning of a handshake record.
            stream.write_all(&[22, 3, 1]).await.unwrap();
        }
        stalled.push(stream);
    }
    let call = async { agent.caller("").workloads.health_check(HealthCheckRequest::default()).await.map(drop) };
    timeout(Duration::from_secs(5), call).await.unwrap().unwrap();
    drop(stalled);
    timeout(TIMEOUT, agent.stop()).await.unwrap();
}
