//! Parsers of values for clap. [`peat_names::flags::value`] has the spellings; errors follow the name of the flag.

use peat_names::flags::value;
use std::time::Duration;

/// Parses `true` or `false`.
pub fn boolean(text: &str) -> Result<bool, &'static str> {
    value::boolean(text).ok_or("write `true` or `false`")
}

/// Parses a time such as `1m30s`, or a number of seconds.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    value::duration(text).ok_or("write a time such as 30s, 10m or 2h")
}

/// Parses a time into whole seconds.
pub fn seconds(text: &str) -> Result<u64, &'static str> {
    value::time_in(text, 1).ok_or("write a whole number of seconds, or a time such as 30s or 5m")
}

/// The time for a `--timeout` of calls: at least a second, and at most a year. Some clocks cannot represent much later
/// times.
pub fn call_timeout(seconds: u64) -> Duration {
    Duration::from_secs(seconds.clamp(1, 365 * 24 * 3600))
}

/// The items of a flag that may be repeated and may have commas, without blanks around them and without empty ones.
pub fn list(texts: &[String]) -> impl Iterator<Item = &str> {
    texts.iter().flat_map(|text| text.split(',')).filter_map(peat_files::text::given)
}

/// The collections of a [`list`]. The name of a collection may contain commas, so each whole text is one too.
pub fn collections(texts: &[String]) -> Vec<String> {
    let with_commas = texts.iter().filter(|text| text.contains(','));
    let items = with_commas.flat_map(|text| list(std::slice::from_ref(text))).map(str::to_owned);
    let mut names = texts.to_vec();
    for item in items {
        if !names.contains(&item) {
            names.push(item);
        }
    }
    names
}

/// The address at which programs of the same machine reach a node with this `--listen`: a socket if it has one. None if
/// it has only ports with TLS, or with numbers that the system chooses.
pub fn api_of(listen: &str, has_tls: bool) -> Option<String> {
    let all = || listen.split(',').map(str::trim);
    let port =
        if has_tls { None } else { all().filter_map(|it| it.strip_prefix("tcp://")).find(|it| !it.ends_with(":0")) };
    let port =
        port.map(|address| format!("http://{}", address.replace("0.0.0.0:", "127.0.0.1:").replace("[::]:", "[::1]:")));
    all().find(|it| it.starts_with("unix://")).map(str::to_owned).or(port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_separate_items() {
        let texts = ["a, b,".to_owned(), "b".to_owned()];
        assert_eq!(list(&texts).collect::<Vec<_>>(), ["a", "b", "b"]);
        assert_eq!(collections(&texts), ["a, b,", "b", "a"]);
    }
}
