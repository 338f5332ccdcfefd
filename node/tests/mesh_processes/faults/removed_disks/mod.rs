//! A seeded mix of writes and faults, in which a node loses its disk whenever its `drain` succeeds.
//!
//! No step may lose data. So a node goes back to an old backup only after a drain, and otherwise restores one that it
//! has just made. The seed selects the steps, but timing decides which drains and deletes succeed.

mod member;
mod model;

use super::pair::{policy, set_policy};
use member::{Member, OPEN};
use model::{COLLECTIONS, Model};
use peat_cluster::{earlier::FIRST_WITH_SITES, or_skip};
use peat_test_kit::node::{TIMEOUT, wait_for};
use peat_test_kit::run;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::path::Path;

/// `--files` of each node.
const FILES: [&str; 4] = ["all", "all", "wanted", "all"];

/// The last node runs an earlier release. Its `drain` can succeed without a copy, so it keeps its disk.
const EARLIER: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Put,
    Delete,
    PutFile,
    Kill,
    Start,
    Backup,
    Restore,
    Policy,
    Drain,
}

/// The steps of a round, which the seed shuffles.
const ROUND: [(Step, usize); 9] = [
    (Step::Put, 10),
    (Step::Delete, 4),
    (Step::PutFile, 1),
    (Step::Kill, 3),
    (Step::Start, 3),
    (Step::Backup, 1),
    (Step::Restore, 1),
    (Step::Policy, 2),
    (Step::Drain, 4),
];

const ROUNDS: usize = 30;

const MIN_REMOVED_DISKS: usize = 10;

/// What a run has done.
#[derive(Debug, Default)]
struct Counts {
    /// Only steps that had an effect.
    steps: BTreeMap<Step, usize>,
    removed_disks: usize,
    old_backups: usize,
    failed_drains: usize,
    collected_tombstones: u64,
}

struct Mesh {
    members: [Member; FILES.len()],
    model: Model,
    counts: Counts,
}

impl Mesh {
    /// Starts all nodes, with tombstones that are garbage-collected after a second.
    async fn new(earlier: &Path) -> Self {
        let mut mesh = Self { members: FILES.map(Member::new), model: Model::default(), counts: Counts::default() };
        mesh.members[EARLIER].node.with_program(earlier);
        mesh.open_and_start_all().await;
        for collection in COLLECTIONS {
            set_policy(&mesh.members[0].node.client(), collection, 1).await.unwrap();
            for member in &mesh.members {
                wait_for("the collection policy", || policy(&member.node, collection)).await;
            }
        }
        mesh
    }

    async fn open_and_start_all(&mut self) {
        for n in 0..FILES.len() {
            self.members[n].set_access_policy(OPEN);
            if !self.members[n].is_running() {
                self.start(n).await;
            }
        }
    }

    async fn start(&mut self, n: usize) {
        let mut peers: Vec<String> = self.members.iter().map(|member| member.node.address()).collect();
        peers.remove(n);
        self.members[n].start(&peers).await;
    }

    async fn kill(&mut self, n: usize) {
        self.counts.collected_tombstones += self.members[n].kill().await;
    }

    /// A node that can take this step. One node always runs.
    fn choose(&self, step: Step, rng: &mut StdRng) -> Option<usize> {
        let (running, stopped): (Vec<_>, Vec<_>) = (0..FILES.len()).partition(|n| self.members[*n].is_running());
        match step {
            Step::Start => stopped.choose(rng).copied(),
            Step::Kill if running.len() == 1 => None,
            _ => running.choose(rng).copied(),
        }
    }

    /// Takes step number `index` on node `n`. Returns its description, or none if it had no effect.
    async fn take(&mut self, step: Step, index: usize, n: usize, rng: &mut StdRng) -> Option<String> {
        let member = &self.members[n];
        match step {
            Step::Put => {
                // An overwrite hides the loss of the write before it, so only a few ids are used again.
                let id = if rng.random_ratio(1, 3) { rng.random_range(0..10) } else { index }.to_string();
                let (collection, json) = (*COLLECTIONS.choose(rng).unwrap(), format!(r#"{{"step":{index}}}"#));
                run(&mut member.command(&["doc", "put", collection, &id, &json]));
                self.model.documents.insert((collection, id.clone()), json);
                return Some(format!("{collection}/{id}"));
            }
            Step::Delete => {
                let key @ (collection, id) = &self.model.documents.keys().choose(rng)?.clone();
                member.delete(collection, id).await.then(|| self.model.documents.remove(key))?;
                return Some(format!("{collection}/{id}"));
            }
            Step::PutFile => {
                let name = format!("file-{index}");
                let content = name.repeat(rng.random_range(1..100_000));
                member.put_file(&name, &content);
                self.model.files.insert(name, content);
            }
            Step::Kill => self.kill(n).await,
            Step::Start => self.start(n).await,
            Step::Backup => member.back_up(),
            Step::Restore => {
                member.back_up();
                self.kill(n).await;
                self.members[n].restore_with_files();
                self.start(n).await;
            }
            Step::Policy => {
                let rule = self.draw_rule(rng);
                member.set_access_policy(&format!("{OPEN}\n{rule}"));
                return Some(rule);
            }
            Step::Drain => return Some(self.drain(n, rng).await),
        }
        Some(String::new())
    }

    /// A line of an access policy that grants a permission to one peer or to nobody. Half of the calls return no rule.
    fn draw_rule(&self, rng: &mut StdRng) -> String {
        let collection = [COLLECTIONS[0], COLLECTIONS[1], "peat.files"].choose(rng).unwrap();
        let permission = ["read", "write", "both"].choose(rng).unwrap();
        let peer = if rng.random() { "nobody" } else { &self.members.choose(rng).unwrap().node.id };
        if rng.random() { format!("{collection} {permission} {peer}") } else { String::new() }
    }

    /// Drains a node, and replaces its disk if that succeeds. Returns the outcome.
    async fn drain(&mut self, n: usize, rng: &mut StdRng) -> String {
        let output = self.members[n].command(&["drain", "--timeout", "2"]).output().unwrap();
        if !output.status.success() {
            assert_eq!(output.status.code(), Some(1), "drain of node {n}: {output:?}");
            self.counts.failed_drains += 1;
            return String::from_utf8_lossy(&output.stderr).trim().to_owned();
        }
        if n == EARLIER {
            return "not trusted".to_owned();
        }
        self.kill(n).await;
        let member = &mut self.members[n];
        member.remove_disk();
        self.counts.removed_disks += 1;
        let replacement = match rng.random_range(0..4) {
            0 => {
                *member = Member::new(member.files);
                "a new node"
            }
            1 | 2 if member.has_backup() => {
                member.restore();
                self.counts.old_backups += 1;
                "its last backup"
            }
            _ => "an empty disk",
        };
        self.start(n).await;
        format!("disk removed, replaced by {replacement}")
    }

    /// Lifts all access policies, and waits until every node has the data of the model.
    async fn check(&mut self) -> anyhow::Result<()> {
        self.open_and_start_all().await;
        let is_equal = async || {
            let mut lines = String::new();
            for (n, member) in self.members.iter().enumerate() {
                lines.extend(self.model.differences(member).await.iter().map(|line| format!("\nnode {n}: {line}")));
            }
            if lines.is_empty() { Ok(()) } else { Err(lines) }
        };
        peat_cluster::wait_for(TIMEOUT, "all nodes to equal the model", is_equal).await?;
        self.members.iter().for_each(|member| self.model.check_files(member));
        // A drain that fails loses nothing, so check that it succeeds in a healthy mesh.
        for member in &self.members[..EARLIER] {
            run(&mut member.command(&["drain", "--timeout", "60"]));
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn nothing_is_lost_when_the_disks_of_drained_nodes_are_removed() -> anyhow::Result<()> {
    let Some(earlier) = or_skip(FIRST_WITH_SITES.node().await) else { return Ok(()) };
    let seed = peat_cluster::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let round: Vec<Step> = ROUND.iter().flat_map(|(step, count)| [*step].repeat(*count)).collect();
    let mut steps = round.repeat(ROUNDS);
    steps.chunks_mut(round.len()).for_each(|round| round.shuffle(&mut rng));
    let mut mesh = Mesh::new(&earlier).await;
    for (index, step) in steps.into_iter().enumerate() {
        // Each step has its own generator, so that its outcome does not change the draws of later steps.
        let mut rng = StdRng::from_rng(&mut rng);
        let Some(n) = mesh.choose(step, &mut rng) else { continue };
        print!("{index}: node {n}: {step:?} ");
        let description = mesh.take(step, index, n, &mut rng).await;
        println!("{}", description.as_deref().unwrap_or("had no effect"));
        *mesh.counts.steps.entry(step).or_default() += usize::from(description.is_some());
    }
    mesh.check().await.map_err(|error| error.context(format!("PEAT_SEED={seed}")))?;

    let counts = &mesh.counts;
    println!("PEAT_SEED={seed}: nothing is lost: {counts:?}");
    assert!(ROUND.iter().all(|(step, _)| counts.steps.get(step) > Some(&0)), "a kind of step never ran");
    assert!(counts.removed_disks >= MIN_REMOVED_DISKS, "too few disks were removed");
    assert!(counts.old_backups > 0 && counts.failed_drains > 0 && counts.collected_tombstones > 0, "a case is missing");
    Ok(())
}
