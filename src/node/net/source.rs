//! The source of a poll event, packed into mio's token.

use mio::Token;

use crate::node::net::slab::{KEY_BITS, Key};

/// Where an event comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// The listening socket for clients.
    ClientListener,
    /// The listening socket for peers.
    PeerListener,
    /// A signal has arrived.
    Signals,
    /// A disk thread has finished its job.
    Disk,
    /// A client's connection.
    Client(Key),
    /// A peer's link.
    PeerLink(Key),
}

const KIND_FIXED: usize = 0;
const KIND_CLIENT: usize = 1;
const KIND_PEER_LINK: usize = 2;

impl From<Source> for Token {
    fn from(source: Source) -> Token {
        let (kind, number) = match source {
            Source::ClientListener => (KIND_FIXED, 0),
            Source::PeerListener => (KIND_FIXED, 1),
            Source::Signals => (KIND_FIXED, 2),
            Source::Disk => (KIND_FIXED, 3),
            Source::Client(key) => (KIND_CLIENT, key.0 as usize),
            Source::PeerLink(key) => (KIND_PEER_LINK, key.0 as usize),
        };
        Token(kind << KEY_BITS | number)
    }
}

impl Source {
    /// The source that was packed into `token`.
    ///
    /// # Panics
    /// If `token` was not made from a source. The kernel returns only tokens that were registered.
    #[must_use]
    pub fn of(token: Token) -> Source {
        let kind = token.0 >> KEY_BITS;
        let number = token.0 & ((1 << KEY_BITS) - 1);
        match (kind, number) {
            (KIND_FIXED, 0) => Source::ClientListener,
            (KIND_FIXED, 1) => Source::PeerListener,
            (KIND_FIXED, 2) => Source::Signals,
            (KIND_FIXED, 3) => Source::Disk,
            (KIND_CLIENT, key) => Source::Client(Key(key as u32)),
            (KIND_PEER_LINK, key) => Source::PeerLink(Key(key as u32)),
            _ => panic!("an event with the token {} that was never registered", token.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_source_survives_packing_and_fits_32_bits() {
        let largest = Key((1 << KEY_BITS) - 1);
        let smallest = Key(0);
        let sources = [
            Source::ClientListener,
            Source::PeerListener,
            Source::Signals,
            Source::Disk,
            Source::Client(smallest),
            Source::Client(largest),
            Source::PeerLink(smallest),
            Source::PeerLink(largest),
        ];
        for source in sources {
            let token = Token::from(source);
            assert_eq!(Source::of(token), source);
            assert!(u32::try_from(token.0).is_ok(), "{source:?} on a 32-bit host");
        }
    }
}
