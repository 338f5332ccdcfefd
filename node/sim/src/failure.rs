//! How a simulated run fails.

use peat_content::Violation;
use peat_node_core::DrainFor;
use peat_node_core::ids::PeerId;
use std::fmt;

/// The kind of a [`super::Scenario`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScenarioKind {
    /// [`super::Scenario::faulty`].
    Faulty,
    /// [`super::Scenario::with_policies`].
    WithPolicies,
    /// [`super::Scenario::calm`].
    Calm,
    /// [`super::Scenario::gossiping`].
    Gossiping,
    /// [`super::Scenario::thin`].
    Thin,
    /// [`super::Scenario::mixed`].
    Mixed,
    /// [`super::Scenario::with_parts`].
    WithParts,
    /// [`super::Scenario::combined`].
    Combined,
    /// [`Scenario::with_mishaps`](crate::Scenario::with_mishaps).
    WithMishaps,
}

/// A run that violated an invariant. The text says how to replay it.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    /// Seed of the run.
    pub seed: u64,
    /// Nodes of the run.
    pub nodes: usize,
    /// Writes of the run.
    pub writes: usize,
    /// Probability that a commit fails.
    pub failing: f64,
    /// Kind of the scenario.
    pub kind: ScenarioKind,
    /// Whether it ran [`super::Scenario::without_later_faults`].
    pub early: bool,
    /// The violated invariant.
    pub problem: Box<Problem>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, nodes, writes, failing, kind, early, problem } = self;
        let kind = match kind {
            ScenarioKind::Faulty => format!(" --failing {failing}"),
            ScenarioKind::WithPolicies => format!(" --failing {failing} --files"),
            ScenarioKind::Thin => format!(" --failing {failing} --thin"),
            ScenarioKind::Mixed => format!(" --failing {failing} --mixed"),
            ScenarioKind::WithParts => format!(" --failing {failing} --parts"),
            ScenarioKind::Combined => format!(" --failing {failing} --combined"),
            ScenarioKind::WithMishaps => format!(" --failing {failing} --mishaps"),
            ScenarioKind::Calm => " --calm".to_owned(),
            ScenarioKind::Gossiping => " --gossip".to_owned(),
        };
        let replay = format!("cargo xtask sim --nodes {nodes} --writes {writes} --seeds 1 --first-seed {seed}{kind}");
        let early = if *early && !matches!(self.kind, ScenarioKind::Calm | ScenarioKind::Gossiping) {
            " --early-faults"
        } else {
            ""
        };
        write!(f, "{problem}; replay with `{replay}{early}`")
    }
}

impl std::error::Error for Failure {}

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The mesh is whole, and a node still waits.
    #[error("node {node:?} does not finish its first sync")]
    NoFirstSync {
        /// That node.
        node: PeerId,
    },
    /// The engine, or the simulator, panicked.
    #[error("the panic above")]
    Panic,
    /// Not all nodes became equal in time.
    #[error("node {node:?} still differs from node {other:?} in {keys} rows, such as {example}")]
    Divergence {
        /// One node.
        node: PeerId,
        /// Another.
        other: PeerId,
        /// Rows that differ.
        keys: usize,
        /// One of them.
        example: String,
    },
    /// Rows with equal versions have different texts.
    #[error("nodes {node:?} and {other:?} have the same version of {key}, but readers see different texts")]
    DifferentTexts {
        /// One node.
        node: PeerId,
        /// Another.
        other: PeerId,
        /// The document.
        key: String,
    },
    /// An acknowledged write is missing.
    #[error("acknowledged write {what} of {key} is missing on node {node:?}")]
    Lost {
        /// The node.
        node: PeerId,
        /// The document.
        key: String,
        /// The leaf.
        what: String,
    },
    /// An acknowledged file is missing.
    #[error("no disk has the acknowledged file {key}")]
    LostFile {
        /// Its description.
        key: String,
    },
    /// A node broke the protocol for files.
    #[error("a neighbour of node {node:?} broke the protocol: {violation}")]
    FileProtocol {
        /// The node that noticed it.
        node: PeerId,
        /// What it noticed.
        violation: Violation,
    },
    /// A merge gave a value that nobody wrote.
    #[error("nobody wrote {what} of {key} on node {node:?}")]
    Invented {
        /// The node.
        node: PeerId,
        /// The document.
        key: String,
        /// The field.
        what: String,
    },
    /// A node sends one frame again and again.
    #[error("node {node:?} repeats a frame without pause: {frame}")]
    Storm {
        /// The node.
        node: PeerId,
        /// The frame.
        frame: String,
    },
    /// A queue exceeds its bound.
    #[error("node {node:?} has {holds} {queue}, over the limit of {most}")]
    Overflow {
        /// The node.
        node: PeerId,
        /// What is queued.
        queue: &'static str,
        /// Its present size.
        holds: usize,
        /// The limit.
        most: usize,
    },
    /// A neighbour acknowledged a write too early.
    #[error("a neighbour acknowledged {what} of {key} while only the writer's disk had it")]
    FalseAck {
        /// The document.
        key: String,
        /// The leaf.
        what: String,
    },
    /// A node said that its disk may be removed.
    #[error("node {node:?} gave the verdict Safe for a {caller:?}, but no other disk has its {what}")]
    OnlyCopy {
        /// The node.
        node: PeerId,
        /// Who asked.
        caller: DrainFor,
        /// The document or file.
        what: String,
    },
    /// A node dropped a row that it had not handed over.
    #[error("node {node:?} gave up its {what}, which no other disk has that lasts as long")]
    Dropped {
        /// The node.
        node: PeerId,
        /// The document or file.
        what: String,
    },
    /// The stored index differs from the one that the rows give.
    #[error("the ledger of node {node:?} does not match its rows")]
    WrongLedger {
        /// The node.
        node: PeerId,
    },
    /// The count of unsent writes is too low.
    #[error("node {node:?} does not count its write of {key}, which no other disk has and {losses} have lost")]
    Uncounted {
        /// The writer.
        node: PeerId,
        /// The document.
        key: String,
        /// How many disks have lost it.
        losses: usize,
    },
    /// A site does not count a write that its hub lacks.
    #[error("node {node:?} does not count its write of {key}, which no disk of the hub has and {losses} have lost")]
    NotAtHub {
        /// The writer.
        node: PeerId,
        /// The document.
        key: String,
        /// How many disks have lost it.
        losses: usize,
    },
    /// An intact history was taken for a damaged one.
    #[error("node {node:?} repaired {documents} documents whose histories were intact")]
    NeedlessRepair {
        /// The node.
        node: PeerId,
        /// Number of documents.
        documents: u64,
    },
    /// Tombstones were not collected in time.
    #[error("node {node:?} still has {tombstones} tombstones that should be collected")]
    Tombstones {
        /// The node.
        node: PeerId,
        /// Number of tombstones.
        tombstones: usize,
    },
    /// A document was named to a peer that may not read it or does not hold it, or requested from one that may not write it.
    #[error("node {node:?} named {key} to {peer:?}, which lacks the permission or does not hold it")]
    Leak {
        /// The sender.
        node: PeerId,
        /// The receiver.
        peer: PeerId,
        /// The document.
        key: String,
    },
    /// A node has a document that no neighbour was allowed to send it.
    #[error("node {node:?} has {key}, which no neighbour was allowed to send it")]
    Unexplained {
        /// The node.
        node: PeerId,
        /// The document.
        key: String,
    },
    /// A node lacks a document that its neighbour must send it.
    #[error("node {node:?} still lacks {key} of its neighbour {other:?}, or has another version of what they share")]
    Unsettled {
        /// The node.
        node: PeerId,
        /// The neighbour that has it.
        other: PeerId,
        /// The document.
        key: String,
    },
    /// A neighbour has not acknowledged documents that flow to it only.
    #[error("node {node:?} still waits for {other:?} to acknowledge {what}, which flows one way")]
    Unconfirmed {
        /// The sender.
        node: PeerId,
        /// The neighbour.
        other: PeerId,
        /// One of the documents.
        what: String,
    },
    /// A node keeps a row that it does not hold.
    #[error("node {node:?} still has {key}, which only its neighbour {other:?} holds")]
    Leftover {
        /// The node.
        node: PeerId,
        /// The neighbour.
        other: PeerId,
        /// The document.
        key: String,
    },
    /// A deleted document is back.
    #[error("deleted document {key} is back on node {node:?}")]
    Resurrection {
        /// The node.
        node: PeerId,
        /// The document.
        key: String,
    },
}
