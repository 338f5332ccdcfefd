//! The frames of the stream for files: a kind (1 byte), the length of the body (3), and the body. Numbers are big-endian.

use crate::delta::Known;
use crate::spec::Id;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

/// Most bytes of a body.
pub(crate) const MAX_BODY_BYTES: usize = 64 * 1024;

/// What a node has of a content.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Have {
    /// It serves the pieces before this one.
    pub(crate) pieces: u32,
    /// Hops to a node with a whole, durable copy: 0 for the sender itself. None: it cannot get the rest.
    pub(crate) distance: Option<u8>,
    /// The sender does not drop its whole copy without a receipt. If this answers a handoff, it has read the copy since.
    pub(crate) is_kept: bool,
}

/// A request for a piece without its `known` cells, from `offset` of those bytes to their end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Get {
    pub(crate) id: Id,
    pub(crate) piece: u32,
    pub(crate) offset: u32,
    pub(crate) known: Known,
    /// Whether it asks for the outline of the piece instead.
    pub(crate) is_outline: bool,
}

impl Get {
    pub(crate) fn whole(id: Id, piece: u32) -> Self {
        Self { id, piece, offset: 0, known: Known::default(), is_outline: false }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Frame {
    /// The first frame: whether the sender keeps all files, and the most bytes a second that it allows (0: any).
    Hello {
        keeps_all: bool,
        /// Whether it answers gets for outlines, and leaves out known cells.
        has_deltas: bool,
        rate: u64,
    },
    /// Asks for a [`Frame::Have`], now and at each change. The receiver searches `hops` further.
    Want {
        id: Id,
        hops: u8,
        /// Whether the sender will give up its copy on the answer.
        is_handoff: bool,
    },
    /// Ends a want, and cancels its gets.
    Unwant(Id),
    Have(Id, Have),
    /// Asks the receiver to fetch a content from further away.
    Fetch(Id),
    Get(Get),
    /// The next bytes for the oldest open get.
    Data(Bytes),
    /// Ends the oldest open get without the rest of its bytes.
    Missing,
    /// Asks for [`Frame::Missing`] in place of the rest of all open gets.
    Cancel,
    /// Answers the oldest open get, which asks for that.
    Outline(Bytes),
}

impl Frame {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        let mut put = |kind: u32, parts: &[&[u8]]| {
            out.put_u32(kind << 24 | parts.iter().map(|part| part.len() as u32).sum::<u32>());
            parts.iter().for_each(|part| out.put_slice(part));
        };
        // Earlier releases ignore this byte, and never send it.
        let flag = |is_set: bool| &[1][..usize::from(is_set)];
        match self {
            Self::Hello { keeps_all, has_deltas, rate } => {
                put(1, &[&[u8::from(*keeps_all) | u8::from(*has_deltas) << 1], &rate.to_be_bytes()])
            }
            Self::Want { id, hops, is_handoff } => put(2, &[&id.0, &[*hops], flag(*is_handoff)]),
            Self::Unwant(id) => put(3, &[&id.0]),
            Self::Have(id, have) => {
                put(4, &[&id.0, &have.pieces.to_be_bytes(), &[have.distance.unwrap_or(u8::MAX)], flag(have.is_kept)])
            }
            Self::Fetch(id) => put(5, &[&id.0]),
            Self::Get(get) if get.is_outline => put(10, &[&get.id.0, &get.piece.to_be_bytes()]),
            Self::Get(Get { id, piece, offset, known: Known(known), .. }) => {
                let known = if *known == 0 { &[][..] } else { &known.to_be_bytes() };
                put(6, &[&id.0, &piece.to_be_bytes(), &offset.to_be_bytes(), known])
            }
            Self::Data(bytes) => put(7, &[bytes]),
            Self::Missing => put(8, &[]),
            Self::Cancel => put(9, &[]),
            Self::Outline(bytes) => put(11, &[bytes]),
        }
    }

    /// Kind and length of the body, from the first four bytes of a frame.
    pub(crate) const fn header(header: u32) -> (u8, usize) {
        ((header >> 24) as u8, (header & 0x00ff_ffff) as usize)
    }

    /// None for an unknown kind or a short body. Further bytes of a body are for later releases.
    pub(crate) fn decode(kind: u8, mut body: Bytes) -> Option<Self> {
        let id = |body: &mut Bytes| body.try_get_u128().ok().map(|id| Id(id.to_be_bytes()));
        let rest = &mut body;
        Some(match kind {
            1 => {
                let flags = rest.try_get_u8().ok()?;
                let rate = rest.try_get_u64().ok()?;
                Self::Hello { keeps_all: flags & 1 != 0, has_deltas: flags & 2 != 0, rate }
            }
            2 => Self::Want { id: id(rest)?, hops: rest.try_get_u8().ok()?, is_handoff: rest.first() == Some(&1) },
            3 => Self::Unwant(id(rest)?),
            4 => {
                let id = id(rest)?;
                let pieces = rest.try_get_u32().ok()?;
                let distance = rest.try_get_u8().ok()?;
                Self::Have(
                    id,
                    Have {
                        pieces,
                        distance: (distance != u8::MAX).then_some(distance),
                        is_kept: rest.first() == Some(&1),
                    },
                )
            }
            5 => Self::Fetch(id(rest)?),
            6 => Self::Get(Get {
                id: id(rest)?,
                piece: rest.try_get_u32().ok()?,
                offset: rest.try_get_u32().ok()?,
                known: Known(rest.try_get_u128().unwrap_or(0)),
                is_outline: false,
            }),
            7 => Self::Data(body),
            8 => Self::Missing,
            9 => Self::Cancel,
            10 => Self::Get(Get { is_outline: true, ..Get::whole(id(rest)?, rest.try_get_u32().ok()?) }),
            11 => Self::Outline(body),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_have_fixed_bytes_and_short_ones_are_refused() {
        let (id, text) = (Id([0xaa; 16]), "aa".repeat(16));
        for (frame, bytes) in [
            (Frame::Hello { keeps_all: true, has_deltas: false, rate: 256 }, "01000009010000000000000100".to_owned()),
            (Frame::Hello { keeps_all: false, has_deltas: true, rate: 0 }, "01000009020000000000000000".to_owned()),
            (Frame::Want { id, hops: 7, is_handoff: false }, format!("02000011{text}07")),
            (Frame::Want { id, hops: 0, is_handoff: true }, format!("02000012{text}0001")),
            (Frame::Unwant(id), format!("03000010{text}")),
            (Frame::Have(id, Have { pieces: 3, distance: None, is_kept: false }), format!("04000015{text}00000003ff")),
            (
                Frame::Have(id, Have { pieces: 3, distance: Some(0), is_kept: true }),
                format!("04000016{text}000000030001"),
            ),
            (Frame::Fetch(id), format!("05000010{text}")),
            (Frame::Get(Get { offset: 2, ..Get::whole(id, 1) }), format!("06000018{text}0000000100000002")),
            (
                Frame::Get(Get { known: Known(5), ..Get::whole(id, 1) }),
                format!("06000028{text}0000000100000000{:032x}", 5),
            ),
            (Frame::Get(Get { is_outline: true, ..Get::whole(id, 1) }), format!("0a000014{text}00000001")),
            (Frame::Outline(Bytes::from_static(b"a")), "0b00000161".to_owned()),
            (Frame::Data(Bytes::from_static(b"a")), "0700000161".to_owned()),
            (Frame::Missing, "08000000".to_owned()),
            (Frame::Cancel, "09000000".to_owned()),
        ] {
            let mut out = BytesMut::new();
            frame.encode(&mut out);
            assert_eq!(hex::encode(&out), bytes);
            let ((kind, length), body) = (Frame::header(out.get_u32()), out.freeze());
            let optional = match frame {
                Frame::Want { is_handoff: true, .. } | Frame::Have(_, Have { is_kept: true, .. }) => 1,
                Frame::Get(Get { known: Known(1..), .. }) => 16,
                _ => 0,
            };
            assert_eq!((length, Frame::decode(kind, body.clone())), (body.len(), Some(frame)));
            assert!(kind >= 7 && kind != 10 || Frame::decode(kind, body.slice(1 + optional..)).is_none());
        }
    }
}
