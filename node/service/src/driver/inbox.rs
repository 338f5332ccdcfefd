//! Chooses the messages of each *turn*, which is one iteration of the driver's loop and ends with at most one commit.
//! *Calls*, such as the writes of applications, have priority over the messages of peers, but never starve them.

use peat_node_core::Input;
use peat_node_messages::{Message, Request};
use std::collections::VecDeque;
use std::time::Duration;

/// The maximum number of messages for one commit: enough to share the disk's latency, few enough that the first caller
/// does not wait long.
pub(super) const MAX_BATCH: usize = 512;

/// The inbox holds at most this many messages that are not calls. Further messages stay in the driver's bounded FIFO
/// queue, which makes peers wait when it is full. The drawback is that a call cannot overtake the messages in that
/// queue.
const CAPACITY: usize = 4096;

/// How long a turn works for peers while no calls come.
const LONG_SLICE: Duration = Duration::from_millis(10);

/// How long a turn works for peers after a recent call. This slice is shorter, because the next call has to wait for
/// the commit of the turn.
const SHORT_SLICE: Duration = Duration::from_millis(1);

/// After this many turns without a call, the driver expects no call soon, and uses `LONG_SLICE`.
const QUIET_TURNS: u32 = 100;

/// Above this number of peers, the driver waits to gather messages before a turn, and publishes its snapshot of the
/// node's state less often.
pub(super) const FEW_PEERS: u32 = 250;

/// How long the driver gathers messages for one turn, given the number of its `peers`.
///
/// The cost of a turn grows with the number of peers, because each turn visits every peer. The gathering time grows at
/// the same rate, so a node with ten times the peers runs about a tenth of the turns, and the total cost stays about
/// the same.
pub(super) fn gathering_time(peers: u32) -> Duration {
    const FOR_EACH: Duration = Duration::from_micros(50);
    FOR_EACH * peers.saturating_sub(FEW_PEERS)
}

/// The messages that the driver has taken from its queue, and has not handled.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    calls: VecDeque<Message>,
    others: VecDeque<Message>,
    /// How long the last commit took.
    pub(super) commit_time: Duration,
    /// How many turns have ended since the last one with a call.
    turns_without_calls: u32,
}

/// What a turn has handled so far.
#[derive(Debug, Default)]
pub(super) struct Turn {
    calls: usize,
    others: usize,
    /// The age of the turn when it took the first message that was not a call.
    others_since: Duration,
}

impl Turn {
    /// Whether the turn has begun to handle the messages of peers. From then on the driver checks its queue before each
    /// message, so that a new call can overtake the rest.
    pub(super) const fn works_for_peers(&self) -> bool {
        self.others > 0
    }
}

impl Inbox {
    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty() && self.others.is_empty()
    }

    /// Whether the driver may delay the turn to gather more messages. It may if the batch is not full, and the inbox
    /// has only frames (messages of peers) and events (such as a new connection). Any other message would keep its
    /// sender waiting. The driver asks after each message, so only the last one needs a check.
    pub(super) fn may_wait(&self) -> bool {
        let is_of_peer = matches!(self.others.back(), Some(Message::Event(_) | Message::Frame { .. }));
        is_of_peer && self.calls.is_empty() && self.others.len() < MAX_BATCH
    }

    /// Takes messages as long as there is room for them.
    pub(super) fn fill(&mut self, mut receive: impl FnMut() -> Option<Message>) {
        while self.calls.len() < MAX_BATCH
            && self.others.len() < CAPACITY
            && let Some(message) = receive()
        {
            self.push(message);
        }
    }

    pub(super) fn push(&mut self, message: Message) {
        match message {
            Message::Request {
                request: Request::Write { .. } | Request::WriteAll { .. } | Request::Await { .. } | Request::Conflicts { .. },
                ..
            }
            // These events change the permissions of this node's site or pod, so no later write may overtake them. They
            // therefore join the queue of the calls.
            | Message::Event(Input::Border(_) | Input::PodRights(_)) => self.calls.push_back(message),
            _ => self.others.push_back(message),
        }
    }

    /// Returns the next message of `turn`, or `None` if the turn must end. `age` is the time since the turn began, and
    /// `is_full` says whether its batch has reached the size limit.
    pub(super) fn next(&mut self, turn: &mut Turn, age: Duration, is_full: bool) -> Option<Message> {
        let message = self.choose(turn, age, is_full);
        if message.is_none() {
            self.turns_without_calls = if turn.calls > 0 { 0 } else { self.turns_without_calls.saturating_add(1) };
        }
        message
    }

    fn choose(&mut self, turn: &mut Turn, age: Duration, is_full: bool) -> Option<Message> {
        if !is_full
            && turn.calls < MAX_BATCH
            && let Some(call) = self.calls.pop_front()
        {
            turn.calls += 1;
            return Some(call);
        }
        if matches!(self.others.front()?, Message::Stop) && !self.calls.is_empty() {
            // The driver answers the waiting calls before it stops.
            return None;
        }
        if turn.calls > 0 && self.turns_without_calls > 0 {
            // Peers have had the whole previous turn, so they can wait while this turn commits its calls.
            return None;
        }
        if turn.others == 0 {
            // The turn takes its first message from peers even if the batch is full, so that peers never starve.
            turn.others_since = age;
        } else if is_full || turn.others >= MAX_BATCH || age >= turn.others_since + self.slice(turn) {
            return None;
        }
        turn.others += 1;
        self.others.pop_front()
    }

    /// How long this turn may work for peers: at least half as long as its calls and the last commit took together.
    /// Under constant calls, peers therefore get a third of the time, however slow the calls or the disk are.
    fn slice(&self, turn: &Turn) -> Duration {
        let share = (turn.others_since + self.commit_time) / 2;
        share.max(if self.turns_without_calls >= QUIET_TURNS { LONG_SLICE } else { SHORT_SLICE })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_node_core::ids::Key;

    const MILLISECOND: Duration = Duration::from_millis(1);

    fn call() -> Message {
        let request = Request::Conflicts { key: Key::decode(b"a\0b").unwrap() };
        Message::Request { request, answer: tokio::sync::oneshot::channel().0 }
    }

    fn inbox(others: usize, calls: usize) -> Inbox {
        let mut inbox = Inbox::default();
        for _ in 0..others {
            inbox.push(Message::Event(Input::Tick));
        }
        for _ in 0..calls {
            inbox.push(call());
        }
        inbox
    }

    /// The calls and the other messages of one turn, if each takes a millisecond.
    fn take_turn(inbox: &mut Inbox, full_after: u32) -> (usize, usize) {
        let mut turn = Turn::default();
        let mut taken = 0;
        while inbox.next(&mut turn, MILLISECOND * taken, taken >= full_after).is_some() {
            taken += 1;
        }
        (turn.calls, turn.others)
    }

    #[test]
    fn call_overtakes_a_catch_up_and_shortens_the_next_turns() {
        let mut inbox = inbox(1000, 0);
        assert_eq!(take_turn(&mut inbox, u32::MAX), (0, 1));
        inbox.push(call());
        assert_eq!(take_turn(&mut inbox, u32::MAX), (1, 0));
        assert!((0..QUIET_TURNS).all(|_| take_turn(&mut inbox, u32::MAX) == (0, 1)));
        assert_eq!(take_turn(&mut inbox, u32::MAX), (0, 10));
    }

    #[test]
    fn constant_calls_do_not_starve_peers() {
        let mut inbox = inbox(1000, 1000);
        assert_eq!(take_turn(&mut inbox, u32::MAX), (MAX_BATCH, MAX_BATCH / 2));
        assert_eq!(take_turn(&mut inbox, 2), (2, 1));
    }
}
