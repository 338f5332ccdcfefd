//! Which topics of MQTT, or subjects of NATS, a route carries, and under which names the local broker has them.

use anyhow::{Result, bail, ensure};

const SITE: &str = "{site}";

/// The longest topic of MQTT.
const MAX_TOPIC_BYTES: usize = 65_535;

/// A NATS server closes the connection after a line of 4 KiB.
const MAX_SUBJECT_BYTES: usize = 3072;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syntax {
    Mqtt,
    Nats,
}

impl Syntax {
    const fn separator(self) -> &'static str {
        match self {
            Self::Mqtt => "/",
            Self::Nats => ".",
        }
    }

    /// The wildcards for one level, and for all further ones.
    const fn wildcards(self) -> [&'static str; 2] {
        match self {
            Self::Mqtt => ["+", "#"],
            Self::Nats => ["*", ">"],
        }
    }

    /// Whether a message can have this level. A broker closes the connection over some others.
    fn allows(self, level: &str) -> bool {
        match self {
            Self::Mqtt => !level.contains(|c: char| c == '+' || c == '#' || c.is_control() || is_noncharacter(c)),
            Self::Nats => {
                !level.is_empty() && !self.wildcards().contains(&level) && !level.contains(is_forbidden_in_subject)
            }
        }
    }

    pub(crate) fn is_topic(self, topic: &str) -> bool {
        let longest = if self == Self::Mqtt { MAX_TOPIC_BYTES } else { MAX_SUBJECT_BYTES };
        (1..=longest).contains(&topic.len()) && topic.split(self.separator()).all(|level| self.allows(level))
    }
}

/// The protocol of NATS separates its fields by white space, and its lines by control characters.
fn is_forbidden_in_subject(c: char) -> bool {
    c.is_ascii_whitespace() || c.is_control()
}

/// Mosquitto refuses these in any text.
pub(crate) fn is_noncharacter(c: char) -> bool {
    ('\u{fdd0}'..='\u{fdef}').contains(&c) || u32::from(c) & 0xfffe == 0xfffe
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Level {
    Text(String),
    Site,
    Any,
    Rest,
}

/// A prefix, which only the local broker sees, and a filter of what follows it.
#[derive(Debug, Clone)]
pub(crate) struct Topics {
    syntax: Syntax,
    levels: Vec<Level>,
    /// How many of the levels are the prefix.
    prefix: usize,
}

/// A topic of the local broker, taken apart.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Match<'a> {
    /// The level at `{site}`.
    pub(crate) site: Option<&'a str>,
    /// The topic without the prefix.
    pub(crate) carried: &'a str,
}

impl Topics {
    /// `site`: that of this bridge, which then replaces `{site}`.
    pub(crate) fn parse(syntax: Syntax, prefix: &str, filter: &str, site: Option<&str>) -> Result<Self> {
        let separator = syntax.separator();
        let prefix = prefix.strip_suffix(separator).unwrap_or(prefix);
        let mut levels = Vec::new();
        if !prefix.is_empty() {
            for text in prefix.split(separator) {
                let level = parse_level(syntax, "prefix", text, site)?;
                ensure!(matches!(level, Level::Text(_) | Level::Site), "prefix: `{prefix}` has a wildcard");
                levels.push(level);
            }
        }
        let prefix = levels.len();
        let [_, rest] = syntax.wildcards();
        ensure!(!filter.is_empty(), "topics is empty: write `'{rest}'` for all, with these quotes");
        ensure!(!filter.starts_with("$share/"), "topics: a shared subscription would split the order of messages");
        for text in filter.split(separator) {
            ensure!(levels.last() != Some(&Level::Rest), "topics: `{rest}` must be the last level of `{filter}`");
            levels.push(parse_level(syntax, "topics", text, site)?);
        }
        Ok(Self { syntax, levels, prefix })
    }

    pub(crate) fn names_site(&self) -> bool {
        self.levels.contains(&Level::Site)
    }

    /// The filter to subscribe to.
    pub(crate) fn filter(&self) -> String {
        let [any, rest] = self.syntax.wildcards();
        let mut texts = Vec::new();
        for level in &self.levels {
            texts.push(match level {
                Level::Text(text) => text,
                Level::Site | Level::Any => any,
                Level::Rest => rest,
            });
        }
        texts.join(self.syntax.separator())
    }

    pub(crate) fn matches<'a>(&self, topic: &'a str) -> Option<Match<'a>> {
        let separator = self.syntax.separator();
        let carried = topic.splitn(self.prefix + 1, separator).nth(self.prefix)?;
        // Topics such as `$SYS` and `$JS.API` control the broker, so a route must name them.
        if topic.starts_with('$') && !matches!(self.levels[0], Level::Text(_)) {
            return None;
        }
        let mut site = None;
        let mut texts = topic.split(separator);
        for level in &self.levels {
            match (level, texts.next()) {
                (Level::Rest, None) if self.syntax == Syntax::Nats => return None,
                (Level::Rest, _) => return Some(Match { site, carried }),
                (Level::Text(expected), Some(text)) if expected == text => {}
                (Level::Site, Some(text)) if site.is_none_or(|site| site == text) => site = Some(text),
                (Level::Any, Some(_)) => {}
                _ => return None,
            }
        }
        texts.next().is_none().then_some(Match { site, carried })
    }

    /// The local topic of a message of `site`. The error says why it may not have one.
    pub(crate) fn local(&self, site: &str, carried: &str) -> Result<String, String> {
        if self.names_site() && site.contains(self.syntax.separator()) {
            return Err(format!("the name of {site} has `{}`, so it cannot be one level", self.syntax.separator()));
        }
        let mut topic = String::new();
        for level in &self.levels[..self.prefix] {
            topic += if let Level::Text(text) = level { text } else { site };
            topic += self.syntax.separator();
        }
        topic += carried;
        if !self.syntax.is_topic(&topic) {
            return Err("the broker does not allow its topic".to_owned());
        }
        match self.matches(&topic) {
            Some(found) if found.site.is_none_or(|named| named == site) && found.carried == carried => Ok(topic),
            _ => Err(format!("its topic is outside of what {site} may publish in `{}`", self.filter())),
        }
    }

    /// The same by the first of several filters that allows it.
    pub(crate) fn local_in_any(all: &[Self], site: &str, carried: &str) -> Result<String, String> {
        let results = all.iter().map(|topics| topics.local(site, carried));
        results.reduce(|first, next| first.or_else(|reason| next.or(Err(reason)))).unwrap_or_else(|| Err(String::new()))
    }

    /// Why this valid filter is hardly what its author has meant.
    pub(crate) fn doubt(&self) -> Option<String> {
        let filter = self.filter();
        let other = if self.syntax == Syntax::Mqtt { Syntax::Nats } else { Syntax::Mqtt };
        let [any, rest] = self.syntax.wildcards();
        let mut levels = filter.split(self.syntax.separator()).flat_map(|level| level.split(other.separator()));
        if let Some(wildcard) = levels.find(|level| other.wildcards().contains(level)) {
            let syntax = format!("`{any}` and `{rest}`, between `{}`", self.syntax.separator());
            Some(format!("`{wildcard}` in `{filter}` is no wildcard of this broker, which has {syntax}"))
        } else if filter.contains(", ") || filter.split(',').skip(1).any(|more| more.contains(self.syntax.separator()))
        {
            Some(format!("`{filter}` is one filter with a comma in it: write several as a list, as in [a/b, a/c]"))
        } else {
            None
        }
    }

    /// Whether a topic may match both.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let mut ours = self.levels.iter();
        let mut theirs = other.levels.iter();
        loop {
            match (ours.next(), theirs.next()) {
                (Some(Level::Rest), None) | (None, Some(Level::Rest)) => return self.syntax == Syntax::Mqtt,
                (Some(Level::Rest), _) | (_, Some(Level::Rest)) | (None, None) => return true,
                (Some(Level::Text(one)), Some(Level::Text(other))) if one != other => return false,
                (Some(_), Some(_)) => {}
                (Some(_), None) | (None, Some(_)) => return false,
            }
        }
    }
}

fn parse_level(syntax: Syntax, field: &str, text: &str, site: Option<&str>) -> Result<Level> {
    let [any, rest] = syntax.wildcards();
    let text = if text == SITE { site.unwrap_or(SITE) } else { text };
    Ok(match text {
        SITE => Level::Site,
        _ if text == any => Level::Any,
        _ if text == rest => Level::Rest,
        _ if text.contains(SITE) => bail!("{field}: {SITE} must be a whole level, between `{}`", syntax.separator()),
        _ if syntax.allows(text) && !text.contains(syntax.separator()) => Level::Text(text.to_owned()),
        _ => bail!("{field}: `{}` is no valid level. The wildcards are `{any}` and `{rest}`", text.escape_debug()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mqtt(prefix: &str, filter: &str) -> Topics {
        Topics::parse(Syntax::Mqtt, prefix, filter, None).unwrap()
    }

    #[test]
    fn prefix_names_the_site_and_stays_local() {
        let topics = mqtt("ships/{site}/", "orders/#");
        assert_eq!(topics.filter(), "ships/+/orders/#");
        assert_eq!(topics.matches("ships/aurora/orders/1"), Some(Match { site: Some("aurora"), carried: "orders/1" }));
        assert_eq!(topics.matches("ships/aurora/other"), None);
        assert_eq!(topics.local("aurora", "orders").unwrap(), "ships/aurora/orders");
    }

    #[test]
    fn site_cannot_publish_outside_its_topics() {
        for (topics, carried) in [
            (mqtt("", "sensors/{site}/#"), "sensors/other/1"),
            (mqtt("", "sensors/#"), "orders/1"),
            (mqtt("", "#"), "$SYS/broker"),
            (mqtt("{site}", "#"), "a/+"),
            (mqtt("{site}", "#"), "a\0"),
            (Topics::parse(Syntax::Nats, "", ">", None).unwrap(), "$JS.API.STREAM.DELETE.x"),
            (Topics::parse(Syntax::Nats, "{site}", ">", None).unwrap(), "a 0\r\nPUB b"),
        ] {
            assert!(topics.local("aurora", carried).is_err(), "{carried}");
        }
        let nats = Topics::parse(Syntax::Nats, "ships.{site}", ">", None).unwrap();
        assert!(nats.local("aurora.engine", "speed").is_err(), "it would pass for the site aurora");
    }

    #[test]
    fn overlap_is_found_for_each_kind_of_level() {
        let overlap = |one, other| mqtt("", one).overlaps(&mqtt("", other));
        assert!(overlap("a/#", "a") && overlap("a/+/c", "a/b/+") && overlap("{site}/x", "b/x") && overlap("#", "a/b"));
        assert!(!overlap("a/#", "b/#") && !overlap("a/+", "a/b/c") && !overlap("+/up/#", "+/down/#"));
    }
}
