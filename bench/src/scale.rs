//! Pods that come and go in a large mesh, with a real API server and a real operator process.
//!
//! The mesh is filled first. Then further pods are created, join and are deleted, each step at a steady rate.

use super::latency::{Latencies, millis};
use super::load::{closed_loop, open_loop};
use super::members::{Members, Seen};
use super::operator::Operator;
use super::{Figure, Plan, Quantity, Report, ensure_binaries};
use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kube::Client;
use peat_cluster::binaries::{Binary, BinaryCache};
use peat_cluster::{Cluster, EnvtestOptions};
use peat_tests::envtest::node::JoinClient;
use std::cell::RefCell;
use std::ops::Range;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The rate of the budget.
const PER_SECOND: u32 = 50;
/// Most pods that come and go, and that are added at once while the mesh is filled.
const BATCH: usize = 1_000;
/// Concurrent requests where no rate is given.
const IN_FLIGHT: usize = 16;
/// Time for which the operator's work without changes is measured. Each node sends one PING in it.
const IDLE: Duration = Duration::from_secs(10);
/// Time for the last messages and writes after a step.
const SETTLE: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(600);

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    if ensure_binaries(report, "large meshes", BinaryCache::from_env()?, Binary::CONTROL_PLANE).await?.is_none() {
        return Ok(());
    }
    rlimit::increase_nofile_limit(u64::MAX).context("raise the limit of open files")?;
    let mut first = None;
    for &size in &plan.sizes.members {
        let (figure, time) = measure_mesh(plan, report, size).await?;
        report.add(match *first.get_or_insert((size, time)) {
            (first, _) if first == size => figure,
            (first, time) => {
                figure.against(format!("{first} members"), time).budget("≤ 1.5 ×", |_, ratio| ratio <= 1.5)
            }
        });
    }
    Ok(())
}

/// Returns the figure of the processor time for a pod, and that time.
async fn measure_mesh(plan: &Plan, report: &mut Report, size: usize) -> Result<(Figure, Quantity)> {
    let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
    let operator = Operator::start(&plan.operator, &cluster).await?;
    let client = cluster.client().await?;
    let namespace = cluster.namespace("bench").await?;
    let members = Members::create_mesh(client.clone(), namespace.name(), &operator.membership_url).await?;
    let figure = |work: &str, quantity| Figure::new(format!("{size} members: {work}"), quantity);
    let _nodes = fill(&members, size).await?;
    let memory = operator.process.resident_mib()?;
    let before_idle = operator.process.processor_time()?;
    tokio::time::sleep(IDLE).await;

    let pods = size.min(BATCH);
    let started = Instant::now();
    let before = Counters::read(&operator, &client).await?;
    let known = come_and_go(&members, size..size + pods).await?;
    let after = Counters::read(&operator, &client).await?;
    let took = started.elapsed();

    let webhook = figure("webhook inside the operator, p99", after.admission_p99(&before)?);
    report.add(webhook.note("upper bound of its bucket").budget("≤ 10 ms", |ms, _| ms <= 10.0));
    let join = figure("join to known at all its dialers, p99", known.percentile(99));
    report.add(join.note(known.summary()).budget("≤ 1500 ms", |ms, _| ms <= 1500.0));
    let writes = |resource, code| after.writes(resource, code) - before.writes(resource, code);
    let refused = writes("peatpeers", "4");
    let statuses = writes("peatmeshes", "2");
    let note = format!("{refused} refused in all; {statuses} of the mesh's status in {} s", took.as_secs());
    let per_pod = figure("writes for a pod's life", Quantity::count(writes("peatpeers", "2") / pods as f64));
    report.add(per_pod.note(note).budget("≤ 3", |writes, _| writes <= 3.0));
    let most = 80.0 + size as f64 * 40.0 / 1024.0;
    let note = format!("at most {:.0} MiB with {pods} more", operator.process.peak_mib()?);
    let memory = figure("memory of the operator", Quantity::mebibytes(memory));
    report.add(memory.note(note).budget(format!("≤ {most:.0} MiB"), |mib, _| mib <= most));

    let restarted = Instant::now();
    let operator = operator.restart().await?;
    wait_until(&members, "the streams to end", |seen| seen.joined < size).await?;
    wait_until(&members, "all nodes to be back", |seen| seen.joined == size).await?;
    let back = figure("restart until all are back", Quantity::millis(millis(restarted.elapsed())));
    let note = format!("at most {:.0} MiB", operator.process.peak_mib()?);
    report.add(back.note(note).budget("≤ 60 s", |ms, _| ms <= 60_000.0));

    let idle = (before.processor_time - before_idle).div_duration_f64(IDLE);
    let gross = millis(after.processor_time - before.processor_time) / pods as f64;
    let time = Quantity::millis(gross - idle * millis(took) / pods as f64);
    let note = format!("{gross:.1} ms with the {:.1} % of a core that the idle mesh takes", 100.0 * idle);
    Ok((figure("processor time for a pod's life", time).note(note), time))
}

/// Adds `size` members that stay. They run until the result is dropped.
async fn fill(members: &Members, size: usize) -> Result<JoinSet<()>> {
    let mut running = JoinSet::new();
    for first in (0..size).step_by(BATCH) {
        let batch = first..size.min(first + BATCH);
        closed_loop(batch.len(), IN_FLIGHT, |n| members.clone().create_pod(first + n)).await?;
        for (number, node) in batch.clone().zip(start_pods(members, batch.clone()).await?) {
            running.spawn(members.clone().run_node(node, true));
            wait_until(members, "nodes to join", |seen| seen.joined + 4 * IN_FLIGHT > number).await?;
        }
        wait_until(members, "nodes to join", |seen| seen.joined == batch.end).await?;
        eprintln!("      {} of {size} members", batch.end);
    }
    tokio::time::sleep(SETTLE).await;
    Ok(running)
}

/// Takes pods through their lives, until all other members have their revocations. Returns for each pod the time from
/// the start of its join until all its dialers knew it.
async fn come_and_go(members: &Members, numbers: Range<usize>) -> Result<Latencies> {
    let duration = Duration::from_secs_f64(numbers.len() as f64 / f64::from(PER_SECOND));
    // The loops round their number of calls down.
    let duration = duration + Duration::from_millis(1);
    open_loop(PER_SECOND, duration, |n| members.clone().create_pod(numbers.start + n)).await?;
    let nodes = RefCell::new(start_pods(members, numbers.clone()).await?);
    let joins = RefCell::new(Vec::new());
    open_loop(PER_SECOND, duration, |_| {
        if let Some(node) = nodes.borrow_mut().pop() {
            joins.borrow_mut().push((node.public_key(), Instant::now()));
            tokio::spawn(members.clone().run_node(node, false));
        }
        async { Ok(()) }
    })
    .await?;
    wait_until(members, "the new nodes to join", |seen| seen.joined == numbers.end).await?;
    tokio::time::sleep(SETTLE).await;
    let known = |(key, at): (Vec<u8>, Instant)| Some(*members.seen().announced.get(&key)? - at);
    let known: Option<Vec<_>> = joins.take().into_iter().map(known).collect();
    open_loop(PER_SECOND, duration, |n| members.clone().delete_pod(numbers.start + n)).await?;
    wait_until(members, "all revocations", |seen| seen.revoked == numbers.start * numbers.len()).await?;
    Ok(Latencies::of(known.context("the operator announced a new node to no member")?))
}

async fn start_pods(members: &Members, numbers: Range<usize>) -> Result<Vec<JoinClient>> {
    stream::iter(numbers).map(|number| members.start_pod(number)).buffered(IN_FLIGHT).try_collect().await
}

async fn wait_until(members: &Members, what: &str, holds: impl Fn(&Seen) -> bool) -> Result<()> {
    // The wait is timed, so its pauses do not grow as those of tests do.
    let start = Instant::now();
    loop {
        {
            let seen = members.seen();
            if holds(&seen) {
                return Ok(());
            }
            ensure!(
                start.elapsed() < TIMEOUT,
                "waited for {what}: {} joined, {} revocations",
                seen.joined,
                seen.revoked
            );
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// What has been counted at one moment.
struct Counters {
    processor_time: Duration,
    /// Metrics of the operator, as text.
    operator: String,
    /// Metrics of the API server, as text.
    api_server: String,
}

impl Counters {
    async fn read(operator: &Operator, client: &Client) -> Result<Self> {
        let processor_time = operator.process.processor_time()?;
        let operator = operator.metrics().await?;
        let api_server = client.request_text(http::Request::get("/metrics").body(Vec::new())?).await?;
        Ok(Self { processor_time, operator, api_server })
    }

    /// The writes to `resource` whose status code begins with `code`.
    fn writes(&self, resource: &str, code: &str) -> f64 {
        let resource = format!(",resource=\"{resource}\"");
        let code = format!("code=\"{code}");
        let is_read = |labels: &str| ["\"GET\"", "\"LIST\"", "\"WATCH\""].iter().any(|verb| labels.contains(verb));
        let requests = samples(&self.api_server, "apiserver_request_total");
        let writes =
            requests.filter(|(labels, _)| labels.contains(&resource) && labels.contains(&code) && !is_read(labels));
        writes.fold(0.0, |sum, (_, count)| sum + count)
    }

    /// The upper bound of the bucket that has the 99th percentile of the admission reviews since `before`.
    fn admission_p99(&self, before: &Self) -> Result<Quantity> {
        let [now, then] = [self, before].map(|at| samples(&at.operator, "peat_operator_admission_seconds_bucket"));
        let buckets: Vec<_> = now.zip(then).map(|((bound, now), (_, then))| (bound, now - then)).collect();
        let all = buckets.last().map_or(0.0, |(_, count)| *count);
        ensure!(all > 0.0, "the operator counted no admission review");
        let (bound, _) = buckets.iter().find(|(_, count)| *count >= 0.99 * all).context("no bucket")?;
        Ok(Quantity::millis(1e3 * bound.trim_start_matches("le=").trim_matches('"').parse::<f64>()?))
    }
}

/// The labels and the value of each series of a metric.
fn samples<'a>(metrics: &'a str, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
    metrics.lines().filter_map(move |line| {
        let (labels, value) = line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once("} ")?;
        Some((labels, value.parse().ok()?))
    })
}
