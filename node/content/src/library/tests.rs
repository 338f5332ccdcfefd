//! Libraries with their catalogs. Descriptions merge by last-writer-wins, and content moves at once.

use super::*;
use crate::catalog::{Held, Mode, ORPHAN_TIME, disk_bytes};
use crate::description::Usage;
use crate::spec::{Hash, Spec};
use peat_images::{INDEX_TYPE, Reference};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{Rng as _, SeedableRng as _};

const SIZE: u64 = 1000;
const AMD: &str = "linux/amd64";
const ARM: &str = "linux/arm64";

fn view(number: u8, content_type: &str) -> View {
    let content = Spec { size: SIZE, sha256: Hash([number; 32]), root: Hash([number; 32]) };
    View { size: SIZE, sha256: content.sha256, content_type: content_type.to_owned(), content, key: None }
}

/// The numbers of the blobs of an image: its index, a layer that it shares, and one layer for each platform.
const fn blobs(image: u8) -> [u8; 4] {
    [image, 50 + image % 2, 100 + image, 150 + image]
}

fn image(name: &str, number: u8, options: ImageOptions) -> NewImage {
    let [manifest, shared, amd, arm] = blobs(number);
    let layer = |number, platforms: &[&str]| {
        (
            view(number, ""),
            Usage {
                platforms: platforms.iter().map(|it| (*it).to_owned()).collect(),
                is_layer: true,
                is_attestation: false,
            },
        )
    };
    let parts = vec![layer(shared, &[AMD, ARM]), layer(amd, &[AMD]), layer(arm, &[ARM])];
    NewImage { name: name.parse().unwrap(), manifest: view(manifest, INDEX_TYPE), parts, subject: None, options }
}

fn by_digest(number: u8) -> String {
    format!("app@sha256:{}", Hash([number; 32]))
}

/// A signature has one blob, whose number is 200 more than that of its image.
fn signature(number: u8) -> NewImage {
    let (manifest, subject) = (view(200 + number, INDEX_TYPE), Some(Hash([number; 32])));
    NewImage {
        name: by_digest(200 + number).parse().unwrap(),
        manifest,
        parts: Vec::new(),
        subject,
        options: ImageOptions::default(),
    }
}

fn to_all() -> ImageOptions {
    ImageOptions { targets: Some(vec!["*".to_owned()]), ..ImageOptions::default() }
}

struct Node {
    id: u8,
    library: Library,
    catalog: Catalog,
    /// Each description or tombstone, with the time of its write.
    rows: BTreeMap<String, (Duration, Option<Description>)>,
    saved: BTreeMap<String, Vec<Record>>,
}

impl Node {
    /// Node 0 keeps all files, 1 is for amd64, and 2 for arm64.
    fn new(id: u8) -> Self {
        Self::start(id, &[], BTreeMap::new(), BTreeMap::new(), Duration::ZERO)
    }

    fn start(
        id: u8,
        disk: &[Spec],
        rows: BTreeMap<String, (Duration, Option<Description>)>,
        saved: BTreeMap<String, Vec<Record>>,
        now: Duration,
    ) -> Self {
        let mut catalog = Catalog::new(if id == 0 { Mode::All } else { Mode::Wanted }, u64::MAX / 2);
        disk.iter().for_each(|spec| _ = catalog.upsert(*spec, now, |content| content.held = Some(Held::Whole)));
        let holder = Holder {
            node_id: format!("node{id}"),
            endpoint: PeerId([id; 32]),
            hold: Hold::ALL,
            cipher: DocumentCipher::default(),
        };
        let platforms = [&[][..], &[AMD], &[ARM]][usize::from(id)].iter().map(|it| (*it).to_owned()).collect();
        let library = Library::new(
            holder,
            Rules { platforms, protects_tags: false, is_hub: false, is_site: false },
            saved.values().cloned().collect(),
            &mut catalog,
        );
        let mut node = Self { id, library, catalog, rows: BTreeMap::new(), saved };
        rows.into_iter().for_each(|(name, (written, description))| node.merge(name, written, description, now));
        node.library.set_loaded();
        node.settle(now);
        node
    }

    fn restart(&mut self, now: Duration) {
        *self = Self::start(self.id, &self.disk(), self.rows.clone(), self.saved.clone(), now);
    }

    fn disk(&self) -> Vec<Spec> {
        (0..=255).map(|number| view(number, "").content).filter(|spec| self.catalog.is_whole(spec)).collect()
    }

    fn numbers(&self) -> BTreeSet<u8> {
        self.disk().iter().map(|spec| spec.sha256.0[0]).collect()
    }

    fn settle(&mut self, now: Duration) {
        self.library.reconcile(&mut self.catalog, now);
        for name in std::mem::take(&mut self.library.unsaved) {
            self.saved.remove(&name);
            self.saved.extend(self.library.to_save(&name).map(|version| (name, version)));
        }
    }

    fn merge(&mut self, name: String, written: Duration, description: Option<Description>, now: Duration) {
        if self.rows.get(&name).is_none_or(|(other, _)| written > *other) {
            let new = description.clone().map(|it| (it, SystemTime::UNIX_EPOCH + written));
            self.library.describe(&name, new, &mut self.catalog, now);
            self.rows.insert(name, (written, description));
            self.settle(now);
        }
    }

    fn apply(&mut self, plan: Plan, now: Duration) {
        plan.into_iter().flatten().for_each(|write| self.merge(write.name, now, write.description, now));
    }

    fn store(&mut self, spec: Spec, now: Duration) {
        self.catalog.upsert(spec, now, |content| content.held = Some(Held::Whole));
        self.settle(now);
    }

    fn put(&mut self, image: &NewImage, now: Duration) {
        image
            .parts
            .iter()
            .map(|(view, _)| view)
            .chain([&image.manifest])
            .for_each(|view| self.store(view.content, now));
        self.apply(self.library.plan_put(image, SystemTime::UNIX_EPOCH + now).unwrap(), now);
    }

    fn delete(&mut self, name: &str, cascades: bool, now: Duration) {
        let removal = self.library.plan_delete(&name.parse().unwrap(), cascades);
        self.apply(removal.map(|removal| removal.plan).unwrap_or_default(), now);
    }

    fn prune(&mut self, now: Duration) {
        let removal = self.library.plan_prune(&"app".parse().unwrap(), SystemTime::UNIX_EPOCH + now);
        self.apply(removal.plan, now);
    }

    /// Expires descriptions, and collects content.
    fn pass_time(&mut self, now: Duration) {
        for (name, (written, description)) in self.rows.clone() {
            let end = description.and_then(|it| it.ttl_secs).map(|seconds| written + Duration::from_secs(seconds));
            if end.is_some_and(|end| end <= now) {
                self.merge(name, written + Duration::from_nanos(1), None, now);
            }
        }
        self.library.sweep(&mut self.catalog, now);
        self.catalog.sweep(now);
        self.settle(now);
    }

    fn wanted_from(&self, other: &Self) -> Vec<Spec> {
        let is_offered = |spec: &Spec| other.catalog.get(spec.id()).is_some_and(|it| it.is_described());
        let is_wanted = |spec: &Spec| {
            self.catalog.get(spec.id()).is_some_and(|it| !it.is_whole() && it.is_wanted(self.catalog.mode))
        };
        other.disk().into_iter().filter(|spec| is_offered(spec) && is_wanted(spec)).collect()
    }

    fn sync_descriptions(&mut self, other: &Self, now: Duration) {
        other
            .rows
            .clone()
            .into_iter()
            .for_each(|(name, (written, description))| self.merge(name, written, description, now));
    }

    fn sync(&mut self, other: &Self, now: Duration) {
        self.sync_descriptions(other, now);
        while let Some(spec) = self.wanted_from(other).pop() {
            self.store(spec, now);
        }
    }

    /// The image that a client of this node's platform gets for a tag without the network.
    fn pull(&self, tag: &str) -> Option<u8> {
        let tag: Reference = tag.parse().unwrap();
        let number = self.library.served(&tag.file(), &self.catalog)?.sha256.0[0];
        let [manifest, shared, amd, arm] = blobs(number);
        let has = |blob| {
            self.library
                .blob(&(tag.repository.clone(), Hash([blob; 32])), false, &self.catalog)
                .is_some_and(|it| self.catalog.is_whole(&it.content))
        };
        (has(manifest) && has(shared) && (self.id == 2 || has(amd)) && (self.id == 1 || has(arm))).then_some(number)
    }

    fn newest(&self, tag: &str) -> Option<u8> {
        Some(self.library.newest(&tag.parse::<Reference>().unwrap().file())?.sha256.0[0])
    }
}

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn sync_all(nodes: &mut [Node; 3], now: Duration) {
    for (to, from) in [(0, 1), (0, 2), (0, 1), (1, 0), (2, 0)] {
        let [to, from] = nodes.get_disjoint_mut([to, from]).unwrap();
        to.sync(from, now);
    }
}

#[test]
fn tag_that_was_whole_never_breaks_and_nothing_unreferenced_stays() {
    const TAGS: [&str; 3] = ["app:a", "app:b", "app:c"];
    let mut superseded = 0;
    for seed in 0..60 {
        let (mut random, mut now) = (StdRng::seed_from_u64(seed), Duration::ZERO);
        let (mut nodes, mut were_whole) = ([0, 1, 2].map(Node::new), BTreeSet::new());
        for step in 0..250 {
            now += at(if random.random_bool(0.03) { 5000 } else { 1 });
            let (one, tag, number) =
                (random.random_range(0..3), *TAGS.choose(&mut random).unwrap(), random.random_range(0..6));
            let [node, other] = nodes.get_disjoint_mut([one, (one + random.random_range(1..3)) % 3]).unwrap();
            let ttl_secs = random.random_bool(0.3).then_some(4000);
            let options = ImageOptions {
                ttl_secs,
                is_pinned: true,
                ..if random.random() { to_all() } else { ImageOptions::default() }
            };
            match random.random_range(0..40) {
                0..4 => node.put(&image(tag, number, options), now),
                4 => node.put(&image(&by_digest(number), number, options), now),
                5 => node.put(&signature(number), now),
                // A tag without an upload, of an image that is here.
                6 | 7 if blobs(number).iter().all(|blob| node.numbers().contains(blob)) => {
                    node.put(&image(tag, number, options), now)
                }
                8 => node.delete(tag, random.random(), now),
                9 => node.delete(&by_digest(number), random.random(), now),
                10 | 11 => node.prune(now),
                12 => node.restart(now),
                // Links break at any point, and keep no order between descriptions.
                13..22 => {
                    for (name, (written, description)) in
                        other.rows.clone().into_iter().filter(|_| random.random_bool(0.6))
                    {
                        if description.is_none() {
                            were_whole
                                .retain(|(id, tag): &(u8, &str)| *id != node.id || name != format!("images/{tag}"));
                        }
                        node.merge(name, written, description, now);
                    }
                }
                _ => node
                    .wanted_from(other)
                    .into_iter()
                    .choose_multiple(&mut random, 2)
                    .into_iter()
                    .for_each(|it| node.store(it, now)),
            }
            node.pass_time(now);
            for tag in TAGS {
                match (node.newest(tag), node.pull(tag)) {
                    (None, _) => _ = were_whole.remove(&(node.id, tag)),
                    (Some(newest), Some(served)) => {
                        superseded += u32::from(newest != served);
                        were_whole.insert((node.id, tag));
                    }
                    (Some(_), None) => {
                        assert!(!were_whole.contains(&(node.id, tag)), "seed {seed}, step {step}: {tag} broke")
                    }
                }
            }
        }
        for _ in 0..3 {
            now += at(5000);
            sync_all(&mut nodes, now);
            nodes.iter_mut().for_each(|node| node.pass_time(now));
            nodes[0].prune(now);
            sync_all(&mut nodes, now);
        }
        let pinned = (0..6).filter(|number| {
            nodes[0].rows.get(&format!("images/app@{}", Hash([*number; 32]))).is_some_and(|row| row.1.is_some())
        });
        let live: BTreeSet<_> = TAGS.iter().filter_map(|tag| nodes[0].newest(tag)).chain(pinned).collect();
        let needed: BTreeSet<_> = live.iter().flat_map(|number| blobs(*number)).collect();
        assert!(nodes[0].numbers().is_superset(&needed), "seed {seed}: a blob is lost");
        for node in &mut nodes {
            node.pass_time(now + ORPHAN_TIME);
            let is_needed =
                |blob: &u8| needed.contains(blob) || blob.checked_sub(200).is_some_and(|it| live.contains(&it));
            assert!(
                node.numbers().iter().all(is_needed),
                "seed {seed}: node {} has {:?} for {live:?}",
                node.id,
                node.numbers()
            );
            for tag in TAGS.into_iter().filter(|tag| were_whole.contains(&(node.id, *tag))) {
                assert!(
                    node.pull(tag).is_none_or(|served| Some(served) == node.newest(tag)),
                    "seed {seed}: {tag} has not switched"
                );
            }
        }
    }
    assert!(superseded > 200, "tags were superseded in only {superseded} checks");
}

#[test]
fn tag_survives_the_concurrent_delete_of_its_image_and_brings_its_platform_and_signature() {
    let [mut hub, mut office, mut ship] = [0, 1, 2].map(Node::new);
    hub.put(&image("app:1", 1, ImageOptions::default()), at(1));
    office.sync(&hub, at(2));
    assert_eq!(office.numbers(), BTreeSet::new());
    office.put(&image("app:stable", 1, to_all()), at(3));
    hub.delete("app:1", true, at(4));
    office.put(&signature(1), at(5));
    hub.pass_time(at(9000));
    office.sync(&hub, at(9001));
    office.pass_time(at(20_000));
    ship.sync(&office, at(20_001));
    assert_eq!((ship.pull("app:stable"), ship.numbers()), (Some(1), [1, 51, 151, 201].into()));
}

#[test]
fn signature_survives_the_concurrent_prune_of_its_image_and_goes_with_its_last_tag() {
    for (tagged, pruned) in [(3, 4), (4, 3)] {
        let [mut hub, mut office, mut ship] = [0, 1, 2].map(Node::new);
        [image("app:1", 1, to_all()), signature(1)].iter().for_each(|image| hub.put(image, at(1)));
        office.sync(&hub, at(2));
        office.put(&image("app:stable", 1, to_all()), at(tagged));
        hub.delete("app:1", false, at(pruned));
        hub.prune(at(pruned));
        hub.restart(at(10));
        hub.pass_time(at(9000));
        assert_eq!(hub.numbers(), BTreeSet::new());
        office.sync(&hub, at(9001));
        office.restart(at(9002));
        office.pass_time(at(20_000));
        hub.sync(&office, at(20_001));
        ship.sync(&hub, at(20_002));
        assert_eq!((ship.pull("app:stable"), ship.numbers()), (Some(1), [1, 51, 151, 201].into()));
        assert_eq!(ship.library.referrers(("app".parse().unwrap(), Hash([1; 32]))).len(), 1);
        hub.delete("app:stable", true, at(20_003));
        hub.pass_time(at(30_000));
        hub.prune(at(400 * 86_400));
        assert!(hub.numbers().is_empty() && hub.rows.values().all(|(_, description)| description.is_none()));
    }
}

#[test]
fn signature_that_was_withdrawn_or_deleted_with_its_image_does_not_return() {
    let signatures = |node: &Node| node.library.referrers(("app".parse().unwrap(), Hash([1; 32]))).len();
    for (tagged, withdrawn) in [(3, 4), (4, 3)] {
        let [mut hub, mut office, _] = [0, 1, 2].map(Node::new);
        [image("app:1", 1, to_all()), signature(1)].iter().for_each(|image| hub.put(image, at(1)));
        office.sync(&hub, at(2));
        for second in [3, 4] {
            if second == tagged {
                office.put(&image("app:stable", 1, to_all()), at(tagged));
            } else {
                office.delete(&by_digest(201), true, at(withdrawn));
            }
        }
        hub.delete("app:1", true, at(5));
        office.sync(&hub, at(6));
        hub.sync(&office, at(7));
        assert_eq!((hub.pull("app:stable"), signatures(&hub), signatures(&office)), (Some(1), 0, 0));
        hub.put(&signature(1), at(8));
        assert_eq!(signatures(&hub), 1);
        hub.delete("app:stable", true, at(9));
        hub.put(&image("app:1", 1, to_all()), at(10));
        assert_eq!(signatures(&hub), 0);
    }
}

#[test]
fn node_that_keeps_all_files_fetches_only_its_platforms() {
    let (mut hub, mut store) = (Node::new(0), Node::new(2));
    store.catalog.mode = Mode::All;
    [image("app:1", 1, ImageOptions::default()), signature(1)].iter().for_each(|image| hub.put(image, at(1)));
    let mut members = hub.rows.clone();
    members.retain(|_, (_, description)| description.as_ref().is_some_and(|it| it.is_member));
    members.into_iter().for_each(|(name, (written, description))| store.merge(name, written, description, at(2)));
    assert_eq!(store.wanted_from(&hub), []);
    store.sync(&hub, at(3));
    assert_eq!((store.pull("app:1"), store.numbers()), (Some(1), [1, 51, 151, 201].into()));
}

#[test]
fn earlier_image_outlasts_a_lack_of_space_but_an_earlier_file_gives_way() {
    let [mut hub, mut ship, _] = [0, 1, 2].map(Node::new);
    let file = |number| Some(Description::of(view(number, "").content));
    hub.put(&image("app:1", 1, to_all()), at(1));
    ship.sync(&hub, at(2));
    ship.merge("chart".to_owned(), at(3), file(90), at(3));
    ship.store(view(90, "").content, at(3));
    ship.merge("chart".to_owned(), at(4), file(91), at(4));
    hub.put(&image("app:1", 2, to_all()), at(5));
    hub.prune(at(6));
    ship.sync_descriptions(&hub, at(7));
    ship.restart(at(8));
    ship.pass_time(at(90_000));
    assert_eq!(ship.library.superseded("chart", &ship.catalog), Some(&view(90, "")));
    ship.catalog.capacity = disk_bytes(SIZE);
    ship.pass_time(at(90_001));
    assert_eq!((ship.pull("app:1"), ship.library.superseded("chart", &ship.catalog)), (Some(1), None));
}

#[test]
fn image_of_an_earlier_release_is_served_until_its_successor_is_whole_and_is_never_pruned() {
    let [mut hub, mut ship, _] = [0, 1, 2].map(Node::new);
    let plan = hub.library.plan_put(&image("app:1", 1, to_all()), SystemTime::UNIX_EPOCH).unwrap();
    for Write { name, description, .. } in plan.into_iter().flatten() {
        let mut description = description.unwrap();
        (description.image, description.is_member) = (None, false);
        hub.store(description.content, at(1));
        hub.merge(name, at(1), Some(description), at(1));
    }
    ship.sync(&hub, at(2));
    hub.put(&image("app:1", 2, to_all()), at(3));
    ship.sync_descriptions(&hub, at(4));
    ship.restart(at(5));
    assert_eq!(ship.pull("app:1"), Some(1));
    hub.prune(at(6));
    ship.sync(&hub, at(7));
    let names: Vec<_> =
        ship.library.list(&"app".parse().unwrap(), &ship.catalog).iter().map(|it| it.name.to_string()).collect();
    assert_eq!((ship.pull("app:1"), names), (Some(2), vec!["app:1".to_owned(), by_digest(1)]));
}

#[test]
fn short_life_of_one_name_does_not_shorten_the_files_that_earlier_releases_read() {
    let mut hub = Node::new(0);
    hub.put(&image("app:1.0", 1, to_all()), at(1));
    hub.put(&image("app:preview", 1, ImageOptions { ttl_secs: Some(3), ..ImageOptions::default() }), at(2));
    hub.pass_time(at(10));
    let live: Vec<_> = hub.rows.values().filter_map(|(_, description)| description.as_ref()).collect();
    assert!(live.len() == 5 && live.iter().all(|description| description.targets == ["*"]), "{live:?}");
}

#[test]
fn served_version_keeps_its_signature_in_any_order_of_deletes_but_not_one_that_was_withdrawn() {
    let has_signature = |ship: &Node| {
        let referrers = ship.library.referrers(("app".parse().unwrap(), Hash([1; 32])));
        referrers.iter().any(|view| ship.catalog.is_whole(&view.content))
    };
    for (is_reversed, is_withdrawn) in [(false, false), (true, false), (false, true)] {
        let [mut hub, mut ship, _] = [0, 1, 2].map(Node::new);
        [image("app:1", 1, to_all()), signature(1)].iter().for_each(|image| hub.put(image, at(1)));
        ship.sync(&hub, at(2));
        if is_withdrawn {
            hub.delete(&by_digest(201), true, at(3));
            ship.sync(&hub, at(4));
            assert!(!has_signature(&ship));
            ship.pass_time(at(900));
        }
        hub.put(&image("app:1", 2, to_all()), at(1000));
        hub.prune(at(1001));
        let mut rows: Vec<_> = hub.rows.clone().into_iter().collect();
        if is_reversed {
            rows.reverse();
        }
        rows.into_iter().for_each(|(name, (written, description))| ship.merge(name, written, description, at(1002)));
        ship.restart(at(1003));
        ship.pass_time(at(90_000));
        assert_eq!((ship.pull("app:1"), has_signature(&ship)), (Some(1), !is_withdrawn));
        ship.sync(&hub, at(90_001));
        ship.pass_time(at(99_000));
        assert_eq!(ship.numbers(), [2, 50, 102].into());
    }
}

#[test]
fn version_without_the_platform_of_a_node_does_not_replace_one_that_has_it() {
    let mut nodes = [0, 1, 2].map(Node::new);
    nodes[0].put(&image("app:1", 1, to_all()), at(1));
    sync_all(&mut nodes, at(2));
    let mut only_arm = image("app:1", 2, to_all());
    only_arm.parts.retain(|(_, usage)| usage.platforms != [AMD]);
    only_arm.parts.iter_mut().for_each(|(_, usage)| usage.platforms = vec![ARM.to_owned()]);
    nodes[0].put(&only_arm, at(3));
    sync_all(&mut nodes, at(4));
    let [_, amd, arm] = &nodes;
    assert_eq!((amd.pull("app:1"), arm.pull("app:1"), amd.numbers()), (Some(1), Some(2), [1, 51, 101].into()));
    assert_eq!(amd.library.list(&"app".parse().unwrap(), &amd.catalog)[0].lacks.as_deref(), Some(AMD));
}

#[test]
fn layer_that_arrives_before_its_tag_gets_a_base_unless_it_is_compressed() {
    for (media_type, has_base) in [("layer.v1.tar", true), ("layer.v1.tar+gzip", false)] {
        let (mut hub, mut keeper) = (Node::new(0), Node::new(0));
        let content = |number| Spec { size: 100_000, ..view(number, "").content };
        let image = |name, number| {
            let layer = View { size: 100_000, content: content(100 + number), ..view(100 + number, media_type) };
            NewImage { parts: vec![(layer, Usage::default())], ..image(name, number, ImageOptions::default()) }
        };
        [&mut hub, &mut keeper].into_iter().for_each(|node| node.put(&image("app:1", 1), at(1)));
        hub.put(&image("app:2", 2), at(2));
        hub.rows.retain(|_, (_, description)| description.as_ref().is_some_and(|it| it.is_member));
        keeper.sync_descriptions(&hub, at(3));
        assert_eq!(keeper.catalog.get(content(102).id()).unwrap().base, has_base.then(|| content(101).id()));
    }
}

#[test]
fn repeated_put_asserts_only_its_tag_and_not_a_protected_tag_of_another_node() {
    let tagged = image("app:1", 1, ImageOptions::default());
    let asserted = |node: &Node| {
        let writes = node.library.plan_put(&tagged, SystemTime::UNIX_EPOCH).unwrap().into_iter().flatten();
        writes.filter(|write| write.asserts).map(|write| write.name).collect::<Vec<_>>()
    };
    let mut hub = Node::new(0);
    hub.put(&tagged, Duration::ZERO);
    let mut site = Node::start(1, &[], hub.rows.clone(), BTreeMap::new(), Duration::ZERO);
    assert_eq!(asserted(&site), ["images/app:1"]);
    hub.library.rules.protects_tags = true;
    site.library.rules.protects_tags = true;
    assert_eq!(asserted(&hub), ["images/app:1"]);
    assert!(asserted(&site).is_empty());
}
