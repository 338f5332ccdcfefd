//! The health check of a guest: a TCP port, a text on its console, or its QEMU guest agent.

use super::inventory::Domain;
use super::statistics::{self, Run};
use super::{STARTED, Vm, files};
use peat_agent_core::failure::Failure;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::{Instance, InstanceState};
use peat_agent_core::record::Time;
use peat_agent_core::spec::{GuestCheck, Spec};
use peat_agent_core::status::stability::Rule;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::fs;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

/// How often a check that fails is repeated. One that passes is repeated with each list of all workloads.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);

/// For one connection.
const CONNECT_TIME: Duration = Duration::from_secs(3);

/// The key in [`Instance::details`] for the reason why the check fails.
pub(super) const REASON: &str = "vm.health";

/// The guests whose check fails: the run of each, and when it counts as unhealthy. Until then it may be booting, also
/// by a reboot of its own that libvirt does not report.
#[derive(Debug, Default)]
pub(super) struct Failing(Mutex<BTreeMap<WorkloadId, (Run, Instant)>>);

impl Failing {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<WorkloadId, (Run, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, id: &WorkloadId, run: &Run, limit: Duration) {
        let mut all = self.lock();
        if all.get(id).is_none_or(|(known, _)| known != run) {
            all.insert(id.clone(), (run.clone(), Instant::now() + limit));
        }
    }

    pub(super) fn forget(&self, id: &WorkloadId) {
        self.lock().remove(id);
    }

    pub(super) fn is_unhealthy(&self, id: &WorkloadId) -> bool {
        self.lock().get(id).is_some_and(|(_, due)| *due <= Instant::now())
    }

    pub(super) fn workloads(&self) -> BTreeSet<WorkloadId> {
        self.lock().keys().cloned().collect()
    }
}

impl Vm {
    /// Runs the check of an instance, if it has one, and completes its state.
    pub(super) async fn add_health(&self, id: &WorkloadId, domain: &Domain, guest: &[IpAddr], instance: &mut Instance) {
        let Some(Spec::Vm(vm)) = instance.record.as_ref().map(|record| &record.intent.spec) else { return };
        let Some(check) = vm.health.clone() else { return self.failing.forget(id) };
        instance.health_check_period.length = self.config.health_check_period;
        instance.health_check_period.started_at = Time(instance.started_at.unsigned_abs() * 1000);
        let is_running = instance.state == InstanceState::Running;
        let reason = if is_running { self.probe(id, domain, &check, guest).await.err() } else { None };
        let Some(reason) = reason else { return self.failing.forget(id) };
        self.failing.add(
            id,
            &domain.statistics.run,
            Rule::new(check.stability, self.config.health_check_period).health_timeout(),
        );
        instance.details.insert(REASON.to_owned(), reason.clone());
        instance.state =
            if self.failing.is_unhealthy(id) { InstanceState::Unhealthy(reason) } else { InstanceState::Starting };
    }

    async fn probe(
        &self,
        id: &WorkloadId,
        domain: &Domain,
        check: &GuestCheck,
        guest: &[IpAddr],
    ) -> Result<(), String> {
        // A guest whose memory was restored has booted before.
        let has_booted = domain.statistics.reason() == "restored";
        if !check.console.is_empty() && !has_booted && !self.has_printed(id, &check.console).await {
            return Err("the text of `console` has not appeared".to_owned());
        }
        if check.tcp_port > 0 {
            let guest = if guest.is_empty() { self.ask_for_addresses(domain).await } else { guest.to_vec() };
            if !accepts(&guest, check.tcp_port).await {
                let reason =
                    if guest.is_empty() { "the host knows no address of it" } else { "it accepts no connection" };
                return Err(format!("port {}: {reason}", check.tcp_port));
            }
        }
        // Unlike `qemu-agent-command`, this does not mark the domain as tainted.
        if check.guest_agent && self.virsh.query(&["domtime", &domain.uuid().to_string()]).await.is_err() {
            return Err("its QEMU guest agent does not answer".to_owned());
        }
        Ok(())
    }

    /// Asks the QEMU guest agent. A static address has no lease, and is in the ARP table only after some traffic.
    async fn ask_for_addresses(&self, domain: &Domain) -> Vec<IpAddr> {
        let output = self.virsh.query(&["domifaddr", &domain.uuid().to_string(), "--full", "--source", "agent"]).await;
        let known = statistics::addresses(&output.unwrap_or_default());
        domain.definition.macs.iter().filter_map(|mac| known.get(mac)).flatten().copied().collect()
    }

    /// Where the output of this run begins, and a file that exists once it had the text.
    fn console_marks(&self, id: &WorkloadId) -> [PathBuf; 2] {
        ["offset", "ready"].map(|ending| self.folder(id).join(format!("{STARTED}.{ending}")))
    }

    /// Must be called before each boot, so that the output of an earlier one does not pass the check.
    pub(super) async fn begin_health_check(&self, id: &WorkloadId) -> Result<(), Failure> {
        let (logs, console) = self.console(id);
        let [offset, ready] = self.console_marks(id);
        let end = fs::metadata(logs.join(console)).await.map(|log| format!("{} {}", log.ino(), log.len()));
        files::remove(&ready).await?;
        files::write(&offset, &end.unwrap_or_default()).await
    }

    async fn has_printed(&self, id: &WorkloadId, text: &str) -> bool {
        let (logs, console) = self.console(id);
        let [offset, ready] = self.console_marks(id);
        if ready.exists() {
            return true;
        }
        let offset = fs::read_to_string(offset).await.unwrap_or_default();
        let mut output = Vec::new();
        // `virtlogd` may have renamed the file since the boot.
        for path in [logs.join(format!("{console}.0")), logs.join(console)] {
            let (Ok(log), Ok(content)) = (fs::metadata(&path).await, fs::read(&path).await) else { continue };
            match offset.strip_prefix(&format!("{} ", log.ino())).and_then(|length| length.parse::<usize>().ok()) {
                Some(length) => output = content.get(length..).unwrap_or(&content).to_vec(),
                None => output.extend(content),
            }
        }
        let has_text = String::from_utf8_lossy(&output).contains(text);
        if has_text {
            // Without that file, the check reads the log again.
            let _ = files::write(&ready, "").await;
        }
        has_text
    }
}

async fn accepts(addresses: &[IpAddr], port: u16) -> bool {
    for address in addresses {
        if let Ok(Ok(_)) = timeout(CONNECT_TIME, TcpStream::connect((*address, port))).await {
            return true;
        }
    }
    false
}
