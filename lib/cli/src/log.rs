//! The log on standard error, and the filters of `--log-level`.

use peat_names::flags::log::{is_level, lacks_comma, normalise, typo};
use std::io::{self, IsTerminal as _};
use tracing_subscriber::layer::{Identity, Layered, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, reload};

pub use reload::Error as ReloadError;
pub use tracing_subscriber::util::TryInitError as StartError;

/// Modules of released builds, and their names today. A filter for the old name selects the same lines as before.
const RENAMED: &[(&str, &str)] = &[
    ("peat_agent_sync", "peat_uds"),
    ("peat_store::engine", "peat_store::db"),
    ("peat_node_core::node", "peat_node_core::engine"),
    ("peat_node_core::membership", "peat_node_core::peers"),
    ("peat_node::admin::accept", "peat_serve::accept"),
    ("peat_node::shutdown", "peat_serve::shutdown"),
    ("peat_node::api", "peat_node_api"),
    ("peat_node::api::query", "peat_node_query"),
    ("peat_node::identity", "peat_node_identity"),
    ("peat_node::telemetry", "peat_node_telemetry"),
    ("peat_node::transport", "peat_node_transport"),
    ("peat_node::attachments", "peat_node_service::attachments"),
    ("peat_node::checkpoint", "peat_node_service::checkpoint"),
    ("peat_node::command_policy", "peat_node_service::command_policy"),
    ("peat_node::drain", "peat_node_service::drain"),
    ("peat_node::driver", "peat_node_service::driver"),
    ("peat_node::expiry", "peat_node_service::expiry"),
    ("peat_node::files", "peat_node_service::files"),
    ("peat_node::handle", "peat_node_service::handle"),
    ("peat_node::quota", "peat_node_service::quota"),
    ("peat_operator::shutdown", "peat_serve::shutdown"),
    ("peat_agent::manager::keep", "peat_agent::manager::reconcile"),
];

/// Crates with code that was in the programs. A filter for a program covers them, and the crates whose names begin with
/// its own, such as `peat_node_api`.
const LIBRARIES: [&str; 5] = ["peat_cli", "peat_serve", "peat_files", "peat_store", "peat_uds"];

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    Text,
}

/// A program with a log. Each reads a filter as its released builds do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    /// `peat-node`
    Node,
    /// `peat-agent`
    Agent,
    /// `peat-operator`
    Operator,
    /// `peat-bridge`
    Bridge,
}

/// The part of a filter that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is no log level: write `error`, `warn`, `info`, `debug`, `trace` or `off`, or a filter such as \
     `info,peat=debug`"
)]
pub struct FilterError(String);

/// A checked level or filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filter {
    directives: String,
    /// A mistyped level with which the program starts all the same.
    typo: Option<FilterError>,
}

impl Filter {
    /// Parses a level, or a filter of `tracing_subscriber`. An empty text means `info`.
    ///
    /// # Errors
    /// [`FilterError`]. A mistyped level with which released builds start is none: it counts as `info`, with a warning.
    pub fn parse(text: &str, program: Program) -> Result<Self, FilterError> {
        let text = normalise(peat_files::text::given(text).unwrap_or("info"));
        let typo = typo(&text).map(|word| FilterError(word.to_owned()));
        let (name, tolerates_typo) = match program {
            Program::Node => ("peat_node", false),
            Program::Agent => ("peat_agent", text.contains('=')),
            Program::Operator => ("peat_operator", true),
            Program::Bridge => ("peat_bridge", false),
        };
        if !tolerates_typo && let Some(typo) = typo.clone() {
            return Err(typo);
        }
        if let Some(part) = text.split(',').find(|part| EnvFilter::try_new(part).is_err()) {
            return Err(FilterError(part.to_owned()));
        }
        let typo = typo.or_else(|| lacks_comma(&text).map(|part| FilterError(part.to_owned())));
        let directives = if is_level(&text) && program != Program::Operator {
            // The names of all crates of Peat begin with `peat`. The libraries of node and agent log much more.
            // QUIC would warn of each packet that is sent while a network is down, and the watcher of networks of each
            // route with an attribute that it does not know. The client of MQTT would warn of each refused message.
            format!("warn,noq::runtime=error,netlink_proto=off,rumqttc=error,peat={text}")
        } else {
            format!("{}{}{text}", if typo.is_some() { "info," } else { "" }, implied(&text, name))
        };
        Ok(Self { directives, typo })
    }
}

/// The directives for code that has moved since a release. Of two for one module, the later one wins.
fn implied(filter: &str, program: &str) -> String {
    let mut directives: Vec<(&str, &str)> =
        filter.split(',').map(|part| part.split_at(part.find(['[', '=']).unwrap_or(part.len()))).collect();
    directives.sort_by_key(|(module, _)| module.len());
    let mut implied = String::new();
    for (module, rest) in directives.into_iter().filter(|(module, _)| !module.is_empty()) {
        if module == program {
            implied.extend(LIBRARIES.iter().map(|library| format!("{library}{rest},")));
            continue;
        }
        // A directive applies to all modules whose names begin with its own.

        let renamed = RENAMED.iter().filter_map(|(old, new)| match module.strip_prefix(old) {
            Some(below) => Some(format!("{new}{below}")),
            None => (old.starts_with(module) && !new.starts_with(module)).then(|| (*new).to_owned()),
        });
        implied.extend(renamed.map(|module| format!("{module}{rest},")));
    }
    implied
}

/// The subscriber below the layers of a [`Log`].
pub type Filtered = Layered<reload::Layer<EnvFilter, Registry>, Registry>;

/// The log of the process.
#[derive(Debug)]
pub struct Log(reload::Handle<EnvFilter, Registry>);

impl Log {
    /// Installs the log.
    ///
    /// # Errors
    /// The process already has one.
    pub fn start(filter: &Filter, format: Format) -> Result<Self, StartError> {
        Self::start_with(filter, format, Identity::new())
    }

    /// Installs the log, and a layer that also gets the events which pass the filter.
    ///
    /// # Errors
    /// The process already has one.
    pub fn start_with(
        filter: &Filter,
        format: Format,
        layer: impl Layer<Filtered> + Send + Sync,
    ) -> Result<Self, StartError> {
        // The filter applies only after the warning about it, which it may suppress.
        let (first_filter, handle) = reload::Layer::new(EnvFilter::new("warn"));
        let lines = fmt::layer().with_writer(io::stderr).with_ansi(io::stderr().is_terminal());
        let lines = match format {
            Format::Json => lines.json().flatten_event(true).boxed(),
            Format::Text => lines.boxed(),
        };
        tracing_subscriber::registry().with(first_filter).with(layer).with(lines).try_init()?;
        if let Some(typo) = &filter.typo {
            tracing::warn!("--log-level: {typo}; logging at `info`");
        }
        let log = Self(handle);
        // The subscriber was just installed, and lives as long as the process.
        let _ = log.set(filter);
        Ok(log)
    }

    /// Replaces the filter.
    ///
    /// # Errors
    /// The subscriber no longer exists.
    pub fn set(&self, filter: &Filter) -> Result<(), ReloadError> {
        self.0.reload(EnvFilter::new(&filter.directives))
    }
}

#[cfg(test)]
mod tests {
    use super::Program::{Agent, Node, Operator};
    use super::*;
    use std::collections::BTreeSet;
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    fn targets(directives: &str) -> Targets {
        EnvFilter::new(directives).to_string().parse().unwrap()
    }

    /// The most detailed level at which a module logs.
    fn most_detailed(targets: &Targets, module: &str) -> Option<Level> {
        let levels = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR];
        levels.into_iter().find(|level| targets.would_enable(module, level))
    }

    fn level(program: Program, text: &str, module: &str) -> Option<Level> {
        most_detailed(&targets(&Filter::parse(text, program).unwrap().directives), module)
    }

    #[test]
    fn filters_of_released_builds_select_the_same_lines() {
        for (program, text, module, expected) in [
            (Node, "debug", "peat_uds", Level::DEBUG),
            (Node, "debug", "iroh", Level::WARN),
            (Operator, "debug", "kube_client", Level::DEBUG),
            (Node, "info,peat_agent_sync=debug", "peat_uds::poll", Level::DEBUG),
            (Node, "info,peat_agent_sync::poll", "peat_uds::poll", Level::TRACE),
            (Node, "info,peat_agent_sync::poll", "peat_uds::tls", Level::INFO),
            (Node, "peat_agent_sync=warn,peat_node=debug", "peat_uds", Level::WARN),
            (Node, "peat_node=debug", "peat_uds", Level::DEBUG),
            (Node, "peat_store=warn,peat_node=debug", "peat_store::db", Level::WARN),
            (Node, "info,peat_store::engine=trace", "peat_store::db::verify", Level::TRACE),
            (Node, "info,peat_node_core::node=debug", "peat_node_core::engine::flush", Level::DEBUG),
            (Node, "info,peat_node_core::membership=debug", "peat_node_core::peers", Level::DEBUG),
            (Node, "warn,peat_operator=debug", "peat_serve", Level::WARN),
            (Node, "warn,peat_node::admin=debug", "peat_serve::accept", Level::DEBUG),
            (Node, "peat_node=debug,peat_serve=warn", "peat_serve::accept", Level::WARN),
            (Agent, "warn,peat_agent=debug", "peat_files", Level::DEBUG),
            (Operator, "warn,peat_operator=debug", "peat_serve", Level::DEBUG),
        ] {
            assert_eq!(level(program, text, module), Some(expected), "{program:?} {text} {module}");
        }
    }

    /// Modules of the node that log: below `peat_node` when that was one crate, and today.
    const MOVED: [(&str, &str); 17] = [
        ("api", "peat_node_api"),
        ("api::server::listener", "peat_node_api::server::listener"),
        ("api::query::parse", "peat_node_query::parse"),
        ("attachments::inbox", "peat_node_service::attachments::inbox"),
        ("checkpoint", "peat_node_service::checkpoint"),
        ("command_policy", "peat_node_service::command_policy"),
        ("discovery::dns", "peat_node::discovery::dns"),
        ("drain", "peat_node_service::drain"),
        ("driver::storage", "peat_node_service::driver::storage"),
        ("expiry", "peat_node_service::expiry"),
        ("files::leftovers", "peat_node_service::files::leftovers"),
        ("handle::sync_state", "peat_node_service::handle::sync_state"),
        ("identity", "peat_node_identity"),
        ("quota", "peat_node_service::quota"),
        ("telemetry::traces::export", "peat_node_telemetry::traces::export"),
        ("transport", "peat_node_transport"),
        ("transport::dial", "peat_node_transport::dial"),
    ];

    #[test]
    fn filters_for_the_node_as_one_crate_select_the_same_lines() {
        let modules = MOVED.map(|(old, new)| (format!("peat_node::{old}"), new));
        let mut names = BTreeSet::from(["peat", "peat_node", "peat_node::", "peat_node::a", "peat_node::dr"]);
        for (old, _) in &modules {
            names.extend(old.match_indices("::").map(|(end, _)| &old[..end]).chain([old.as_str()]));
        }
        let pairs = names.iter().flat_map(|first| names.iter().map(move |second| (first, second)));
        for text in pairs.map(|(first, second)| format!("warn,{first}=trace,{second}=info")) {
            let (before, today) = (targets(&text), targets(&Filter::parse(&text, Node).unwrap().directives));
            for (old, new) in &modules {
                assert_eq!(most_detailed(&today, new), most_detailed(&before, old), "{text} {new}");
            }
        }
    }

    #[test]
    fn every_program_takes_the_spellings_of_all() {
        for program in [Node, Agent, Operator] {
            for text in ["WARNING", "warn,iroh", "info, peat=warning,", "peat_x,2", "[put]=debug,warn"] {
                assert_eq!(Filter::parse(text, program).map(|filter| filter.typo), Ok(None), "{program:?} {text}");
            }
            assert_eq!(level(program, "info, peat=warning,", "peat_cli"), Some(Level::WARN));
            assert_eq!(level(program, "", "peat_cli"), Some(Level::INFO));
            assert_eq!(Filter::parse("info,peat=loud", program), Err(FilterError("peat=loud".into())));
        }
    }

    #[test]
    fn mistyped_level_is_refused_or_counts_as_info_with_a_warning() {
        let typo = FilterError("debgu".into());
        for (program, text) in [(Node, "debgu"), (Node, "debgu,iroh=off"), (Agent, "debgu")] {
            assert_eq!(Filter::parse(text, program), Err(typo.clone()), "{program:?} {text}");
        }
        for (program, text) in [(Operator, "debgu"), (Agent, "debgu,iroh=off")] {
            assert_eq!(Filter::parse(text, program).unwrap().typo, Some(typo.clone()), "{program:?}");
            assert_eq!(level(program, text, "peat_cli"), Some(Level::INFO), "{program:?}");
        }
        for text in ["info;iroh=warn", "info iroh=warn"] {
            assert_eq!(Filter::parse(text, Node).unwrap().typo, Some(FilterError(text.into())));
        }
    }
}
