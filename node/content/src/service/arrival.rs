//! Stores the pieces that neighbours send, and those that a base has.

use super::Contents;
use crate::delta::Patch;
use crate::disk::Disk;
use crate::exchange::{Arrived, Preparation, Request};
use peat_node_core::ids::ConnId;
use std::io::{self, ErrorKind};
use tracing::{error, warn};

enum Outcome {
    Stored,
    /// The piece is to be asked for in this way.
    Next(Patch),
    Wrong,
}

impl Contents {
    pub(super) async fn store(self, conn: ConnId, arrived: Arrived) {
        let Arrived { spec, piece, is_resumed, .. } = arrived;
        let lease = self.lease(spec, |_| ());
        let id = lease.id;
        let sha256 = spec.sha256;
        if !self.step(|exchange, _| exchange.lacks(id, piece)) {
            return self.step(|exchange, _| exchange.stored(conn, id, piece, false));
        }
        let outcome = self.blocking(|disk| write(disk, arrived)).await;
        self.step(|exchange, now| {
            exchange.stored(conn, id, piece, matches!(outcome, Ok(Outcome::Stored)));
            match outcome {
                Ok(Outcome::Stored) => exchange.set_patch(id, piece, None),
                Ok(Outcome::Next(patch)) => exchange.set_patch(id, piece, Some(patch)),
                // The wrong bytes may be those of another neighbour.
                Ok(Outcome::Wrong) if is_resumed => {}
                Ok(Outcome::Wrong) => {
                    warn!(%sha256, piece, "a neighbour sent a wrong piece of a file; the node asks others");
                    exchange.distrust(conn, id);
                }
                Err(error) if error.kind() == ErrorKind::InvalidData => exchange.damaged(id),
                Err(error) => {
                    error!(%sha256, %error, "cannot write the content of a file; the node tries again later");
                    exchange.catalog.pause(id, now);
                }
            }
        });
        self.0.arrivals.notify_waiters();
    }

    /// Reads the base of a content that is leased for that.
    pub(super) async fn prepare(self, Preparation { spec, missing, base }: Preparation) {
        let lease = super::Lease { contents: self.clone(), id: spec.id(), is_waiter: false };
        let _turn = self.0.preparations.acquire().await;
        let prepared = self.blocking(move |disk| disk.prepare(spec, &missing, base)).await.inspect_err(|error| {
            warn!(sha256 = %spec.sha256, %error, "cannot use the earlier version of a file; the node fetches all of it");
        });
        self.step(|exchange, _| exchange.prepared(lease.id, prepared.ok()));
        self.0.arrivals.notify_waiters();
    }
}

fn write(disk: &Disk, Arrived { spec, piece, request, bytes, .. }: Arrived) -> io::Result<Outcome> {
    let blob = disk.blob_or_create(spec)?;
    let size = spec.piece_bytes(piece);
    let patched = match request {
        Request::Whole => return Ok(if blob.write(piece, bytes)? { Outcome::Stored } else { Outcome::Wrong }),
        Request::Rest(base, patch) => patch.apply(size, &bytes, disk.parts_of(base)),
        Request::Outline(base) => {
            let mut read = disk.parts_of(base.id);
            let patch = base.patch(spec.chunk_of(piece).unwrap_or_default(), size, &bytes, &mut read);
            if patch.known.bytes_to_send(size) > 0 {
                return Ok(Outcome::Next(patch));
            }
            patch.apply(size, &[], read)
        }
    };
    // The fault may be the base's, so the whole piece is next.
    let is_stored = patched.map_or(Ok(false), |bytes| blob.write(piece, bytes))?;
    Ok(if is_stored { Outcome::Stored } else { Outcome::Next(Patch::default()) })
}
