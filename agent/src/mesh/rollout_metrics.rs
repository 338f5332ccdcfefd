//! What the controller at headquarters knows of rollouts and machines, for Prometheus.

use crate::clock::now;
use peat_agent_core::fleet::phase::Phase;
use peat_agent_core::fleet::reconcile::Plan;
use peat_agent_core::fleet::view::View;
use peat_serve::admin::Admin;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde_json::json;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RolloutLabels {
    deployment: String,
    status: String,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct MemberLabels {
    deployment: String,
    state: String,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct FleetLabel {
    status: &'static str,
}

#[derive(Debug, Clone, Default)]
struct Values {
    controller_up: Gauge,
    rollouts: Family<RolloutLabels, Gauge>,
    members: Family<MemberLabels, Gauge>,
    machines: Family<FleetLabel, Gauge>,
}

/// The result of the last plan. It has no metrics where no controller runs.
#[derive(Debug, Clone, Default)]
pub struct RolloutMetrics(Arc<Mutex<Option<Values>>>);

impl RolloutMetrics {
    fn lock(&self) -> MutexGuard<'_, Option<Values>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_down(&self) {
        *self.lock() = Some(Values::default());
    }

    pub(super) fn update(&self, view: &View, plan: &Plan) {
        let values = Values::default();
        values.controller_up.set(1);
        for (name, progress) in &plan.progress {
            let phase = view.deployments.get(name).map(|deployment| Phase::of(deployment, progress, false));
            let Some(phase) = phase.filter(|phase| *phase != Phase::Deleted) else { continue };
            let status = json!(phase).as_str().unwrap_or_default().to_owned();
            values.rollouts.get_or_create(&RolloutLabels { deployment: name.clone(), status }).set(1);
            for row in &progress.rows {
                values
                    .members
                    .get_or_create(&MemberLabels { deployment: name.clone(), state: row.shown_state() })
                    .inc();
            }
        }
        for (_, _, heartbeat) in view.reporting() {
            values.machines.get_or_create(&FleetLabel { status: heartbeat.status(now().seconds()) }).inc();
        }
        *self.lock() = Some(values);
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let Some(Values { controller_up, rollouts, members, machines }) = self.lock().clone() else { return };
        registry.register("controller_up", "At headquarters: 1 while the controller advances rollouts", controller_up);
        registry.register("rollout_status", "At headquarters: 1 for the present status of each rollout", rollouts);
        registry.register("rollout_machines", "At headquarters: the machines of each deployment by state", members);
        registry.register("fleet_machines", "At headquarters: machines by the status that they report", machines);
    }
}

/// For a controller that runs without an agent.
impl Admin for RolloutMetrics {
    async fn liveness(&self) -> Result<(), String> {
        Ok(())
    }

    async fn readiness(&self) -> Result<(), String> {
        let is_up = self.lock().as_ref().is_some_and(|values| values.controller_up.get() == 1);
        if is_up { Ok(()) } else { Err("rollouts do not advance: see the log".to_owned()) }
    }

    async fn metrics(&self) -> Result<String, fmt::Error> {
        let mut all = Registry::default();
        let mut text = String::new();
        self.register(all.sub_registry_with_prefix("peat_agent"));
        encode(&mut text, &all).map(|()| text)
    }
}
