//! Parser of access policy files.

use super::{AccessPolicy, PeerName, Peers, Place, Rules, SITE};
use crate::base::ids::{Collection, NameError, PeerId};
use peat_names::command::{COMMANDS, DESIRED, EVERYBODY};
use peat_names::hold::{self, HoldError};
use std::collections::{BTreeMap, BTreeSet};

/// Most collections that a file may name. Neighbours exchange them in one frame.
pub const MAX_COLLECTIONS: usize = 64;
/// Most partitions that a file may name, with `$site`.
pub const MAX_PARTITIONS: usize = 64;
/// Most lines of a file: enough to name some hundred peers for each of several collections.
pub const MAX_LINES: usize = 2048;

/// An invalid access policy file. Lines are counted from 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessPolicyError {
    /// The line does not have three parts.
    #[error("line {line} is not `collection right who`")]
    Line {
        /// The line number.
        line: usize,
    },
    /// A comment follows the rule. Its last words could be taken for the rule's.
    #[error("line {line} has a comment after the rule: give it a line of its own")]
    Comment {
        /// The line number.
        line: usize,
    },
    /// The collection name has a character that looks like a blank, or like nothing.
    #[error("line {line}: the collection name has the invisible character {found:?}: remove it, or write a blank")]
    Invisible {
        /// The line number.
        line: usize,
        /// The character.
        found: char,
    },
    /// The second part is not a right.
    #[error("line {line}: {found:?} is not `read`, `write` or `both`")]
    Permission {
        /// The line number.
        line: usize,
        /// The text found.
        found: String,
    },
    /// The third part is not a peer.
    #[error(
        "line {line}: {found:?} is not an endpoint id of 64 hexadecimal digits, `*`, `nobody`, `hub`, `site:NAME`, \
         `site:*` or `own-site`"
    )]
    Peer {
        /// The line number.
        line: usize,
        /// The text found.
        found: String,
    },
    /// The first part is not a collection name.
    #[error("line {line}: {source}")]
    Name {
        /// The line number.
        line: usize,
        /// The reason.
        source: NameError,
    },
    /// The first part names a partition in a wrong way.
    #[error("line {line}: {source}")]
    Partition {
        /// The line number.
        line: usize,
        /// The reason.
        source: HoldError,
    },
    /// More than [`MAX_PARTITIONS`].
    #[error(
        "line {line} names one partition too many: a file names at most {MAX_PARTITIONS}. `$site` stands for all sites"
    )]
    Partitions {
        /// The line with the first partition over the limit.
        line: usize,
    },
    /// No rules. The file is more likely still being written than meant to deny everything.
    #[error("there is no rule in it; `* both *` allows everything, `* both nobody` nothing")]
    Empty,
    /// More than [`MAX_LINES`].
    #[error("it has more than {MAX_LINES} lines")]
    Lines,
    /// More than [`MAX_COLLECTIONS`].
    #[error("line {line} names one collection too many: a file names at most {MAX_COLLECTIONS}")]
    Collections {
        /// The line with the first collection over the limit.
        line: usize,
    },
}

/// A policy file that is in force, but may not mean what its author thinks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {names:?} {reason}")]
pub struct AccessPolicyWarning {
    line: usize,
    names: String,
    reason: &'static str,
}

/// What the first part of a line names if it has commas, which the name of a collection may have too.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Commas {
    /// Each item of the list, and the collection with the whole name.
    Both,
    List,
    Name,
}

impl Commas {
    fn collections(self, names: &str) -> impl Iterator<Item = &str> {
        let items = names.split(',').map(str::trim).filter(move |item| !item.is_empty() && self != Self::Name);
        let is_name = self != Self::List && Collection::parse(names).is_ok();
        items.chain(is_name.then_some(names))
    }

    /// Why a line with commas may be misunderstood.
    fn doubt(self, names: &str) -> Option<&'static str> {
        let has_right = names.split([' ', ',']).any(|word| matches!(word, "read" | "write" | "both"));
        match self {
            Self::Name => Some("is NOT read as a list, because the file would name too many collections"),
            Self::List => Some("is read only as a list, not as one name too: the file would name too many collections"),
            Self::Both => has_right.then_some("is read as a list of collections: give each right a line of its own"),
        }
    }
}

/// Peers with one right, by collection; `*` is one of the collections.
#[derive(Default)]
struct PeerLists {
    collections: BTreeMap<Box<str>, Peers>,
    partitions: BTreeMap<Box<str>, Self>,
}

impl PeerLists {
    /// `name`: a collection, also with a partition.
    fn add(&mut self, name: &str, peer: &NamedPeer) {
        if let Some((collection, partition)) = name.split_once(':') {
            self.add(collection, &NamedPeer::Nobody);
            return self.partitions.entry(partition.into()).or_default().add(collection, peer);
        }
        let listed = self.collections.entry(name.into()).or_insert_with(|| Peers::Only(BTreeSet::new()));
        match (peer, listed) {
            (NamedPeer::Everybody, listed) => *listed = Peers::All,
            (NamedPeer::One(peer), Peers::Only(peers)) => {
                peers.insert(peer.clone());
            }
            (NamedPeer::One(_), Peers::All) | (NamedPeer::Nobody, _) => {}
        }
    }

    fn rules(mut self) -> Rules {
        let rest = self.collections.remove(REST).unwrap_or_else(|| Peers::Only(BTreeSet::new()));
        let partitions = self.partitions.into_iter().map(|(name, lists)| (name, lists.rules())).collect();
        Rules { named: self.collections, rest, partitions }
    }
}

/// The third part of a line.
enum NamedPeer {
    Everybody,
    Nobody,
    One(PeerName),
}

/// Characters without a width, which text copied from a web page may have.
const ZERO_WIDTH: [char; 4] = ['\u{ad}', '\u{200b}', '\u{2060}', '\u{feff}'];

/// Stands for all collections that are not named, and for all peers.
const REST: &str = "*";

impl AccessPolicy {
    /// Parses a policy file. Blank lines and lines that start with `#` are ignored.
    ///
    /// # Errors
    /// [`AccessPolicyError`] for the first invalid line.
    pub fn parse(text: &str) -> Result<Self, AccessPolicyError> {
        Self::parse_with_warnings(text).map(|(policy, _)| policy)
    }

    /// As [`Self::parse`], with warnings for the log.
    ///
    /// # Errors
    /// [`AccessPolicyError`] for the first invalid line.
    pub fn parse_with_warnings(text: &str) -> Result<(Self, Vec<AccessPolicyWarning>), AccessPolicyError> {
        // Released nodes take a list for one name, so they load files that have too many collections for the others.
        Self::read(text, Commas::Both).or_else(|error| {
            Self::read(text, Commas::List).or_else(|_| Self::read(text, Commas::Name)).map_err(|_| error)
        })
    }

    fn read(text: &str, commas: Commas) -> Result<(Self, Vec<AccessPolicyWarning>), AccessPolicyError> {
        let mut warnings = Vec::new();
        let mut read = PeerLists::default();
        let mut write = PeerLists::default();
        let mut collections = BTreeSet::new();
        let mut partitions = BTreeSet::new();
        if text.lines().count() > MAX_LINES {
            return Err(AccessPolicyError::Lines);
        }
        let lines = text.lines().map(str::trim).enumerate().map(|(index, text)| (index + 1, text));
        for (line, text) in lines.filter(|(_, text)| !text.is_empty() && !text.starts_with('#')) {
            if text.split_once('#').is_some_and(|(rule, _)| parts(line, rule.trim_end()).is_ok()) {
                return Err(AccessPolicyError::Comment { line });
            }
            let (names, right, peer) = parts(line, text)?;
            if let Some(reason) = commas.doubt(names)
                && names.contains(',')
            {
                warnings.push(AccessPolicyWarning { line, names: names.to_owned(), reason });
            }
            if commas == Commas::Name {
                Collection::parse(names).map_err(|source| AccessPolicyError::Name { line, source })?;
            }
            for name in commas.collections(names) {
                collections.insert(name.split(':').next().unwrap_or(name));
                partitions.extend(name.split_once(':').map(|(_, partition)| partition));
                if partitions.len() > MAX_PARTITIONS {
                    return Err(AccessPolicyError::Partitions { line });
                }
                if collections.iter().filter(|name| **name != REST).count() > MAX_COLLECTIONS {
                    return Err(AccessPolicyError::Collections { line });
                }
                if right != "write" {
                    read.add(name, &peer);
                }
                if right != "read" {
                    write.add(name, &peer);
                }
            }
        }
        let policy = Self { read: read.rules(), write: write.rules() };
        let site = [PeerName::AnySite];
        let reads_commands = |partition| policy.read.grant(&site, COMMANDS, &[partition]);
        if let Some((line, _)) = (1..).zip(text.lines()).find(|(_, text)| text.contains(SITE))
            && reads_commands(SITE)
            && !reads_commands(EVERYBODY)
        {
            let reason =
                "lets sites read their own commands, but not those for all: let them read the partition `all` too";
            warnings.push(AccessPolicyWarning { line, names: SITE.to_owned(), reason });
        }
        let is_open = |collection| policy.write.grant(&[], collection, &[]);
        if let Some((line, _)) =
            (1..).zip(text.lines()).find(|(_, text)| !text.starts_with('#') && text.contains(COMMANDS))
            && !is_open(COMMANDS)
            && is_open(DESIRED)
        {
            let reason =
                "is restricted, but everybody may write `desired`, which agents obey too: write `commands,desired`";
            warnings.push(AccessPolicyWarning { line, names: COMMANDS.to_owned(), reason });
        }
        if collections.is_empty() { Err(AccessPolicyError::Empty) } else { Ok((policy, warnings)) }
    }
}

fn peer_name(text: &str) -> Option<PeerName> {
    match (text, text.strip_prefix("site:")) {
        ("hub", _) => Some(PeerName::Place(Place::Hub)),
        ("own-site", _) => Some(PeerName::OwnSite),
        (_, Some(REST)) => Some(PeerName::AnySite),
        (_, Some(name)) => is_site_name(name).then(|| PeerName::Place(Place::Site(name.into()))),
        (id, None) => PeerId::parse(id).ok().map(PeerName::Id),
    }
}

fn is_site_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}

/// Splits a line into collections, right and peer. The name of a collection may contain blanks.
fn parts(line: usize, text: &str) -> Result<(&str, &str, NamedPeer), AccessPolicyError> {
    let last_blank = |text: &str| text.rfind(char::is_whitespace);
    let split = last_blank(text).map(|at| (text[..at].trim_end(), text[at..].trim_start()));
    let (front, peer) = split.ok_or(AccessPolicyError::Line { line })?;
    let (collection, right) = last_blank(front)
        .map(|at| (front[..at].trim_end(), front[at..].trim_start()))
        .ok_or(AccessPolicyError::Line { line })?;
    if !matches!(right, "read" | "write" | "both") {
        return Err(AccessPolicyError::Permission { line, found: right.to_owned() });
    }
    let peer = match peer {
        REST => NamedPeer::Everybody,
        "nobody" => NamedPeer::Nobody,
        name => NamedPeer::One(peer_name(name).ok_or_else(|| AccessPolicyError::Peer { line, found: name.into() })?),
    };
    if let Some(found) = collection.chars().find(|c| ZERO_WIDTH.contains(c) || (c.is_whitespace() && *c != ' ')) {
        return Err(AccessPolicyError::Invisible { line, found });
    }
    for name in Commas::List.collections(collection) {
        let (whole, partition) = name.split_once(':').unwrap_or((name, SITE));
        Collection::parse(whole).map_err(|source| AccessPolicyError::Name { line, source })?;
        if partition != SITE {
            hold::entries([name]).map_err(|source| AccessPolicyError::Partition { line, source })?;
        }
    }
    Ok((collection, right, peer))
}
