//! A frame that decodes is the same after it is encoded and decoded again.

use bytes::Bytes;
use peat_node_core::sync::frame::Frame;

/// Panics if the property above does not hold.
pub fn check(bytes: &[u8]) {
    if let Ok(frame) = Frame::decode(Bytes::copy_from_slice(bytes)) {
        assert_eq!(Frame::decode(frame.encode()).as_ref(), Ok(&frame));
    }
}
