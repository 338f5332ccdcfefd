//! The problems and metrics of each route, and the pauses between its attempts.

use peat_backoff::Backoff;
use peat_cli::output::{ErrorChain, printable};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// A route logs one line of each kind in this time, however many messages fail.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

const STARTING: &str = "starting";

/// One entry of the configuration, such as a stream that is sent or a table that is exported.
#[derive(Default)]
pub(crate) struct Route {
    pub(crate) name: String,
    /// Messages or rows that have reached their next place.
    pub(crate) carried: Counter,
    lost: Counter,
    /// The lost messages that have never had a number in their stream, so that no receiver can count them.
    pub(crate) unstored: Counter,
    rejected: Counter,
    /// Rows of `peat_rejects`.
    pub(crate) rejects: Gauge,
    pub(crate) backlog: Gauge,
    pub(crate) backlog_bytes: Gauge,
    pub(crate) limit_bytes: Gauge,
    pub(crate) lifetime_seconds: Gauge,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By the part of the route that has it.
    problems: BTreeMap<&'static str, String>,
    /// The same as far as the log has them, which leaves out lines that follow each other closely.
    logged_problems: BTreeMap<&'static str, String>,
    behind_since: Option<SystemTime>,
    /// When each kind of line was last logged.
    logged: BTreeMap<&'static str, Instant>,
}

impl State {
    /// Whether a line of this kind may be logged now. If so, it counts as logged.
    fn may_log(&mut self, kind: &'static str) -> bool {
        let is_due = self.logged.get(kind).is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if is_due {
            self.logged.insert(kind, Instant::now());
        }
        is_due
    }
}

impl Route {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The status of one of its tasks, which is a problem until the task reports otherwise.
    pub(crate) fn status(self: &Arc<Self>, part: &'static str) -> Status {
        self.state().problems.insert(part, STARTING.to_owned());
        self.state().logged_problems.insert(part, STARTING.to_owned());
        Status { route: Arc::clone(self), part }
    }

    /// Counts messages or documents that will not arrive.
    pub(crate) fn lose(&self, count: u64, reason: impl Display) {
        self.lost.inc_by(count);
        self.warn("lost", format_args!("{count} lost, {} since the start: {reason}", self.lost.get()));
    }

    /// Counts messages that a sender loses before they are in its stream.
    pub(crate) fn lose_unstored(&self, count: u64, reason: impl Display) {
        self.unstored.inc_by(count);
        self.lose(count, reason);
    }

    /// Counts a message, document or row that was quarantined.
    pub(crate) fn reject(&self, what: impl Display, reason: &str) {
        self.rejected.inc();
        self.warn("rejected", format_args!("{what} is rejected: {reason}"));
    }

    /// Logs `text`, unless a line of this kind was logged just now.
    pub(crate) fn warn(&self, kind: &'static str, text: impl Display) {
        if self.state().may_log(kind) {
            warn!(route = self.name, "{}", printable(&text.to_string()));
        }
    }

    /// Sets the time of the oldest item that waits.
    pub(crate) fn set_behind_since(&self, time: Option<SystemTime>) {
        self.state().behind_since = time;
    }

    /// Starts counting the lag, unless that runs already.
    pub(crate) fn fall_behind(&self) {
        self.state().behind_since.get_or_insert_with(SystemTime::now);
    }
}

/// Whether one task of a route works.
#[derive(Clone)]
pub(crate) struct Status {
    pub(crate) route: Arc<Route>,
    part: &'static str,
}

impl Status {
    pub(crate) fn working(&self) {
        let mut state = self.route.state();
        state.problems.remove(self.part);
        if state.logged_problems.remove(self.part).is_some() {
            info!(route = self.route.name, "{}: working", self.part);
        }
    }

    pub(crate) fn problem(&self, text: impl Display) {
        let mut text = printable(&text.to_string());
        // The clients of all servers pass on this word of their TLS library.
        if text.contains("CaUsedAsEndEntity") {
            text += ". The server presents the certificate of a CA: give it one with CA:FALSE and a subjectAltName";
        }
        let mut state = self.route.state();
        if state.logged_problems.get(self.part) != Some(&text) && state.may_log(self.part) {
            warn!(route = self.route.name, "{}: {text}", self.part);
            state.logged_problems.insert(self.part, text.clone());
        }
        state.problems.insert(self.part, text);
    }
}

/// The pause after so many failures in a row.
pub(crate) fn back_off(failures: u32) -> Duration {
    Backoff::new(FIRST_PAUSE, LONGEST_PAUSE).delay_after(failures)
}

/// Repeats the sessions of a task with exponential back-off: `while retry.after(session()).await {}`.
pub(crate) struct Retry {
    status: Status,
    stop: CancellationToken,
    failures: u32,
}

impl Retry {
    pub(crate) fn new(status: &Status, stop: &CancellationToken) -> Self {
        Self { status: status.clone(), stop: stop.clone(), failures: 0 }
    }

    /// Runs a session until the bridge stops. Returns whether to run another one.
    pub(crate) async fn after(&mut self, session: impl Future<Output = anyhow::Result<()>>) -> bool {
        let stop = self.stop.clone();
        self.after_whole(async { stop.run_until_cancelled(session).await.unwrap_or(Ok(())) }).await
    }

    /// The same for a session that ends by itself when the bridge stops.
    pub(crate) async fn after_whole(&mut self, session: impl Future<Output = anyhow::Result<()>>) -> bool {
        let started = Instant::now();
        let Err(error) = session.await else { return false };
        let has_worked = !self.status.route.state().problems.contains_key(self.status.part);
        if has_worked && started.elapsed() > FIRST_PAUSE {
            self.failures = 0;
        }
        self.status.problem(ErrorChain(error.as_ref()));
        let pause = back_off(self.failures);
        self.failures = self.failures.saturating_add(1);
        self.stop.run_until_cancelled(sleep(pause)).await.is_some()
    }
}

/// All routes of the bridge.
#[derive(Default)]
pub(crate) struct Health {
    routes: Vec<Arc<Route>>,
}

impl Health {
    pub(crate) fn add_route(&mut self, name: String) -> Arc<Route> {
        let route = Arc::new(Route { name, ..Route::default() });
        self.routes.push(Arc::clone(&route));
        route
    }

    fn metrics_text(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry())?;
        Ok(text)
    }

    fn registry(&self) -> Registry {
        let mut registry = Registry::with_prefix("peat_bridge");
        type Read<T> = (&'static str, &'static str, fn(&Route) -> T);
        let counters: [Read<u64>; 3] = [
            ("carried", "Messages or rows that have reached their next place", |route| route.carried.get()),
            (
                "lost",
                "Messages or documents that will not arrive. A sender also counts a dropped one that had arrived",
                |route| route.lost.get(),
            ),
            ("rejected", "Messages, documents or rows that were quarantined", |route| route.rejected.get()),
        ];
        for (name, help, read) in counters {
            let family = Family::<[(&str, String); 1], Counter>::default();
            for route in &self.routes {
                family.get_or_create(&[("route", route.name.clone())]).inc_by(read(route));
            }
            registry.register(name, help, family);
        }
        let gauges: [Read<i64>; 7] = [
            ("up", "1 if all parts of the route work", |route| route.state().problems.is_empty().into()),
            ("lag_seconds", "The age of the oldest waiting message, or how long a table has been behind", lag_seconds),
            ("backlog", "Messages or changes that wait", |route| route.backlog.get()),
            ("backlog_bytes", "Bytes of waiting batches, or of the WAL that a slot keeps", |route| {
                route.backlog_bytes.get()
            }),
            ("limit_bytes", "The limit of the backlog or of the WAL, or 0", |route| route.limit_bytes.get()),
            ("lifetime_seconds", "When exported documents expire, or 0", |route| route.lifetime_seconds.get()),
            ("rejects", "Rows of the route in the table peat_rejects", |route| route.rejects.get()),
        ];
        for (name, help, read) in gauges {
            let family = Family::<[(&str, String); 1], Gauge>::default();
            for route in &self.routes {
                family.get_or_create(&[("route", route.name.clone())]).set(read(route));
            }
            registry.register(name, help, family);
        }
        registry
    }
}

/// What `/metrics` shows for one new route, from which the reference is generated.
///
/// # Errors
/// The metrics cannot be encoded.
pub fn sample_metrics() -> Result<String, fmt::Error> {
    let mut health = Health::default();
    health.add_route(String::new());
    health.metrics_text()
}

fn lag_seconds(route: &Route) -> i64 {
    let lag = route.state().behind_since.and_then(|since| since.elapsed().ok());
    lag.unwrap_or_default().as_secs().cast_signed()
}

impl peat_serve::admin::Admin for Health {
    /// Each route retries by itself, so a restart never helps.
    async fn liveness(&self) -> Result<(), String> {
        Ok(())
    }

    async fn readiness(&self) -> Result<(), String> {
        let mut lines = Vec::new();
        for route in &self.routes {
            lines.extend(route.state().problems.iter().map(|(part, text)| format!("{}: {part}: {text}", route.name)));
        }
        if lines.is_empty() { Ok(()) } else { Err(lines.join("\n")) }
    }

    async fn metrics(&self) -> Result<String, fmt::Error> {
        self.metrics_text()
    }
}
