//! `kubectl peat sites`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use peat_cli::output::size;
use peat_crds::mesh::federation::{HubStatus, JoinStatus, NotAtHub};
use peat_crds::{PeatMesh, PeatPeer};
use peat_operator_core::federation::condition::{HUB_CONNECTED, HUB_STORES_WRITES, JOINED};
use peat_operator_core::federation::health;
use peat_operator_core::federation::site::{clock_warning, last_seen, live_connection};
use serde::Serialize;

use crate::cli::{Format, SiteOrder, SitesArgs};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::{generations, suspended_names};
use crate::findings::needs_attention;
use crate::objects::mesh_key;
use crate::output::{self, ago, plural};
use crate::states;

/// The states of a site. Those from `Invited` on are reasons of its condition `Ready`.
const STATES: [&str; 24] = [
    "Connected",
    "Unconfirmed",
    "Away",
    "NeverConnected",
    "Cloned",
    "OverBudget",
    "DiskFull",
    "LacksMemory",
    "ClockWrong",
    "Damaged",
    "WritesBlocked",
    "Unknown",
    "Invited",
    "InvitationEnded",
    "InvitationExpired",
    "CertificateExpired",
    "Revoked",
    "RevokedSinceBackup",
    "Superseded",
    "SiteConflict",
    "InvalidSite",
    "NamespaceNotAdmitted",
    "NoMesh",
    "NoHub",
];

/// A mesh with its sites or its hub.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Mesh {
    mesh: String,
    /// By which a hub can invite it.
    key: Option<String>,
    gateways: Vec<String>,
    /// Those that the flags select.
    sites: Vec<PeatPeer>,
    /// Their number in each state.
    totals: BTreeMap<String, usize>,
    /// The first 100 that are suspended.
    suspended: Vec<String>,
    #[serde(skip)]
    status: HubStatus,
    #[serde(skip)]
    is_filtered: bool,
    /// How many sites it has, also those that the flags leave out.
    #[serde(skip)]
    all_sites: usize,
    join: Option<JoinStatus>,
    not_at_hub: Option<NotAtHub>,
    /// Type, reason and message of the conditions of a site.
    hub: Vec<[String; 3]>,
}

pub(super) async fn run(cluster: &Cluster, format: Format, args: SitesArgs) -> Result<(), Error> {
    if let Some(unknown) = args.state.iter().find(|state| !STATES.iter().any(|it| it.eq_ignore_ascii_case(state))) {
        return Err(Error::Usage(format!("--state: {unknown:?} is none of {}", STATES.join(", "))));
    }
    let object = cluster.mesh(args.mesh.as_deref()).await?;
    let now = Time(Timestamp::now());
    let mut sites = sites_of(cluster, &object, args.selector.clone()).await?;
    let mut all_sites = sites.len();
    if args.selector.is_some() && sites.iter().any(|peer| states::is_unconfirmed(peer, all_sites, &now)) {
        // The operator may only be slow because of the sites that the selector leaves out.
        all_sites = sites_of(cluster, &object, None).await?.len();
    }
    sites.retain(|peer| is_selected(peer, &args, all_sites, &now));
    sort(&mut sites, args.sort_by, all_sites, &now);
    let mut totals = BTreeMap::new();
    for site in &sites {
        *totals.entry(states::site(site, all_sites, &now)).or_default() += 1;
    }
    let status = object.status.clone().unwrap_or_default();
    let of_hub = status.hub.unwrap_or_default();
    let hub = [JOINED, HUB_CONNECTED, HUB_STORES_WRITES].into_iter().filter_map(|kind| object.condition(kind).cloned());
    let mesh = Mesh {
        mesh: mesh_key(&object).to_string(),
        key: generations(&object).into_iter().next().map(|oldest| oldest.public_key),
        // The status keeps the last addresses, which the sites still dial.
        gateways: if object.spec.expose.is_some() { of_hub.addresses.clone() } else { Vec::new() },
        sites,
        totals,
        suspended: of_hub.suspended.clone(),
        status: of_hub,
        is_filtered: args.needs_attention || !args.state.is_empty() || args.selector.is_some(),
        all_sites,
        join: status.join,
        not_at_hub: status.not_at_hub,
        hub: hub.map(|found| [found.type_, found.reason, found.message]).collect(),
    };
    output::print(format, &mesh, || mesh.text(now.0))
}

async fn sites_of(cluster: &Cluster, mesh: &PeatMesh, selector: Option<String>) -> Result<Vec<PeatPeer>, Error> {
    let mut peers = cluster.labelled_peers_of(mesh, selector).await?;
    peers.retain(|peer| peer.spec.site.is_some());
    Ok(peers)
}

fn is_selected(peer: &PeatPeer, args: &SitesArgs, all_sites: usize, now: &Time) -> bool {
    let state = states::site(peer, all_sites, now);
    let has_state = args.state.is_empty() || args.state.iter().any(|wanted| wanted.eq_ignore_ascii_case(&state));
    has_state && (!args.needs_attention || needs_attention(peer, now.0))
}

/// Equal ones stay in the order of their names.
fn sort(sites: &mut [PeatPeer], order: SiteOrder, all_sites: usize, now: &Time) {
    sites.sort_by_cached_key(PeatPeer::name_any);
    match order {
        SiteOrder::Name => {}
        SiteOrder::State => {
            sites.sort_by_cached_key(|peer| (!needs_attention(peer, now.0), states::site(peer, all_sites, now)))
        }
        SiteOrder::LastSeen => sites.sort_by_key(|peer| last_seen(peer, now)),
        SiteOrder::Unsent => sites.sort_by_key(|peer| Reverse(states::reported_unsent(peer))),
        SiteOrder::Stored => sites.sort_by_key(|peer| Reverse(stored(peer))),
        SiteOrder::Version => sites.sort_by_cached_key(|peer| {
            let version = health::reported(peer).map_or("", |health| &health.version);
            Vec::from_iter(version.split(['.', '-']).map(|number| number.parse::<u64>().ok()))
        }),
    }
}

/// The bytes that a site stores at the hub, and its budget.
fn stored(peer: &PeatPeer) -> Option<(u64, u64)> {
    let connection = peer.status.as_ref()?.connection.as_ref()?;
    Some((connection.stored_bytes?.unsigned_abs(), connection.budget_bytes?.unsigned_abs()))
}

impl Mesh {
    fn text(&self, now: Timestamp) -> String {
        let mut text = format!("{}\n  key       {}\n", self.mesh, self.key.as_deref().unwrap_or("none yet"));
        if !self.gateways.is_empty() {
            text += &format!("  gateways  {}\n", self.gateways.join(", "));
        } else if !self.sites.is_empty() {
            text += "  gateways  none: see spec.expose and the condition Exposed of the PeatMesh\n";
        }
        if let Some(JoinStatus { hub, site, certificate_not_after, may_order }) = &self.join {
            let orders = if *may_order { "may" } else { "may not" };
            text += &format!("  site      {site}, certified until {certificate_not_after}; it {orders} write orders\n");
            text += &format!("  hub key   {hub}\n");
        }
        for [_, reason, message] in self.hub.iter().filter(|[_, reason, _]| reason != "Certified") {
            text += &format!("  hub       {reason}: {message}\n");
        }
        for site in &self.sites {
            if let Some(problem) = clock_warning(site) {
                text += &format!("  clock     {}: {problem}\n", site.name_any());
            }
        }
        if let Some(names) = suspended_names(&self.status) {
            text += &format!("  suspended {names}: see kubectl peat resume\n");
        }
        let head = [
            "SITE",
            "TYPE",
            "STATE",
            "LAST SEEN",
            "LAST SYNC",
            "ROUND TRIP",
            "WAITING",
            "ORDERS",
            "CERTIFICATE ENDS",
            "UNSENT",
            "VERSION",
            "STORED",
        ];
        match &self.sites.iter().map(|site| row(site, self.all_sites, now)).collect::<Vec<_>>()[..] {
            [] if self.is_filtered => text + "  no site matches",
            [] if self.hub.is_empty() => text + "  no sites: kubectl peat invite admits one",
            [] => text,
            rows => format!("{text}\n{}\n\n{}", output::table(head, rows).trim_end(), self.summary(now)),
        }
    }

    fn summary(&self, now: Timestamp) -> String {
        let totals: Vec<String> = self.totals.iter().map(|(state, count)| format!("{count} {state}")).collect();
        let mut text = format!("{}: {}", plural(self.sites.len(), "site"), totals.join(", "));
        let faulty = self.sites.iter().filter(|peer| needs_attention(peer, now)).count();
        if faulty > 0 {
            text += &format!(". kubectl peat check has a finding for {faulty}");
        }
        text
    }
}

fn row(peer: &PeatPeer, all_sites: usize, now: Timestamp) -> [String; 12] {
    let spec = peer.spec.site.clone().unwrap_or_default();
    let status = peer.status.clone().unwrap_or_default();
    let live = if states::is_unconfirmed(peer, all_sites, &Time(now)) { None } else { live_connection(peer) };
    let last = status.connection.as_ref();
    let text = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
    [
        peer.name_any(),
        if spec.member { "Member".to_owned() } else { format!("{:?}", spec.kind) },
        states::site(peer, all_sites, &Time(now)),
        text(last.map(|last| if live.is_some() { "now".to_owned() } else { ago(&last.last_seen, now) })),
        text(last.and_then(|last| last.last_sync.as_ref()).map(|time| ago(time, now))),
        text(live.map(|live| format!("{} ms", live.round_trip_milliseconds))),
        text(live.map(|_| states::waiting(peer).map_or_else(|| "unknown".to_owned(), |count| count.to_string()))),
        text((!spec.member).then(|| if spec.may_order { "yes" } else { "no" }.to_owned())),
        text(status.site.map(|site| site.certificate_not_after.0.strftime("%F").to_string())),
        text(states::unsent(peer).map(|count| count.to_string())),
        text(status.health.map(|health| health.version)),
        text(stored(peer).map(|(stored, budget)| format!("{} of {}", size(stored), size(budget)))),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const NOW: &str = "2026-01-01T01:00:00Z";

    fn site(status: Value) -> PeatPeer {
        let peer = json!({
            "metadata": {"name": "aurora", "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"type": "Site", "meshRef": {"namespace": "harbour", "name": "coast"}, "site": {}},
            "status": status,
        });
        serde_json::from_value(peer).unwrap()
    }

    #[test]
    fn connection_that_the_operator_has_not_confirmed_is_not_shown_as_present() {
        let condition =
            |kind| json!({"type": kind, "status": "True", "reason": "Any", "message": "", "lastTransitionTime": NOW});
        for (last_seen, all_sites, state) in [
            ("2026-01-01T00:34:59Z", 1, "Connected"),
            ("2026-01-01T00:34:58Z", 1, "Unconfirmed"),
            ("2026-01-01T00:34:58Z", 5000, "Connected"),
        ] {
            let peer = site(json!({
                "conditions": [condition("Ready"), condition("Connected")],
                "connection": {"gateway": "store", "lastSeen": last_seen, "roundTripMilliseconds": 1, "backlog": 0},
            }));
            let [_, _, shown, seen, ..] = row(&peer, all_sites, NOW.parse().unwrap());
            assert_eq!((shown.as_str(), seen == "now"), (state, state == "Connected"), "{last_seen} {all_sites}");
        }
    }

    #[test]
    fn site_that_the_operator_has_not_looked_at_needs_attention() {
        assert!(needs_attention(&site(Value::Null), NOW.parse().unwrap()));
    }
}
