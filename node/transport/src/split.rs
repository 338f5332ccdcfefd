//! Splits datagrams for links that silently drop full packets, and IP fragments too.
//!
//! A node that finds such a link splits what it sends to that address for an hour, and marks the parts. The other side
//! then splits too, for as long as marked parts arrive. A part is a QUIC packet of a reserved version:
//!
//! ```text
//! 0xc0, version (4), number of the datagram (2), index (1) with the marks LAST and ASKS, bytes
//! ```

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const HEADER: [u8; 5] = [0xc0, 0x0a, 0x6a, 0x0a, 0x6a];
const LAST: u8 = 0x80;
/// The sender asks for split datagrams.
const ASKS: u8 = 0x40;

/// With all headers, a part passes the smallest MTU that IPv4 hosts must accept: 576.
pub(super) const PART_BYTES: usize = 500;
const MAX_PARTS: usize = 3;

/// How long a node splits after it has found the need, and after the other side has asked for it.
const OWN_NEED: Duration = Duration::from_secs(3600);
const ASKED: Duration = Duration::from_secs(120);

/// Most addresses to split for, and most incomplete datagrams of a socket. Anybody may send parts.
const MAX_ADDRESSES: usize = 1024;
const MAX_INCOMPLETE: usize = 64;

/// The addresses to split for: until when, and whether this node has found the need.
#[derive(Debug, Default)]
pub(super) struct Splitting(Mutex<HashMap<SocketAddr, (Instant, bool)>>);

impl Splitting {
    /// Full packets do not reach `address`. Returns whether that is news.
    pub(super) fn start(&self, address: SocketAddr) -> bool {
        let before = self.addresses().insert(address, (Instant::now() + OWN_NEED, true));
        before.is_none_or(|(until, _)| until <= Instant::now())
    }

    pub(super) fn stop(&self, address: SocketAddr) {
        self.addresses().remove(&address);
    }

    pub(super) fn is_on(&self, address: SocketAddr) -> bool {
        self.addresses().get(&address).is_some_and(|(until, _)| Instant::now() < *until)
    }

    /// The parts of `datagram`; none if it is sent whole.
    pub(super) fn split(&self, address: SocketAddr, datagram: &[u8]) -> Option<Vec<Vec<u8>>> {
        let wanted = (datagram.len() > PART_BYTES).then(|| self.addresses().get(&address).copied())?;
        let (_, asks) = wanted.filter(|(until, _)| Instant::now() < *until)?;
        let number = rand::random::<[u8; 2]>();
        let last = (datagram.len() - 1) / PART_BYTES;
        let mut parts = Vec::with_capacity(last + 1);
        for (index, bytes) in datagram.chunks(PART_BYTES).enumerate() {
            let marks = if index == last { LAST } else { 0 } | if asks { ASKS } else { 0 };
            parts.push([&HEADER[..], &number, &[index as u8 | marks], bytes].concat());
        }
        Some(parts)
    }

    fn on_asked(&self, address: SocketAddr) {
        let mut addresses = self.addresses();
        let now = Instant::now();
        if addresses.len() >= MAX_ADDRESSES {
            addresses.retain(|_, (until, _)| now < *until);
        }
        let is_own = addresses.get(&address).is_some_and(|(until, is_own)| *is_own && now < *until);
        if !is_own && addresses.len() < MAX_ADDRESSES {
            addresses.insert(address, (now + ASKED, false));
        }
    }

    fn addresses(&self) -> MutexGuard<'_, HashMap<SocketAddr, (Instant, bool)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn is_part(datagram: &[u8]) -> bool {
    datagram.starts_with(&HEADER)
}

#[derive(Debug)]
struct Incomplete {
    id: (SocketAddr, [u8; 2]),
    parts: [Option<Vec<u8>>; MAX_PARTS],
    /// Known from the last part.
    count: Option<usize>,
}

/// Joins parts. A datagram with a lost part is lost, and is forgotten when newer ones need its place.
#[derive(Debug, Default)]
pub(super) struct Joiner(VecDeque<Incomplete>);

impl Joiner {
    /// Returns the datagram that `part` completes.
    pub(super) fn add(&mut self, from: SocketAddr, part: &[u8], splitting: &Splitting) -> Option<Vec<u8>> {
        let (&[high, low, marked], bytes) = part.strip_prefix(&HEADER)?.split_first_chunk()?;
        let id = (from, [high, low]);
        let index = usize::from(marked & !(LAST | ASKS));
        if index >= MAX_PARTS || bytes.len() > PART_BYTES {
            return None;
        }
        if marked & ASKS != 0 {
            splitting.on_asked(from);
        }
        let known = self.0.iter().position(|datagram| datagram.id == id).and_then(|at| self.0.remove(at));
        let mut datagram = known.unwrap_or_else(|| Incomplete { id, parts: Default::default(), count: None });
        datagram.parts[index] = Some(bytes.to_vec());
        datagram.count = datagram.count.or_else(|| (marked & LAST != 0).then_some(index + 1));
        let parts =
            datagram.count.and_then(|count| datagram.parts[..count].iter().cloned().collect::<Option<Vec<_>>>());
        if parts.is_none() {
            self.0.truncate(MAX_INCOMPLETE - 1);
            self.0.push_front(datagram);
        }
        parts.map(|parts| parts.concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_joined_in_any_order_and_the_receiver_follows_without_asking_back() {
        let ([here, there], address) = (<[Splitting; 2]>::default(), SocketAddr::from(([192, 0, 2, 1], 7)));
        let datagram: Vec<u8> = (0..=250).cycle().take(1200).collect();
        assert_eq!(here.split(address, &datagram), None);
        assert!(here.start(address) && !here.start(address) && here.split(address, &datagram[..PART_BYTES]).is_none());
        let (parts, mut joiner) = (here.split(address, &datagram).unwrap(), Joiner::default());
        let joined: Vec<_> = [2, 0, 0, 1].map(|index| joiner.add(address, &parts[index], &there)).into();
        assert_eq!(joined, [None, None, None, Some(datagram.clone())]);
        assert!(there.split(address, &datagram).unwrap().iter().all(|part| part[7] & ASKS == 0));
    }

    #[test]
    fn parts_from_any_number_of_senders_take_bounded_memory() {
        let (splitting, mut joiner) = (Splitting::default(), Joiner::default());
        for port in 0..3000 {
            let part = [&HEADER[..], &[0, 0, ASKS | (port % 5) as u8], &[0; PART_BYTES]].concat();
            assert_eq!(joiner.add(SocketAddr::from(([192, 0, 2, 1], port)), &part, &splitting), None);
        }
        assert_eq!((joiner.0.len(), splitting.addresses().len()), (MAX_INCOMPLETE, MAX_ADDRESSES));
    }
}
