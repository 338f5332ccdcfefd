//! Takes, renews and releases the Lease of the operator. Its holder leads.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{Api, ListParams, ObjectMeta, PostParams};
use kube::{Client, ResourceExt};
use peat_crds::names::label;
use peat_operator_core::labels::MANAGER;
use peat_operator_core::lease::{Candidate, RENEW_DEADLINE, RETRY_PERIOD};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::config::{Config, POD_NAME_VARIABLE};
use crate::error::{ErrorChain, is_conflict};
use crate::records::is_ready;

/// Name of the Lease, in the operator's namespace.
pub(crate) const NAME: &str = "peat-operator";
/// Timeout of an attempt to take, renew or release the Lease.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a replica writes the Lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseOperation {
    /// To begin to lead. It waits for operators from before leader election.
    Take,
    /// To go on leading.
    Renew,
}

/// The Lease of the operator, as one replica uses it.
pub(crate) struct LeaderLease {
    leases: Api<Lease>,
    pods: Api<Pod>,
    candidate: Candidate,
    created_at: Instant,
    /// When the last successful renewal began.
    renewed_at: Instant,
    /// The last logged leader.
    leader: Option<String>,
}

impl LeaderLease {
    pub(crate) fn new(client: &Client, config: &Config) -> Self {
        let identity =
            config.pod_name.clone().unwrap_or_else(|| format!("peat-operator-{:016x}", rand::random::<u64>()));
        Self {
            leases: Api::namespaced(client.clone(), &config.namespace),
            pods: Api::namespaced(client.clone(), &config.namespace),
            candidate: Candidate::new(identity),
            created_at: Instant::now(),
            renewed_at: Instant::now(),
            leader: None,
        }
    }

    /// Takes or renews the Lease. Returns whether this replica leads, and `None` if a request failed.
    pub(crate) async fn claim(&mut self, operation: LeaseOperation) -> Option<bool> {
        match timeout(REQUEST_TIMEOUT, self.try_claim(operation)).await {
            Ok(Ok(is_leader)) => return Some(is_leader),
            // Another replica was faster.
            Ok(Err(error)) if is_conflict(&error) => {}
            Ok(Err(error)) => {
                tracing::warn!(error = %ErrorChain(&error), "cannot take or renew Lease {NAME}, retrying")
            }
            Err(_) => tracing::warn!(timeout = ?REQUEST_TIMEOUT, "Lease {NAME} was not written in time, retrying"),
        }
        None
    }

    /// Renews the Lease. Returns when this replica must not write any more.
    pub(crate) async fn keep(&mut self) {
        loop {
            let deadline = self.deadline();
            let renewal = async {
                loop {
                    sleep(RETRY_PERIOD).await;
                    if let Some(is_leader) = self.claim(LeaseOperation::Renew).await {
                        return is_leader;
                    }
                }
            };
            if !matches!(timeout_at(deadline, renewal).await, Ok(true)) {
                return;
            }
        }
    }

    /// The time at which this replica must not write any more, unless it renews the Lease.
    pub(crate) fn deadline(&self) -> Instant {
        self.renewed_at + RENEW_DEADLINE
    }

    /// Releases the Lease, if this replica holds it. Otherwise the next leader would wait for its end.
    pub(crate) async fn release(&self) {
        let release = async {
            let Some(stored) = self.leases.get_opt(NAME).await? else { return Ok(()) };
            match self.candidate.release(&spec_of(&stored)) {
                Some(released) => self.write(Some(stored), released).await,
                None => Ok(()),
            }
        };
        if let Ok(Err(error)) = timeout(REQUEST_TIMEOUT, release).await {
            tracing::warn!(error = %ErrorChain(&error), "cannot release Lease {NAME}");
        }
    }

    async fn try_claim(&mut self, operation: LeaseOperation) -> Result<bool, kube::Error> {
        let begin = Instant::now();
        let stored = self.leases.get_opt(NAME).await?;
        let spec = stored.as_ref().map(spec_of).unwrap_or_default();
        let Some(claimed) = self.candidate.claim(&spec, self.created_at.elapsed(), MicroTime(Timestamp::now())) else {
            self.log_leader(spec.holder_identity.as_deref().unwrap_or_default());
            return Ok(false);
        };
        if operation == LeaseOperation::Take
            && let Some(pod) = self.find_earlier_release().await?
        {
            self.log_leader(&format!("{pod}, of an earlier release"));
            return Ok(false);
        }
        let identity = claimed.holder_identity.clone().unwrap_or_default();
        self.write(stored, claimed).await?;
        self.renewed_at = begin;
        self.log_leader(&identity);
        Ok(true)
    }

    /// The name of a ready operator pod of a release without leader election. It writes the same objects as the leader,
    /// so both would overwrite each other without end.
    async fn find_earlier_release(&self) -> Result<Option<String>, kube::Error> {
        let operators = format!("{}=peat-operator,{}=operator", label::NAME, label::COMPONENT);
        let pods = self.pods.list(&ListParams::default().labels(&operators).match_any()).await?;
        Ok(pods.iter().find(|pod| is_ready(pod) && !takes_part(pod)).map(ResourceExt::name_any))
    }

    async fn write(&self, stored: Option<Lease>, spec: LeaseSpec) -> Result<(), kube::Error> {
        let params = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        // The API server rejects a Lease that has changed since it was read.
        match stored {
            Some(stored) => self.leases.replace(NAME, &params, &Lease { spec: Some(spec), ..stored }).await,
            None => {
                let labels = [(label::MANAGED_BY, MANAGER), (label::NAME, "peat-operator"), (label::PART_OF, "peat")];
                let metadata = ObjectMeta {
                    name: Some(NAME.to_owned()),
                    labels: Some(labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
                    ..ObjectMeta::default()
                };
                self.leases.create(&params, &Lease { metadata, spec: Some(spec) }).await
            }
        }
        .map(drop)
    }

    fn log_leader(&mut self, leader: &str) {
        if self.leader.as_deref() != Some(leader) {
            tracing::info!(leader, "the leader has changed");
            self.leader = Some(leader.to_owned());
        }
    }
}

fn spec_of(lease: &Lease) -> LeaseSpec {
    lease.spec.clone().unwrap_or_default()
}

/// Whether the operator in this pod takes part in the election.
fn takes_part(pod: &Pod) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers.flat_map(|container| container.env.iter().flatten()).any(|variable| variable.name == POD_NAME_VARIABLE)
}
