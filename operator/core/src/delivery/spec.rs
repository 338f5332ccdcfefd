//! Parses the spec of a PeatDelivery.

use std::collections::BTreeMap;
use std::time::Duration;

use kube::ResourceExt as _;
use kube::core::{Selector, SelectorExt as _};
use peat_crds::delivery::{Goal, PeatDelivery, PeatDeliverySpec, Wave};
use peat_delivery::Name;
use peat_waves::Size;
use sha2::{Digest as _, Sha256};

/// The labels of a site's PeatPeer.
pub type Labels = BTreeMap<String, String>;

/// The label by which a delivery selects a site by name. Every site has it, although no PeatPeer shows it.
pub const SITE_NAME: &str = "peat.mesh/site";

/// The labels by which deliveries select a site: those of its PeatPeer, and [`SITE_NAME`].
pub fn site_labels(name: &str, of_peer: &Labels) -> Labels {
    let mut labels = of_peer.clone();
    // A label that a user has set keeps selecting what it did.
    labels.entry(SITE_NAME.to_owned()).or_insert_with(|| name.to_owned());
    labels
}

/// The sites of a delivery: those that any of its selectors matches.
#[derive(Debug)]
pub struct Selection(Vec<Selector>);

impl Selection {
    /// The error names the field.
    pub fn parse(spec: &PeatDeliverySpec) -> Result<Self, String> {
        let mut selectors = vec![spec.sites.clone().try_into().map_err(|error| format!("spec.sites: {error}"))?];
        for selector in &spec.more_sites {
            selectors.push(selector.clone().try_into().map_err(|error| format!("spec.moreSites: {error}"))?);
        }
        Ok(Self(selectors))
    }

    /// Whether it has a site with these [labels](site_labels).
    pub fn matches(&self, labels: &Labels) -> bool {
        self.0.iter().any(|selector| selector.matches(labels))
    }
}

/// A valid spec.
#[derive(Debug)]
pub struct Delivery {
    /// That of the PeatDelivery.
    pub name: String,
    /// The artifact, and then the others in a fixed order.
    pub(super) names: Vec<Name>,
    /// The artifacts of the releases that no site may skip.
    pub(super) mandatory: Vec<Name>,
    pub(super) host: String,
    /// Changes when the names must be resolved again.
    pub(super) source: String,
    sites: Selection,
    pub(super) waves: Vec<ValidWave>,
    pub(super) goal: Goal,
    pub(super) max_failures: usize,
    /// In seconds.
    pub(super) away_after: u64,
    /// In seconds. None: the default of the sites.
    pub(super) deadline: Option<u64>,
    pub(super) is_paused: bool,
    pub(super) retry: i64,
    pub(super) is_withdrawn: bool,
    /// Whether it comes from a backup, so that the sites may follow later orders than it knows.
    pub(super) is_restored: bool,
    /// `metadata.generation`.
    pub(super) generation: Option<i64>,
}

/// One wave of a valid spec.
#[derive(Debug)]
pub(super) struct ValidWave {
    pub(super) size: Size,
    /// It selects the sites that have all of these.
    labels: Option<Labels>,
    /// In seconds.
    pub(super) soak: u64,
}

impl Delivery {
    /// `host`: that of the hub's registry, or nothing. The error names the field.
    pub fn parse(name: &str, spec: &PeatDeliverySpec, host: &str) -> Result<Self, String> {
        let parse = |field, text: &str| Name::parse(text, host).map_err(|why| format!("spec.{field}: {text}: {why}"));
        let mut names = spec.include.iter().map(|text| parse("include", text)).collect::<Result<Vec<_>, _>>()?;
        let artifact = parse("artifact", &spec.artifact)?;
        names.retain(|name| *name != artifact);
        names.sort();
        names.dedup();
        names.insert(0, artifact);
        Ok(Self {
            name: name.to_owned(),
            source: hash(names.iter().map(Name::to_string).chain(spec.revision.clone()).chain([host.to_owned()])),
            names,
            mandatory: spec.mandatory.iter().map(|text| parse("mandatory", text)).collect::<Result<_, _>>()?,
            host: host.to_owned(),
            sites: Selection::parse(spec)?,
            waves: spec.waves.iter().map(parse_wave).collect::<Result<_, String>>()?,
            goal: spec.goal,
            max_failures: spec.max_failures.try_into().unwrap_or_default(),
            away_after: seconds("awayAfter", &spec.away_after)?,
            deadline: spec.progress_deadline.as_ref().map(|text| seconds("progressDeadline", text)).transpose()?,
            is_paused: spec.paused,
            retry: spec.retry.unwrap_or_default(),
            is_withdrawn: spec.withdrawn,
            is_restored: false,
            generation: None,
        })
    }

    /// The same for a whole object.
    pub fn of(object: &PeatDelivery, host: &str) -> Result<Self, String> {
        let delivery = Self::parse(&object.name_any(), &object.spec, host)?;
        Ok(Self { is_restored: object.is_restored(), generation: object.metadata.generation, ..delivery })
    }

    pub(super) fn selects(&self, labels: &Labels) -> bool {
        self.sites.matches(labels)
    }

    /// Whether the spec has an image, by the name that a pod gives it.
    pub(super) fn includes(&self, image: &str) -> bool {
        let Ok(wanted) = Name::parse(image, &self.host) else { return false };
        self.names.iter().any(|name| wanted.is_satisfied_by(name))
    }

    /// The first wave that names these labels.
    pub(super) fn wave_for(&self, labels: &Labels) -> Option<usize> {
        let matches = |wanted: &Labels| wanted.iter().all(|(key, value)| labels.get(key) == Some(value));
        self.waves.iter().position(|wave| wave.labels.as_ref().is_some_and(matches))
    }
}

/// A share takes precedence over a count. A wave with neither has all the sites that its labels select.
fn parse_wave(wave: &Wave) -> Result<ValidWave, String> {
    let share = wave.share.as_ref().and_then(|share| share.strip_suffix('%')?.parse().ok()).map(Size::Percent);
    let size = share.or_else(|| wave.count?.try_into().ok().map(Size::Count)).unwrap_or(Size::Selected);
    let soak = seconds("waves.soak", wave.soak.as_deref().unwrap_or("1m"))?;
    Ok(ValidWave { size, labels: wave.match_labels.clone(), soak })
}

/// Ten hexadecimal digits.
pub(super) fn hash(lines: impl IntoIterator<Item = String>) -> String {
    hex::encode(&Sha256::digest(Vec::from_iter(lines).join("\n"))[..5])
}

fn seconds(field: &str, text: &str) -> Result<u64, String> {
    let parsed: kube::core::Duration = text.parse().map_err(|_| format!("spec.{field}: {text} is not a duration"))?;
    Ok(Duration::from(parsed).as_secs())
}
