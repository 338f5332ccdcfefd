//! A runtime whose steps are measured.

use crate::runtime::{LogOptions, LogStream, OnProgress, Runtime, Usage};
use futures::stream::BoxStream;
use peat_agent_core::failure::Failure;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::Instance;
use peat_agent_core::record::{Data, Record};
use peat_agent_core::spec::{Kind, MeshFile};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct StepLabels {
    r#type: &'static str,
    step: &'static str,
    /// `ok`, or the cause of the failure.
    outcome: &'static str,
}

pub(super) type Steps = Family<StepLabels, Histogram, fn() -> Histogram>;

/// From 10 ms to about five minutes.
pub(super) fn histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.01, 2.0, 16))
}

#[derive(Debug)]
pub(super) struct MeasuredRuntime {
    kind: Kind,
    runtime: Arc<dyn Runtime>,
    steps: Steps,
}

impl MeasuredRuntime {
    pub(super) const fn new(kind: Kind, runtime: Arc<dyn Runtime>, steps: Steps) -> Self {
        Self { kind, runtime, steps }
    }

    async fn measure(&self, step: &'static str, run: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
        let start = Instant::now();
        let result = run.await;
        let outcome = result.as_ref().map_or_else(|failure| failure.cause.name(), |()| "ok");
        let labels = StepLabels { r#type: self.kind.name(), step, outcome };
        self.steps.get_or_create(&labels).observe(start.elapsed().as_secs_f64());
        result
    }
}

#[async_trait::async_trait]
impl Runtime for MeasuredRuntime {
    async fn ping(&self) -> Result<(), Failure> {
        self.runtime.ping().await
    }

    async fn list(&self) -> Result<BTreeMap<WorkloadId, Instance>, Failure> {
        self.runtime.list().await
    }

    async fn observe(&self, id: &WorkloadId) -> Result<Option<Instance>, Failure> {
        self.runtime.observe(id).await
    }

    async fn put_file(&self, id: &WorkloadId, file: &MeshFile, offset: u64, data: &[u8]) -> Result<u64, Failure> {
        self.runtime.put_file(id, file, offset, data).await
    }

    async fn prepare(&self, record: &Record, progress: OnProgress<'_>) -> Result<(), Failure> {
        self.measure("prepare", self.runtime.prepare(record, progress)).await
    }

    async fn deploy(&self, record: &Record) -> Result<(), Failure> {
        self.measure("deploy", self.runtime.deploy(record)).await
    }

    async fn start(&self, id: &WorkloadId) -> Result<(), Failure> {
        self.measure("start", self.runtime.start(id)).await
    }

    async fn stop(&self, id: &WorkloadId) -> Result<(), Failure> {
        self.measure("stop", self.runtime.stop(id)).await
    }

    async fn remove(&self, id: &WorkloadId, data: Data) -> Result<(), Failure> {
        self.measure("remove", self.runtime.remove(id, data)).await
    }

    async fn remove_leftovers(&self, record: &Record) -> Result<(), Failure> {
        self.runtime.remove_leftovers(record).await
    }

    async fn watch(&self) -> Result<BoxStream<'static, WorkloadId>, Failure> {
        self.runtime.watch().await
    }

    async fn logs(&self, id: &WorkloadId, options: LogOptions) -> Result<LogStream, Failure> {
        self.runtime.logs(id, options).await
    }

    async fn usage(&self) -> Result<BTreeMap<WorkloadId, Usage>, Failure> {
        self.runtime.usage().await
    }
}
