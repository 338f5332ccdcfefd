//! The boxes in the picture of a mesh. Many pods or sites become one box for each state.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::pod::Pod;
use super::site::Site;
use super::text::{Text, number};
use super::tone::{Badge, Tone};

/// The most pods, or sites, that each get a box of their own.
pub(super) const MAX_SINGLE: usize = 8;

/// The three columns of the picture.
#[derive(Debug, Serialize)]
pub(super) struct Picture {
    pods: Vec<Node>,
    stores: Vec<Node>,
    sites: Vec<Node>,
}

/// A box for one member, or for all in the same state. Its link has the tone of that state.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Node {
    label: Text,
    state: Badge,
    needs_attention: bool,
    /// When an absent site was last seen. Of a group, the latest such time.
    seen_at: Option<i64>,
    /// The stores that its links lead to. Without one, the link leads to the mesh as a whole.
    gateways: BTreeSet<Text>,
    /// The text for the filter that finds its rows.
    filter: String,
}

impl Picture {
    pub(super) fn new(pods: &[Pod], sites: &[Site]) -> Self {
        let mut stores = Vec::from_iter(pods.iter().filter(|pod| pod.is_store).map(Node::of_pod));
        let others = Vec::from_iter(pods.iter().filter(|pod| !pod.is_store).map(Node::of_pod));
        let mut sites = Vec::from_iter(sites.iter().map(Node::of_site));
        // In these orders no lines cross, and a box keeps its place when its state changes.
        stores.sort_by(|a, b| a.label.cmp(&b.label));
        sites.sort_by(|a, b| a.gateways.cmp(&b.gateways).then_with(|| a.label.cmp(&b.label)));
        Self { pods: grouped(others, "pod"), stores, sites: grouped(sites, "site") }
    }
}

impl Node {
    fn of_pod(pod: &Pod) -> Self {
        Self {
            label: pod.name.clone(),
            state: pod.state.clone(),
            needs_attention: pod.problem.is_some(),
            seen_at: None,
            gateways: BTreeSet::new(),
            filter: format!("name:{}", pod.name.as_str()),
        }
    }

    fn of_site(site: &Site) -> Self {
        Self {
            label: site.name.clone(),
            state: site.state.clone(),
            needs_attention: site.problem.is_some(),
            seen_at: if site.state.tone == Tone::Absent { site.seen_at } else { None },
            gateways: site.gateway.iter().cloned().collect(),
            filter: format!("name:{}", site.name.as_str()),
        }
    }
}

/// The groups come worst first.
fn grouped(nodes: Vec<Node>, noun: &str) -> Vec<Node> {
    if nodes.len() <= MAX_SINGLE {
        return nodes;
    }
    let mut groups = BTreeMap::<_, Vec<Node>>::new();
    for node in nodes {
        groups.entry((!node.needs_attention, node.state.clone())).or_default().push(node);
    }
    groups.into_values().filter_map(|members| merged(members, noun)).collect()
}

/// A group of one keeps its name.
fn merged(mut members: Vec<Node>, noun: &str) -> Option<Node> {
    let count = members.len();
    let mut group = members.pop()?;
    if count > 1 {
        let attention = if group.needs_attention { "attention" } else { "!attention" };
        group.label = Text::new(&format!("{} {noun}s", number(count)));
        group.filter = format!("{} {attention}", group.state.text.as_str());
    }
    for member in members {
        group.seen_at = group.seen_at.max(member.seen_at);
        group.gateways.extend(member.gateways);
    }
    Some(group)
}
