//! Which values a node accepts for its environment variables.
//!
//! A node exits if a value is invalid, and then the application of its pod never starts. So the operator checks values
//! first. It does not check variables that [`flags::forms`] lacks.

use std::collections::BTreeSet;

use peat_crds::names::flags::{self, Form, Number, log, value};
use peat_crds::names::{env, hold};

/// The node's variables, without their prefix, that the tables in [`flags`] and [`env::INJECTED`] lack.
/// A test compares them with the reference that is generated from the node's command line.
const OTHER_VARIABLES: &str = "\
    ALLOCATOR_STATS_INTERVAL_SECS API API_CA API_CERT API_CORS_ORIGIN API_KEY ATTACHMENT_DEFAULT_PRIORITY \
    ATTACHMENT_INBOX ATTACHMENT_OUTBOX_WATCH ATTACHMENT_QUEUE_WHEN_FULL ATTACHMENT_ROOT BLOB_STALL_TIMEOUT_SECS \
    DELIVERIES DISABLE_MDNS DISCOVERY_ANNOTATION_PREFIX DISCOVERY_INTERVAL DISCOVERY_INTERVAL_SECS \
    DISCOVERY_LABEL_SELECTOR DISCOVERY_NAMESPACE DISCOVERY_SERVICE ENCRYPTION_KEY FIRST_SYNC_WITHOUT_HUB \
    IMAGE_PLATFORMS LATEST_COLLECTIONS LOCAL_COLLECTIONS MESH_LISTEN NATS_MAPPING NATS_SHUTDOWN_TIMEOUT_SECS NODE_ID \
    REGISTRY_LISTEN REGISTRY_TLS_CERT REGISTRY_TLS_KEY REGISTRY_TOKEN_FILE SOCKET_MODE UNMETERED";

/// The names of all variables of the node, without their prefix.
pub(crate) fn variable_names() -> BTreeSet<String> {
    let flags = flags::forms().map(|(flag, _)| flag).chain(flags::NUMBERS.iter().map(|number| number.flag));
    let variables = flags.flat_map(flags::variables).chain(env::INJECTED.map(str::to_owned));
    let names = variables.filter_map(|variable| Some(variable.strip_prefix(flags::PREFIXES[0])?.to_owned()));
    names.chain(OTHER_VARIABLES.split_whitespace().map(str::to_owned)).collect()
}

/// Checks environment variables, given by name and value; the value is empty if it is not known here, and the last one of
/// a name counts. Returns the first invalid one and what to do about it, without its value, which may be secret.
///
/// `has_file`: whether the container of the node may have the file at this path.
pub(crate) fn check<'a>(vars: &[(&'a str, &str)], has_file: impl Fn(&str) -> bool) -> Result<(), (&'a str, String)> {
    for (name, value) in vars {
        let Some((_, form)) = flags::forms().find(|(flag, _)| is_variable(name, flag)) else { continue };
        let value = value.trim();
        // An empty variable is unset.
        if !value.is_empty() {
            check_value(form, value, &has_file).map_err(|advice| (*name, advice))?;
        }
    }
    let last = |flag| vars.iter().rfind(|(name, _)| is_variable(name, flag));
    if let Some((name, _)) =
        last(flags::API_AUTH.flag).filter(|(_, rule)| *rule == "all" && last("api-token-file").is_none())
    {
        return Err((*name, "callers on the socket need PEAT_NODE_API_TOKEN_FILE".to_owned()));
    }
    let seconds = |number: Number| {
        let set = last(number.flag);
        (set.map(|(name, _)| *name), set.and_then(|(_, text)| number.parse(text.trim()).ok()).unwrap_or(number.default))
    };
    let (default_name, default) = seconds(flags::RPC_DEFAULT_TIMEOUT);
    let (max_name, max) = seconds(flags::RPC_MAX_TIMEOUT);
    match max_name.or(default_name) {
        Some(name) if default > max => {
            Err((name, format!("the default timeout of {default} s is longer than the longest one of {max} s")))
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether `name` is the variable of this flag. Nodes also read the older prefix.
pub(crate) fn is_variable(name: &str, flag: &str) -> bool {
    flags::variables(flag).iter().any(|variable| variable == name)
}

fn check_value(form: Form, text: &str, has_file: impl Fn(&str) -> bool) -> Result<(), String> {
    let is_off = value::boolean(text) == Some(false);
    let (is_valid, advice) = match form {
        Form::Number(number) => return number.parse(text).map(drop).map_err(|valid| format!("write {valid}")),
        Form::Boolean => (value::boolean(text).is_some(), "write true or false".to_owned()),
        Form::OneOf(words) => (words.contains(&text), format!("write {}", words.join(" or "))),
        Form::Url => (text.starts_with("http://") || text.starts_with("https://"), "write http://HOST:PORT".to_owned()),
        Form::Hold => (hold::entries(hold::split(text)).is_ok(), "write entries such as charts,*:aurora".to_owned()),
        Form::File => (has_file(text), "the sidecar has no such file".to_owned()),
        Form::Unmanaged => (is_off, "remove it, it is for meshes without the operator".to_owned()),
        Form::Unavailable => (is_off, "remove it, sidecars do not run with it".to_owned()),
    };
    if is_valid { Ok(()) } else { Err(advice) }
}

/// The log filter with which a node of any release starts.
///
/// The error is the part that no release accepts. Earlier releases took any word for a module and logged almost nothing,
/// so meshes and pods may have one that nodes refuse today: they log as by default, and [`log_warning`] says so.
pub(crate) fn log_filter(text: &str) -> Result<String, String> {
    let filter = log::normalise(text);
    // Filters by span have further commas and equals signs.
    match filter.split(',').find(|directive| is_invalid_directive(directive)) {
        Some(invalid) if !filter.contains('[') => Err(invalid.to_owned()),
        Some(_) | None => Ok(if log::typo(&filter).is_some() { "info".to_owned() } else { filter }),
    }
}

/// Whether a directive of a log filter has an unknown level, or begins with a character that no target can begin with.
fn is_invalid_directive(directive: &str) -> bool {
    let level = directive.split_once('=').map_or("", |(_, level)| level);
    let has_unknown_level = !level.is_empty() && !log::is_level(level);
    has_unknown_level || directive.starts_with(['=', '.', '/', ']', '{', '}'])
}

/// A warning if [`log_filter`] replaces this filter.
pub(crate) fn log_warning(text: &str) -> Option<String> {
    log::typo(&log::normalise(text)).map(|word| format!("{word:?} is no log level, so the Peat sidecar logs at info"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_one(name: &str, value: &str) -> Result<(), String> {
        check(&[(name, value)], |path| path.starts_with("/etc/peat/")).map_err(|(_, advice)| advice)
    }

    #[test]
    fn values_that_a_node_refuses_are_found() {
        for (name, valid, invalid) in [
            ("PEAT_NODE_MAX_DOCUMENT_BYTES", "1.048576e+06", "5MB"),
            ("PEAT_SIDECAR_GC_INTERVAL_SECS", " 1m ", "2d"),
            ("PEAT_NODE_QUOTA_BYTES", "384Mi", "0"),
            ("PEAT_NODE_AUTO_SYNC", "False", "never"),
            ("PEAT_NODE_LOG_FORMAT", "json", "yaml"),
            ("PEAT_NODE_API_AUTH", "open", "all"),
            ("PEAT_NODE_RELAY", "https://relay.example", "relay.example"),
            ("PEAT_NODE_STORE_KEY_FILE", "/etc/peat/key", "/keys/key"),
            ("PEAT_NODE_ALLOW_EMPTY_KEY", "false", "true"),
            ("PEAT_NODE_SHARED_KEY", "", "c2VjcmV0"),
            ("PEAT_NODE_PRINT_CONFIG", "0", "true"),
            ("PEAT_NODE_RPC_DEFAULT_TIMEOUT_SECS", "300", "301"),
            ("PEAT_NODE_RPC_MAX_TIMEOUT_SECS", "120", "60"),
            ("PEAT_NODE_UNKNOWN", "5MB", ""),
        ] {
            assert_eq!(check_one(name, valid), Ok(()), "{name}");
            assert!(invalid.is_empty() || check_one(name, invalid).is_err_and(|e| !e.contains("c2VjcmV0")), "{name}");
        }
    }

    #[test]
    fn variables_are_those_of_the_generated_reference() {
        let read =
            |page| std::fs::read_to_string(format!("{}/../../docs/reference/{page}", env!("CARGO_MANIFEST_DIR")));
        let text = read("flags.md").unwrap() + &read("other-ways.md").unwrap();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let documented: BTreeSet<_> =
            words.filter_map(|word| word.strip_prefix("PEAT_NODE_")).map(str::to_owned).collect();
        let known = variable_names();
        let differing: Vec<_> = known.symmetric_difference(&documented).collect();
        assert!(differing.is_empty(), "update OTHER_VARIABLES: {differing:?}");
    }

    #[test]
    fn later_variable_replaces_an_earlier_one() {
        let [token_file, auth] = [("PEAT_NODE_API_TOKEN_FILE", "/tokens"), ("PEAT_NODE_API_AUTH", "all")];
        assert_eq!(check(&[token_file, auth], |_| true), Ok(()));
        let max = |seconds| ("PEAT_NODE_RPC_MAX_TIMEOUT_SECS", seconds);
        assert_eq!(check(&[max("60"), max("600")], |_| true), Ok(()));
        assert!(check(&[max("600"), max("60")], |_| true).is_err());
    }

    #[test]
    fn log_filter_is_one_with_which_a_node_starts() {
        for filter in ["WARN", "info,iroh=debug", "peat=debug", "iroh_base", "info,iroh", "[put]=debug", "info,"] {
            assert_eq!(log_filter(filter), Ok(filter.into()));
        }
        assert_eq!((log_filter("warning"), log_warning("warning")), (Ok("warn".into()), None));
        for filter in ["verbose", "info.", "inof,peat=debug"] {
            assert_eq!(log_filter(filter), Ok("info".into()), "{filter}");
            assert!(log_warning(filter).is_some(), "{filter}");
        }
        for (filter, part) in [("info,iroh=loud", "iroh=loud"), ("=info", "=info"), ("a=b=info", "a=b=info")] {
            assert_eq!(log_filter(filter), Err(part.into()));
        }
    }
}
