//! The token of an event, which resumes a `Watch` after it.
//!
//! Its fields are big endian: the store's id (16 bytes), the
//! incarnation of this node that numbered the change (8 bytes), and that sequence number (8 bytes). A copy or an older
//! backup of a store gives the same numbers to other changes, which only the incarnation tells apart. Tokens of an
//! early release have no incarnation, and are valid for changes that it wrote.
//!
//! A token within the snapshot of a mirror has the number at which that began, and then an [`InSnapshot`].

use buffa::Enumeration as _;
use connectrpc::ConnectError;
use peat_node_core::ids::Key;
use peat_proto::sidecar::peat::node::v1::FirstSync;
use peat_store::{Incarnation, Seq, StoreId};

const TOKEN_BYTES: usize = 32;

/// A place within a snapshot: one byte, and the key.
pub(super) struct InSnapshot {
    /// The state of the node when the snapshot began.
    pub(super) first_sync: FirstSync,
    /// The last document that the caller has.
    pub(super) key: Key,
}

impl InSnapshot {
    /// `start`: the token of the number at which the snapshot began.
    pub(super) fn token(&self, start: &[u8]) -> Vec<u8> {
        [start, &[self.first_sync as u8], self.key.as_bytes()].concat()
    }

    /// Takes the place off a token that has one.
    pub(super) fn split(token: &[u8]) -> (&[u8], Option<Self>) {
        let Some((start, [state, key @ ..])) = token.split_at_checked(TOKEN_BYTES) else { return (token, None) };
        match (FirstSync::from_i32((*state).into()), Key::decode(key)) {
            (Some(first_sync), Ok(key)) => (start, Some(Self { first_sync, key })),
            _ => (token, None),
        }
    }
}

/// Without a known incarnation, the token is one that [`parse_token`] rejects.
pub(super) fn encode_token(store: StoreId, incarnation: Option<Incarnation>, seq: Seq) -> Vec<u8> {
    [&store[..], &incarnation.unwrap_or_default().to_be_bytes(), &seq.to_be_bytes()].concat()
}

/// Returns the sequence number of a token if it belongs to the log of `store`.
///
/// `last`: the newest sequence number of the log. `incarnation_of`: the incarnation that assigned a sequence number.
pub(super) fn parse_token(
    token: &[u8],
    store: StoreId,
    last: Seq,
    incarnation_of: impl Fn(Seq) -> Option<Incarnation>,
) -> Result<Seq, ConnectError> {
    match split_token(token) {
        Some((id, incarnation, seq)) if id == store && seq <= last && incarnation_of(seq) == Some(incarnation) => {
            Ok(seq)
        }
        _ => {
            let text = "the token in `after` is not valid for the current state of this store: watch again without it";
            Err(ConnectError::failed_precondition(text))
        }
    }
}

fn split_token(token: &[u8]) -> Option<(StoreId, Incarnation, Seq)> {
    let (id, rest) = token.split_first_chunk::<{ size_of::<StoreId>() }>()?;
    let (incarnation, seq) = match rest.as_chunks::<8>() {
        ([incarnation, seq], []) => (Incarnation::from_be_bytes(*incarnation), seq),
        ([seq], []) => (0, seq),
        _ => return None,
    };
    Some((*id, incarnation, Seq::from_be_bytes(*seq)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE: StoreId = [1; 16];

    /// Parses a token for a log whose newest number is 9. `incarnations`: each with its first number, newest first.
    fn parse(token: &[u8], incarnations: &[(Seq, Incarnation)]) -> Option<Seq> {
        let incarnation_of =
            |seq: Seq| incarnations.iter().find(|(first, _)| *first <= seq).map(|(_, incarnation)| *incarnation);
        match parse_token(token, STORE, 9, incarnation_of) {
            Ok(seq) => Some(seq),
            Err(error) => {
                assert_eq!(error.code, connectrpc::ErrorCode::FailedPrecondition, "{token:?}");
                None
            }
        }
    }

    #[test]
    fn token_round_trips_and_invalid_ones_are_rejected() {
        let incarnations = [(5, 77), (0, 0)];
        for (incarnation, seq) in [(0, 0), (0, 4), (77, 5), (77, 9)] {
            assert_eq!(parse(&encode_token(STORE, Some(incarnation), seq), &incarnations), Some(seq));
        }
        let valid = encode_token(STORE, Some(77), 7);
        let long = [&valid[..], &[0]].concat();
        let other = encode_token([2; 16], Some(77), 7);
        for invalid in
            [&other[..], &encode_token(STORE, Some(77), 10), &long, &valid[..31], &valid[..24], &valid[..16], b"x"]
        {
            assert_eq!(parse(invalid, &incarnations), None, "{invalid:?}");
        }
    }

    #[test]
    fn token_of_a_lost_change_is_rejected_after_its_number_is_reused() {
        let (before, lost) = (encode_token(STORE, Some(77), 5), encode_token(STORE, Some(88), 6));
        let restored = [(6, 99), (3, 77), (0, 0)];
        assert_eq!((parse(&before, &restored), parse(&lost, &restored)), (Some(5), None));
        let truncated = [(6, 99), (3, 88), (0, 0)];
        assert_eq!(parse(&lost, &truncated), None, "incarnation 88 wrote no more than number 5");
        assert_eq!(parse(&encode_token(STORE, Some(88), 5), &truncated), Some(5));
    }

    #[test]
    fn token_of_a_forgotten_incarnation_is_rejected() {
        for incarnation in [Some(66), Some(0), None] {
            assert_eq!(parse(&encode_token(STORE, incarnation, 2), &[(3, 77)]), None, "{incarnation:?}");
        }
    }

    #[test]
    fn token_of_an_earlier_release_is_valid_for_its_changes() {
        let earlier = |seq: Seq| [&STORE[..], &seq.to_be_bytes()].concat();
        let incarnations = [(5, 77), (0, 0)];
        assert_eq!([4, 5].map(|seq| parse(&earlier(seq), &incarnations)), [Some(4), None]);
        assert_eq!(parse(&earlier(2), &[(3, 77)]), None, "no incarnation is known for it");
    }
}
