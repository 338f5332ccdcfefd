//! Which values a node accepts for its environment variables.
//!
//! A node exits if a value is invalid, and then the application of its pod never starts. So the operator checks values
//! first. It does not check variables that are not listed here.

use Form::{Boolean, File, Number, OneOf, Unavailable, Unmanaged, Url};

/// The valid values of a variable.
#[derive(Debug, Clone, Copy)]
enum Form {
    /// A whole number within these bounds.
    Number(u64, u64),
    /// `true` or `false`.
    Boolean,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// An address with `http://` or `https://`.
    Url,
    /// Path of an existing file.
    File,
    /// None: only for meshes without the operator.
    Unmanaged,
    /// None: the node does not run with it.
    Unavailable,
}

/// Upper bound of numbers that have none.
const UNLIMITED: u64 = i64::MAX as u64;
const AUTH: &str = "API_AUTH";
const TOKEN_FILE: &str = "API_TOKEN_FILE";
const DEFAULT_TIMEOUT: &str = "RPC_DEFAULT_TIMEOUT_SECS";
const MAX_TIMEOUT: &str = "RPC_MAX_TIMEOUT_SECS";

/// The variables without their prefix.
const FORMS: [(&str, Form); 48] = [
    ("MAX_DOCUMENT_BYTES", Number(1024, 2_097_152)),
    ("QUOTA_BYTES", Number(1, UNLIMITED)),
    ("QUOTA_DOCUMENTS", Number(1, UNLIMITED)),
    ("QUOTA_PUT_RATE", Number(1, UNLIMITED)),
    ("TOMBSTONE_TTL_HOURS", Number(1, 87_600)),
    ("GC_INTERVAL_SECS", Number(1, 86_400)),
    ("GC_BATCH_SIZE", Number(1, 65_536)),
    ("GRACE_PERIOD_SECS", Number(1, 86_400)),
    (DEFAULT_TIMEOUT, Number(1, 86_400)),
    (MAX_TIMEOUT, Number(1, 86_400)),
    ("HTTP_HEADER_READ_TIMEOUT_SECS", Number(1, 3600)),
    ("HTTP_MAX_CONNECTION_IDLE_SECS", Number(1, 86_400)),
    ("HTTP_MAX_CONNECTIONS", Number(1, 65_535)),
    ("HTTP2_KEEPALIVE_INTERVAL_SECS", Number(1, 3600)),
    ("HTTP2_KEEPALIVE_TIMEOUT_SECS", Number(1, 3600)),
    ("HTTP2_MAX_CONCURRENT_STREAMS", Number(1, 65_535)),
    ("AGENT_POLL_INTERVAL", Number(1, 3600)),
    ("AUTO_SYNC", Boolean),
    (AUTH, OneOf(&["open", "required", "all"])),
    ("LOG_FORMAT", OneOf(&["text", "json"])),
    ("AGENT_STATUS_COLLECTION", OneOf(&["platforms", "nodes"])),
    ("RELAY", Url),
    ("OTLP_ENDPOINT", Url),
    ("AGENT_ADDR", Url),
    ("ACCESS_POLICY_FILE", File),
    ("COMMAND_ISSUERS_FILE", File),
    ("RIGHTS_FILE", File),
    ("STORE_KEY_FILE", File),
    ("ENCRYPTION_KEY_FILE", File),
    (TOKEN_FILE, File),
    ("API_TLS_CERT", File),
    ("API_TLS_KEY", File),
    ("API_TLS_CLIENT_CA", File),
    ("RELAY_CA", File),
    ("AGENT_TLS_CERT", File),
    ("AGENT_TLS_KEY", File),
    ("AGENT_TLS_CA", File),
    ("CONFIG", File),
    ("APP_ID", Unmanaged),
    ("SHARED_KEY", Unmanaged),
    ("SHARED_KEY_FILE", Unmanaged),
    ("ALLOW_EMPTY_KEY", Unmanaged),
    ("PEERS", Unmanaged),
    ("DISCOVERY_MODE", Unmanaged),
    ("IDENTITY", Unmanaged),
    ("NATS_URL", Unavailable),
    ("ENABLE_KUBERNETES_DISCOVERY", Unavailable),
    ("PRINT_CONFIG", Unavailable),
];

/// Checks environment variables, given by name and value; the value is empty if it is not known here, and the last one of
/// a name counts. Returns the first invalid one and what to do about it, without its value, which may be secret.
///
/// `has_file`: whether the container of the node may have the file at this path.
pub(crate) fn check<'a>(vars: &[(&'a str, &str)], has_file: impl Fn(&str) -> bool) -> Result<(), (&'a str, String)> {
    for (name, value) in vars {
        let Some((_, form)) = FORMS.iter().find(|(flag, _)| is_variable(name, flag)) else { continue };
        let value = value.trim();
        // An empty variable is unset.
        if !value.is_empty() {
            check_value(*form, value, &has_file).map_err(|advice| (*name, advice))?;
        }
    }
    let last = |flag| vars.iter().rfind(|(name, _)| is_variable(name, flag));
    if let Some((name, _)) = last(AUTH).filter(|(_, rule)| *rule == "all" && last(TOKEN_FILE).is_none()) {
        return Err((*name, "callers on the socket need PEAT_NODE_API_TOKEN_FILE".to_owned()));
    }
    let seconds = |flag, default| {
        let set = last(flag);
        (set.map(|(name, _)| *name), set.and_then(|(_, value)| whole_number(value.trim())).unwrap_or(default))
    };
    let ((default_name, default), (max_name, max)) = (seconds(DEFAULT_TIMEOUT, 120), seconds(MAX_TIMEOUT, 300));
    match max_name.or(default_name) {
        Some(name) if default > max => {
            Err((name, format!("the default timeout of {default} s is longer than the longest one of {max} s")))
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether `name` is the variable of this flag. Nodes also read the older prefix.
fn is_variable(name: &str, flag: &str) -> bool {
    ["PEAT_NODE_", "PEAT_SIDECAR_"].iter().any(|prefix| name.strip_prefix(prefix) == Some(flag))
}

fn check_value(form: Form, value: &str, has_file: impl Fn(&str) -> bool) -> Result<(), String> {
    let is_any = |words: &[&str]| words.iter().any(|word| value.eq_ignore_ascii_case(word));
    let is_off = is_any(&["false", "0", "no", "off"]);
    let (is_valid, advice) = match form {
        Number(min, max) => {
            let is_valid = whole_number(value).is_some_and(|number| (min..=max).contains(&number));
            let bounds = if max == UNLIMITED { format!("{min} on") } else { format!("{min} to {max}") };
            (is_valid, format!("write a whole number from {bounds}"))
        }
        Boolean => (is_off || is_any(&["true", "1", "yes", "on"]), "write true or false".to_owned()),
        OneOf(words) => (words.contains(&value), format!("write {}", words.join(" or "))),
        Url => (value.starts_with("http://") || value.starts_with("https://"), "write http://HOST:PORT".to_owned()),
        File => (has_file(value), "the sidecar has no such file".to_owned()),
        Unmanaged => (is_off, "remove it, it is for meshes without the operator".to_owned()),
        Unavailable => (is_off, "remove it, sidecars do not run with it".to_owned()),
    };
    if is_valid { Ok(()) } else { Err(advice) }
}

/// Parses a whole number as the node does, also `1e+06`, which Helm makes of 1000000.
fn whole_number(text: &str) -> Option<u64> {
    let float = || text.parse().ok().filter(|number: &f64| number.fract() == 0.0 && (0.0..9e15).contains(number));
    text.parse().ok().or_else(|| format!("{:.0}", float()?).parse().ok())
}

/// The log filter with which a node starts.
///
/// The error is the part that no release accepts. Earlier releases took any word for a module and logged almost nothing,
/// so meshes and pods may have one that nodes refuse today: they log as by default.
pub(crate) fn log_filter(text: &str) -> Result<&str, &str> {
    // Filters by span have further commas and equals signs.
    if text.contains('[') {
        return Ok(text);
    }
    let parts = || text.split(',').filter(|part| !part.is_empty());
    let is_level = |word: &str| {
        let levels = ["off", "error", "warn", "info", "debug", "trace", "0", "1", "2", "3", "4", "5"];
        levels.iter().any(|level| word.eq_ignore_ascii_case(level))
    };
    let is_invalid = |part: &&str| {
        let level = part.split_once('=').map_or("", |(_, level)| level);
        !(level.is_empty() || is_level(level)) || part.starts_with(['=', '.', '/', ']', '{', '}'])
    };
    if let Some(invalid) = parts().find(is_invalid) {
        return Err(invalid);
    }
    let words = || parts().filter(|part| !part.contains('='));
    let is_module = |word: &str| word.starts_with("peat") || word.contains(['_', ':']);
    let has_typo = words().any(|word| !is_level(word) && !is_module(word)) && !words().any(is_level);
    Ok(if has_typo { "info" } else { text })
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
            ("PEAT_SIDECAR_GC_INTERVAL_SECS", " 60 ", "1m"),
            ("PEAT_NODE_QUOTA_BYTES", "1073741824", "0"),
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
    fn later_variable_replaces_an_earlier_one() {
        let [token_file, auth] = [("PEAT_NODE_API_TOKEN_FILE", "/tokens"), ("PEAT_NODE_API_AUTH", "all")];
        assert_eq!(check(&[token_file, auth], |_| true), Ok(()));
        let max = |seconds| ("PEAT_NODE_RPC_MAX_TIMEOUT_SECS", seconds);
        assert_eq!(check(&[max("60"), max("600")], |_| true), Ok(()));
        assert!(check(&[max("600"), max("60")], |_| true).is_err());
    }

    /// The reference is generated from the flags of the node.
    #[test]
    fn bounds_are_those_of_the_reference() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/flags.md");
        let reference = std::fs::read_to_string(path).unwrap();
        for (name, form) in FORMS {
            let row = reference.lines().find(|line| line.contains(&format!("`PEAT_NODE_{name}`")));
            if let Number(min, max @ ..UNLIMITED) = form {
                assert!(row.unwrap().contains(&format!("{min} to {max}")), "{name}");
            }
            assert!(row.is_some() || matches!(form, Unavailable) || name == "RIGHTS_FILE", "{name}");
        }
    }

    #[test]
    fn log_filter_is_one_with_which_a_node_starts() {
        for filter in ["WARN", "info,iroh=debug", "peat=debug", "iroh_base", "info,iroh", "[put]=debug", "info,"] {
            assert_eq!(log_filter(filter), Ok(filter));
        }
        for filter in ["verbose", "info.", "inof,peat=debug"] {
            assert_eq!(log_filter(filter), Ok("info"), "{filter}");
        }
        for (filter, part) in [("info,iroh=loud", "iroh=loud"), ("=info", "=info"), ("a=b=info", "a=b=info")] {
            assert_eq!(log_filter(filter), Err(part));
        }
    }
}
