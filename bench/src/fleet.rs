//! A hub with two stores, its operator and a real API server, and many sites that join with one invitation.

mod hub;
mod site;

use super::{Figure, Plan, Quantity, Report, ensure_binaries};
use anyhow::{Context as _, Result, ensure};
use hub::Hub;
use peat_cluster::binaries::{Binary, BinaryCache};
use site::Fleet;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const TIMEOUT: Duration = Duration::from_secs(1800);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Time for the writes of the API server that follow from the last connections.
const SETTLE: Duration = Duration::from_secs(30);

/// What each site costs the hub.
#[derive(Clone, Copy)]
struct Cost {
    sites: usize,
    /// Processor time of stores and operator in a minute.
    time: Quantity,
    /// Memory of both stores, beyond that without sites.
    memory: Quantity,
}

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    if ensure_binaries(report, "large fleets", BinaryCache::from_env()?, Binary::CONTROL_PLANE).await?.is_none() {
        return Ok(());
    }
    rlimit::increase_nofile_limit(u64::MAX).context("raise the limit of open files")?;
    let mut first: Option<Cost> = None;
    for &sites in &plan.sizes.fleets {
        let cost = measure_hub(plan, report, sites).await?;
        let figures = [
            ("processor time of stores and operator for a site in a minute", cost.time, first.map(|it| it.time)),
            ("memory of the stores for a site", cost.memory, first.map(|it| it.memory)),
        ];
        for (work, quantity, earlier) in figures {
            let figure = Figure::new(format!("{sites} sites: {work}"), quantity);
            report.add(match (first, earlier) {
                (Some(first), Some(earlier)) => figure
                    .against(format!("{} sites", first.sites), earlier)
                    .budget("≤ 1.3 ×", |_, ratio| ratio <= 1.3),
                _ => figure,
            });
        }
        first.get_or_insert(cost);
    }
    Ok(())
}

async fn measure_hub(plan: &Plan, report: &mut Report, sites: usize) -> Result<Cost> {
    let figure = |work: &str, quantity| Figure::new(format!("{sites} sites: {work}"), quantity);
    let mut hub = Hub::start(plan).await?;
    let idle = hub.store_mebibytes()?;
    let began = Instant::now();
    let fleet = Fleet::start(hub.invite(sites).await?, sites)?;
    wait_for_all(&hub, &fleet, sites).await?;
    report.add(figure("enrolment with one invitation", Quantity::millis(began.elapsed().as_secs_f64() * 1e3)));

    sleep(SETTLE).await;
    let seconds = plan.sizes.fleet_seconds as f64;
    let documents = hub.documents()?;
    let connections = fleet.connections();
    let stores = hub.store_time()?;
    let operator = hub.operator_time()?;
    let writes = hub.api_writes().await?;
    sleep(Duration::from_secs(plan.sizes.fleet_seconds)).await;
    let stores = (hub.store_time()? - stores).as_secs_f64();
    let operator = (hub.operator_time()? - operator).as_secs_f64();
    let writes = (hub.api_writes().await? - writes) / seconds;
    let memory = hub.store_mebibytes()? - idle;
    let documents = hub.documents()? - documents;
    let note = format!("{documents} writes stored, {} reconnections", fleet.connections() - connections);
    report.add(figure("processor of both stores", Quantity::percent(100.0 * stores / seconds)).note(note));
    report.add(figure("processor of the operator", Quantity::percent(100.0 * operator / seconds)));
    let writes = figure("writes to the API server in a second", Quantity::count(writes));
    report.add(writes.budget("< 10", |value, _| value < 10.0));

    let peak = hub.peak_store_mebibytes()?;
    let began = Instant::now();
    hub.restart()?;
    fleet.forget_connections();
    wait_for_all(&hub, &fleet, sites).await?;
    let back = figure("all are back after a restart", Quantity::millis(began.elapsed().as_secs_f64() * 1e3));
    report.add(back.budget("≤ 3 min", |value, _| value <= 180e3));
    let peak = figure("peak memory of a store", Quantity::mebibytes(peak.max(hub.peak_store_mebibytes()?)));
    report.add(peak.budget("< 1 GiB", |value, _| value < 1024.0));
    Ok(Cost {
        sites,
        time: Quantity::millis((stores + operator) * 1e3 * 60.0 / seconds / sites as f64),
        memory: Quantity::kibibytes(memory * 1024.0 / sites as f64),
    })
}

/// Waits until all sites are connected, and their PeatPeers show that.
async fn wait_for_all(hub: &Hub, fleet: &Fleet, sites: usize) -> Result<()> {
    let began = Instant::now();
    loop {
        let connected = fleet.connected();
        // A list of thousands of objects would slow down what is measured.
        let shown = if connected == sites { hub.connected_peers().await? } else { 0 };
        if shown == sites {
            return Ok(());
        }
        eprintln!("      {connected} of {sites} sites are connected, and {shown} are shown so");
        ensure!(
            began.elapsed() < TIMEOUT,
            "only {connected} of {sites} sites have connected, and {shown} are shown so"
        );
        sleep(POLL_INTERVAL).await;
    }
}
