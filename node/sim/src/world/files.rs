//! Files: their descriptions are documents, and their content travels by the real exchange.
//!
//! The stream for files loses nothing and keeps its order, as the exchange demands. It stalls while its link is cut.

use super::apps::key;
use super::{Event, Node, World};
use crate::failure::Problem;
use peat_content::memory::{FileFrame, MemoryContents};
use peat_content::{Conditions, ContentRef, Hash, Mode, Priority, Spec};
use peat_node_core::capability::Capability;
use peat_node_core::docs::Document;
use peat_node_core::event::{Condition, Edit, FileReport, Input};
use peat_node_core::ids::{ConnId, FILE_COLLECTION, Key, RequestId};
use rand::Rng as _;
use rand::seq::IteratorRandom as _;
use serde_json::Map;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often a node serves its streams.
const INTERVAL: Duration = Duration::from_millis(250);

/// There are so few contents that some files share one.
const CONTENTS: u8 = 12;

/// The files of one node.
#[derive(Debug)]
pub(super) struct NodeFiles {
    pub(super) contents: MemoryContents,
    mode: Mode,
    /// The descriptions that damage has cost, and that no peer has returned.
    pub(super) lost: BTreeSet<Key>,
    /// What the present process has passed on to the catalog, and to the engine.
    described: BTreeSet<Key>,
    reported: Option<FileReport>,
    streams: BTreeSet<ConnId>,
}

/// The files of the mesh.
#[derive(Debug, Default)]
pub(super) struct Files {
    /// The content of each file. No file is replaced.
    specs: BTreeMap<Key, Spec>,
    /// Unanswered puts, and acknowledged ones.
    puts: BTreeMap<RequestId, Key>,
    kept: Vec<Key>,
    /// Frames on their way, by connection and receiver.
    in_transit: BTreeMap<(ConnId, Node), Vec<FileFrame>>,
}

impl World {
    /// Each node keeps all files, or those that it wants. Schedules puts and reads.
    pub(super) fn plan_files(&mut self) {
        if self.scenario.files == 0 {
            return;
        }
        for node in 0..self.nodes.len() {
            let mode = if self.mix_rng.random_bool(0.6) { Mode::All } else { Mode::Wanted };
            let files = NodeFiles {
                contents: MemoryContents::new(mode),
                mode,
                lost: BTreeSet::new(),
                described: BTreeSet::new(),
                reported: None,
                streams: BTreeSet::new(),
            };
            self.nodes[node].files = self.knows(node, Capability::Files).then_some(files);
        }
        self.plan_mixed(self.scenario.files, |node| Event::PutFile { node });
        self.plan_mixed(self.scenario.files, |node| Event::FetchFile { node });
    }

    /// A process starts.
    pub(super) fn start_files(&mut self, node: Node) {
        let Some(files) = &mut self.nodes[node].files else { return };
        files.contents.restart();
        (files.described, files.reported, files.streams) = Default::default();
        self.serve_files(node, self.nodes[node].boot);
    }

    pub(super) fn put_file(&mut self, node: Node) {
        let request = RequestId(self.id());
        let number = self.mix_rng.random_range(0..CONTENTS);
        let takes_calls = self.takes_calls(node);
        let key = key(FILE_COLLECTION, &self.doc_id("file", request.0));
        if !takes_calls {
            return;
        }
        let Some(files) = self.nodes[node].files.as_mut() else { return };
        let spec = Spec { size: 10, sha256: Hash([number; 32]), root: Hash([number; 32]) };
        files.contents.put(spec);
        self.files.specs.insert(key.clone(), spec);
        self.files.puts.insert(request, key.clone());
        self.record_own_write(node, &key);
        let edit = Edit::Put(Document::from_map(Map::from_iter([("content".to_owned(), number.into())])));
        self.tell(node, Input::Write { request, key, edit, options: Condition::Always.into() });
    }

    pub(super) fn finish_put(&mut self, request: RequestId, is_done: bool) {
        let put = self.files.puts.remove(&request);
        if is_done {
            self.files.kept.extend(put);
        }
    }

    pub(super) fn fetch_file(&mut self, node: Node) {
        let Some(files) = &mut self.nodes[node].files else { return };
        let spec = files.described.iter().choose(&mut self.mix_rng).and_then(|key| self.files.specs.get(key));
        spec.into_iter().for_each(|spec| files.contents.request(*spec));
    }

    /// Passes the stored descriptions to the catalog, and its news about copies to the engine.
    pub(super) fn report_files(&mut self, node: Node) {
        let here = &mut self.nodes[node];
        let Some(files) = &mut here.files else { return };
        for (key, spec) in &self.files.specs {
            let is_stored = here.disk.rows.contains_key(key);
            if if is_stored { files.described.insert(key.clone()) } else { files.described.remove(key) } {
                let claim = ContentRef {
                    spec: *spec,
                    priority: Priority::Routine,
                    is_target: false,
                    is_leftover: !here.hold.has(key),
                    is_optional: false,
                    is_transient: false,
                };
                files.contents.describe(key.doc_id(), is_stored.then_some(claim));
            }
        }
        files.lost.retain(|key| !here.disk.rows.contains_key(key));
        files.contents.keep_undescribed(!files.lost.is_empty());
        let report = files.contents.report();
        if files.reported.as_ref() != Some(&report) {
            files.reported = Some(FileReport { leftovers: Vec::new(), refused: Vec::new(), ..report.clone() });
            self.tell(node, Input::Files(report));
        }
    }

    pub(super) fn serve_files(&mut self, node: Node, boot: u32) {
        if !self.runs(node, boot) {
            return;
        }
        self.after(INTERVAL, Event::ServeFiles { node, boot });
        // The view of the driver shows only committed batches.
        if !self.nodes[node].writing {
            self.serve_streams(node);
        }
        self.report_files(node);
    }

    fn serve_streams(&mut self, node: Node) {
        let Some(core) = &self.nodes[node].core else { return };
        let sync_active = core.stats().sync_active;
        let streams = core.peers().into_iter().filter_map(|view| {
            let other = self.nodes.iter().position(|other| other.me == view.peer && other.files.is_some())?;
            let (access, is_lasting) = if sync_active { (view.access, view.is_lasting) } else { (None, false) };
            let is_thin = self.link(node, other).is_thin();
            let conditions =
                Conditions { peer: Some(view.peer), access, is_thin, is_lasting, disk_losses: view.disk_losses };
            Some((view.connected?, (other, self.is_cut(other, node), conditions)))
        });
        let streams: BTreeMap<ConnId, (Node, bool, Conditions)> = streams.collect();
        let (me, Some(files)) = (self.nodes[node].me, &mut self.nodes[node].files) else { return };
        files.contents.tick(self.uptime);
        let before = std::mem::replace(&mut files.streams, streams.keys().copied().collect());
        before.difference(&files.streams).for_each(|conn| files.contents.disconnect(*conn));
        for (conn, (other, is_cut, conditions)) in streams {
            let arrived = if is_cut { None } else { self.files.in_transit.remove(&(conn, node)) };
            let sent = self.files.in_transit.entry((conn, other)).or_default();
            sent.extend((!before.contains(&conn)).then(|| files.contents.hello()));
            match files.contents.serve(conn, conditions, arrived.unwrap_or_default()) {
                Ok(frames) => sent.extend(frames),
                Err(violation) => self.violation = Some(Problem::FileProtocol { node: me, violation }),
            }
        }
    }

    /// The content of the file `key`, if the disk of `node` has it.
    pub(super) fn content(&self, node: Node, key: &Key) -> Option<Spec> {
        self.files.specs.get(key).copied().filter(|spec| self.has_content(node, spec))
    }

    pub(super) fn has_content(&self, node: Node, spec: &Spec) -> bool {
        self.nodes[node].files.as_ref().is_some_and(|files| files.contents.has(spec))
    }

    pub(super) fn keeps_all_files(&self, node: Node) -> bool {
        self.nodes[node].files.as_ref().is_some_and(|files| files.mode == Mode::All)
    }

    /// An acknowledged file that is lost.
    pub(crate) fn lost_file(&self) -> Option<&Key> {
        self.files.kept.iter().find(|key| !(0..self.nodes.len()).any(|node| self.has_whole_file(node, key)))
    }

    /// A node has a file only if it has both the description and the content.
    fn has_whole_file(&self, node: Node, key: &Key) -> bool {
        self.nodes[node].disk.rows.contains_key(key) && self.content(node, key).is_some()
    }
}
