//! `--log-level` and `--log-format`: the log on standard error.

use super::ConfigError;
use super::value::{given, invalid};
use crate::cli::NodeFlags;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// The log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// A level, or a filter of `tracing_subscriber`.
    pub filter: String,
    /// Whether lines are JSON.
    pub json: bool,
}

impl LogConfig {
    pub(super) fn parse(flags: &NodeFlags) -> Result<Self, ConfigError> {
        let filter = given(&flags.log_level).unwrap_or("info").to_owned();
        parse_log_filter(&filter).map_err(|reason| invalid("log-level", reason))?;
        let json = match given(&flags.log_format).unwrap_or("text") {
            "text" => false,
            "json" => true,
            other => return Err(invalid("log-format", format!("`{other}` is neither `text` nor `json`"))),
        };
        Ok(Self { filter, json })
    }
}

/// Crates that were modules of `peat_node`. A filter for `peat_node` covers them too.
const FORMER_MODULES: [&str; 3] = ["peat_uds", "peat_files", "peat_store"];

/// Parses a level or a filter.
///
/// # Errors
/// The part that cannot be used, and what to write instead.
pub(crate) fn parse_log_filter(text: &str) -> Result<EnvFilter, String> {
    let parts = || text.split(',').map(str::trim).filter(|part| !part.is_empty());
    // `EnvFilter` takes every other word for the name of a module, and then logs less than by default.
    let words: Vec<_> = parts().filter(|part| !part.contains(['=', '[', ']', '{', '}'])).collect();
    let typo = words.iter().copied().find(|word| !is_level(word) && !is_module(word));
    let typo = typo.filter(|_| !words.iter().any(|word| is_level(word)));
    match (typo, EnvFilter::try_new(directives(text))) {
        (None, Ok(filter)) => Ok(filter),
        (typo, _) => {
            let invalid = typo.or_else(|| parts().find(|part| EnvFilter::try_new(part).is_err())).unwrap_or(text);
            Err(format!(
                "`{invalid}` is no log level: write `error`, `warn`, `info`, `debug`, `trace` or `off`, or a filter such \
                 as `info,peat=debug`"
            ))
        }
    }
}

fn is_level(word: &str) -> bool {
    word.parse::<LevelFilter>().is_ok()
}

/// Whether a word can only be the name of a crate or module, as in `RUST_LOG=peat_node`.
fn is_module(word: &str) -> bool {
    word.starts_with("peat") || word.contains(['_', ':'])
}

/// The directives of a filter. A level alone applies to the crates of Peat, whose names all begin with `peat`; other
/// libraries stay at `warn`, because they log much more.
fn directives(filter: &str) -> String {
    if is_level(filter) {
        return format!("warn,peat={filter}");
    }
    let parts: Vec<&str> = filter.split(',').map(str::trim).collect();
    let levels = parts.iter().filter_map(|directive| directive.strip_prefix("peat_node="));
    let inherited = levels.flat_map(|level| FORMER_MODULES.map(|name| format!("{name}={level},")));
    // Later directives win, so the filter can still name these crates.
    inherited.collect::<String>() + &parts.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(text: &str) -> String {
        parse_log_filter(text).unwrap().to_string()
    }

    #[test]
    fn bare_level_applies_to_peat_crates_only() {
        assert_eq!(directives("debug"), "warn,peat=debug");
        assert_eq!(directives("info, iroh=trace"), "info,iroh=trace");
    }

    #[test]
    fn filter_for_the_node_covers_its_former_modules() {
        let filter = filter("info,peat_node=debug,peat_store=warn");
        for directive in ["peat_node=debug", "peat_uds=debug", "peat_files=debug", "peat_store=warn"] {
            assert!(filter.split(',').any(|found| found == directive), "{filter}");
        }
    }

    #[test]
    fn words_that_are_no_level_are_refused() {
        for (text, word) in [
            ("verbose", "verbose"),
            ("warning", "warning"),
            ("info.", "info."),
            ("inof,peat=debug", "inof"),
            ("info,peat=verbose", "peat=verbose"),
        ] {
            let error = parse_log_filter(text).unwrap_err();
            assert!(error.starts_with(&format!("`{word}` is no log level: write `error`")), "{error}");
        }
        for text in ["off", "INFO", "info,iroh", "info,peat_node=debug,noq_proto=debug", "peat_node", "[put]=debug"] {
            assert!(parse_log_filter(text).is_ok(), "{text}");
        }
        assert_eq!(filter("peat_node"), "peat_node=trace");
    }
}
