//! A document of the largest size: does replacing it cost more than creating it, and do other writes wait for it?

use super::latency::millis;
use super::node::{Client, Node, NodeConfig, put};
use super::{Figure, Plan, Quantity, Report, document};
use anyhow::Result;
use peat_test_kit::cgroup::MemoryGroup;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

const DOCUMENT_BYTES: usize = 3 << 19;
const MEMORY_LIMIT: usize = 256 << 20;

/// Enough for several compactions of the history.
const EDITIONS: usize = 12;

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    let mut config = NodeConfig::new(&plan.node, &plan.folder)?;
    config.group = MemoryGroup::new(MEMORY_LIMIT).ok();
    let limit = if config.group.is_some() { "at 256 MiB" } else { "without a memory limit" };
    let node = Node::start(&config, &[]).await?;
    let client = node.client()?;
    let other = node.client()?;
    let editions = (0..=EDITIONS).map(map).collect::<Result<Vec<_>>>()?;
    let mut created = Vec::new();
    for (number, json) in editions.iter().enumerate() {
        created.push(timed_put(&client, &number.to_string(), json).await?);
    }
    let mut replaced = Vec::new();
    let mut longest_wait = Duration::ZERO;
    for json in &editions[1..] {
        tokio::select! {
            time = timed_put(&client, "0", json) => replaced.push(time?),
            failed = small_writes(&other, &mut longest_wait) => failed?,
        }
    }
    created.sort_unstable();
    replaced.sort_unstable();
    let time = |time: Duration| Quantity::millis(millis(time));
    report.add(
        Figure::new(
            format!("replace 1.5 MiB of GeoJSON {limit}, the slowest of {EDITIONS}"),
            time(replaced[EDITIONS - 1]),
        )
        .note(format!("median {}", time(replaced[EDITIONS / 2])))
        .against("creating it", time(created[EDITIONS / 2]))
        .budget("≤ 5 × creating it, and < 1 s", |millis, ratio| ratio <= 5.0 && millis < 1000.0),
    );
    report.add(
        Figure::new("the slowest small write meanwhile", time(longest_wait))
            .budget("< 100 ms", |millis, _| millis < 100.0),
    );
    report.add(Figure::new("peak memory of that node", Quantity::mebibytes(node.process.peak_mib()?)));
    Ok(())
}

async fn timed_put(client: &Client, id: &str, json: &str) -> Result<Duration> {
    let started = Instant::now();
    put(client, "maps", id, json).await?;
    Ok(started.elapsed())
}

/// Writes one after the other, until one fails. A write that is dropped with this future has waited too.
async fn small_writes(client: &Client, longest: &mut Duration) -> Result<()> {
    for number in 0.. {
        let _wait = Wait { started: Instant::now(), longest };
        put(client, "reports", &number.to_string(), &document::json(number)).await?;
    }
    Ok(())
}

/// Records its time when it is dropped.
struct Wait<'a> {
    started: Instant,
    longest: &'a mut Duration,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        *self.longest = self.started.elapsed().max(*self.longest);
    }
}

/// Polygons of 200 points with five decimals. No two editions have a feature in common.
fn map(edition: usize) -> Result<String> {
    let mut json = r#"{"type":"FeatureCollection","features":["#.to_owned();
    let mut random = edition as u64 + 1;
    let mut decimals = || {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (random >> 33) % 100_000
    };
    let mut code = 0;
    while json.len() + 5_000 < DOCUMENT_BYTES {
        code += 1;
        write!(
            json,
            r#"{{"type":"Feature","properties":{{"code":{code}}},"geometry":{{"type":"Polygon","coordinates":[["#
        )?;
        for _ in 0..200 {
            write!(json, "[7.{:05},48.{:05}],", decimals(), decimals())?;
        }
        json.pop();
        json.push_str("]]}},");
    }
    json.pop();
    Ok(json + "]}")
}
