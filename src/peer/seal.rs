//! What keeps strangers from reading, changing and writing what nodes say to one another.
//!
//! ```text
//!  dials                                    accepts
//!  Opening: id (8) e (32) tag (16)  ->      knows no secret with this id: a refusal, readable for everybody
//!       <-  Answer: e (32) tag (16)         both sides have the keys now
//!  then, in both directions:  | length u16 LE | ciphertext and tag |
//! ```
//!
//! This is the Noise protocol `NNpsk0`, revision 34, whose pre-shared key comes from the cluster's secret. Inside are the
//! hello, the welcome and all frames, as bytes without borders. Each link has keys of its own: a recording cannot be read
//! by who learns the secret later. Anybody can send a recorded opening again; but only who has the keys of this very link
//! can write the hello behind it, and before that nothing on the node changes.

use snow::{Builder, HandshakeState, TransportState};

use crate::limits::SEALED_MESSAGES_PER_KEY;
use crate::net::buffer::Buffer;
use crate::peer::greeting::PROTOCOL_VERSION;
use crate::secrets::{Keyring, Secret, SecretId};

const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_SHA256";
const PROLOGUE: &[u8] = b"keva peers 1";
const ID_BYTES: usize = 8;
/// A public key and a tag.
const HANDSHAKE_BYTES: usize = 48;
/// A message's length, in front of it.
const PREFIX_BYTES: usize = 2;
const TAG_BYTES: usize = 16;
const MESSAGE_BYTES_MAX: usize = 65_535;

/// How far a link is sealed.
#[derive(Default)]
pub enum Seal {
    /// Everybody can read it.
    #[default]
    None,
    /// This side has sent the opening.
    Opening(Box<HandshakeState>),
    /// Only the two nodes can read it.
    Closed(Box<Channel>),
}

/// Both directions of a sealed link.
pub struct Channel {
    transport: TransportState,
    /// Received and not yet a whole message.
    input: Buffer,
    /// The last message that was opened.
    plain: Vec<u8>,
}

/// Why a seal does not hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SealError {
    /// No secret here has this id.
    Unknown(SecretId),
    /// What came is not what somebody with the secret has sent.
    Broken,
}

impl Seal {
    /// For the side that dials, with the opening.
    #[must_use]
    pub fn open(secret: &Secret) -> (Seal, Vec<u8>) {
        let mut handshake = handshake(secret, true);
        let mut opening = secret.id().0.to_vec();
        write_handshake(&mut handshake, &mut opening);
        (Seal::Opening(Box::new(handshake)), opening)
    }

    /// For the side that was dialled, with the answer to the opening.
    ///
    /// # Errors
    /// When that was not made by somebody with one of these secrets.
    pub fn accept(secrets: &Keyring, opening: &[u8]) -> Result<(Seal, Vec<u8>), SealError> {
        let (id, message) = opening.split_first_chunk::<ID_BYTES>().ok_or(SealError::Broken)?;
        let id = SecretId(*id);
        let secret = secrets.find(id).ok_or(SealError::Unknown(id))?;
        let mut handshake = handshake(secret, false);
        read_handshake(&mut handshake, message)?;
        let mut answer = Vec::new();
        write_handshake(&mut handshake, &mut answer);
        Ok((Seal::closed(handshake), answer))
    }

    /// The other side has answered the opening.
    ///
    /// # Errors
    /// When it does not have the secret, or that was another answer.
    pub fn finish(self, answer: &[u8]) -> Result<Seal, SealError> {
        let Seal::Opening(mut handshake) = self else { return Err(SealError::Broken) };
        read_handshake(&mut handshake, answer)?;
        Ok(Seal::closed(*handshake))
    }

    fn closed(handshake: HandshakeState) -> Seal {
        let transport = handshake.into_transport_mode().expect("two messages are the whole handshake");
        Seal::Closed(Box::new(Channel { transport, input: Buffer::new(), plain: Vec::new() }))
    }
}

impl Channel {
    /// Takes bytes from the socket and gives those that they stand for.
    ///
    /// # Errors
    /// When they are not what the other side has sent. The link must end then.
    pub fn open(&mut self, bytes: &[u8], mut give: impl FnMut(&[u8])) -> Result<(), SealError> {
        self.input.extend(bytes);
        while let Some(length) = self.input.as_slice().first_chunk::<PREFIX_BYTES>() {
            let end = PREFIX_BYTES + usize::from(u16::from_le_bytes(*length));
            let Some(message) = self.input.as_slice().get(PREFIX_BYTES..end) else { break };
            self.plain.resize(self.plain.len().max(message.len()), 0);
            let opened = self.transport.read_message(message, &mut self.plain);
            give(&self.plain[..opened.map_err(|_| SealError::Broken)?]);
            self.input.consume(end);
            // The next message's number.
            if self.transport.receiving_nonce().is_multiple_of(SEALED_MESSAGES_PER_KEY) {
                self.transport.rekey_incoming();
            }
        }
        Ok(())
    }

    /// Moves the front of `plain`, as much as one message holds, to the end of `wire`.
    pub fn seal(&mut self, plain: &mut Buffer, wire: &mut Buffer) {
        let count = plain.len().min(MESSAGE_BYTES_MAX - TAG_BYTES);
        let length = u16::try_from(count + TAG_BYTES).expect("a message's length is a u16");
        let out = wire.tail();
        out.extend_from_slice(&length.to_le_bytes());
        let start = out.len();
        out.resize(start + usize::from(length), 0);
        let written = self.transport.write_message(&plain.as_slice()[..count], &mut out[start..]);
        assert_eq!(
            written.ok(),
            Some(length.into()),
            "there is room, and a key is replaced long before it is used up"
        );
        plain.consume(count);
        if self.transport.sending_nonce().is_multiple_of(SEALED_MESSAGES_PER_KEY) {
            self.transport.rekey_outgoing();
        }
    }
}

/// Version and secret are bound into the handshake, so that nobody can put others in their place.
fn handshake(secret: &Secret, is_dialling: bool) -> HandshakeState {
    let (prologue, key) =
        ([PROLOGUE, &PROTOCOL_VERSION.to_le_bytes(), &secret.id().0].concat(), secret.peer_key());
    let builder = Builder::new(PATTERN.parse().expect("a known pattern"));
    let builder =
        builder.prologue(&prologue).and_then(|builder| builder.psk(0, &key)).expect("each is given once");
    let handshake = if is_dialling { builder.build_initiator() } else { builder.build_responder() };
    handshake.expect("nothing is missing")
}

fn write_handshake(handshake: &mut HandshakeState, out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + HANDSHAKE_BYTES, 0);
    let written = handshake.write_message(&[], &mut out[start..]);
    assert_eq!(written.ok(), Some(HANDSHAKE_BYTES), "it is this side's turn");
}

fn read_handshake(handshake: &mut HandshakeState, message: &[u8]) -> Result<(), SealError> {
    // Nothing is inside: a longer message is not ours.
    match handshake.read_message(message, &mut []) {
        Ok(0) => Ok(()),
        _ => Err(SealError::Broken),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::rng::Rng;

    fn channels() -> (Channel, Channel) {
        let secrets = Keyring::parse(&Secret::random().to_text()).expect("one secret");
        let (dialling, opening) = Seal::open(secrets.iter().next().expect("there is one"));
        let (accepted, answer) = Seal::accept(&secrets, &opening).expect("the same secret");
        let (Ok(Seal::Closed(one)), Seal::Closed(other)) = (dialling.finish(&answer), accepted) else {
            panic!("the handshake is over")
        };
        (*one, *other)
    }

    /// Seals everything, and gives the messages one by one.
    fn sealed(channel: &mut Channel, pieces: &[&[u8]]) -> Vec<Vec<u8>> {
        let seal = |piece: &&[u8]| {
            let (mut plain, mut wire) = (Buffer::new(), Buffer::new());
            plain.extend(piece);
            while !plain.is_empty() {
                channel.seal(&mut plain, &mut wire);
            }
            wire.as_slice().to_vec()
        };
        pieces.iter().map(seal).collect()
    }

    fn opened(channel: &mut Channel, wire: &[u8]) -> (Vec<u8>, Result<(), SealError>) {
        let mut out = Vec::new();
        let result = channel.open(wire, |bytes| out.extend_from_slice(bytes));
        (out, result)
    }

    /// Bytes in are bytes out, in both directions, however they are cut.
    #[test]
    fn both_sides_say_and_hear_the_same() {
        let (mut one, mut other) = channels();
        let mut rng = Rng::new(1);
        let large = vec![7; 3 * MESSAGE_BYTES_MAX];
        for number in 0..300_u64 {
            let text = if number % 100 == 0 { &large[..] } else { &number.to_le_bytes() };
            let wire = sealed(&mut one, &[text]).concat();
            let cut = rng.range(0, wire.len() as u64) as usize;
            let (mut heard, first) = opened(&mut other, &wire[..cut]);
            let (rest, second) = opened(&mut other, &wire[cut..]);
            heard.extend(rest);
            assert_eq!((first, second), (Ok(()), Ok(())), "message {number}");
            assert!(heard == text, "message {number}");
        }
        let back = sealed(&mut other, &[b"heard"]).concat();
        assert_eq!(opened(&mut one, &back), (b"heard".to_vec(), Ok(())));
    }

    #[test]
    fn what_was_changed_on_the_way_is_not_heard() {
        let texts: [&[u8]; 3] = [b"one", b"two", b"three"];
        for bit in 0..(PREFIX_BYTES + 3 + TAG_BYTES) * 8 {
            let (mut one, mut other) = channels();
            let mut wire = sealed(&mut one, &texts).concat();
            wire[bit / 8] ^= 1 << (bit % 8);
            let (heard, _) = opened(&mut other, &wire);
            assert!(heard.is_empty(), "bit {bit}: {heard:?}");
        }
        for order in [[1, 0, 2], [0, 0, 1], [0, 2, 2]] {
            let (mut one, mut other) = channels();
            let messages = sealed(&mut one, &texts);
            let wire = order.map(|position| messages[position].clone()).concat();
            let (heard, result) = opened(&mut other, &wire);
            assert_eq!(result, Err(SealError::Broken), "{order:?}");
            assert!(b"one".starts_with(&heard), "{order:?}: {heard:?}");
        }
        for length in [0, 16, u16::MAX] {
            let (_, mut other) = channels();
            let wire = [length.to_le_bytes().to_vec(), vec![0; length.into()]].concat();
            assert_eq!(opened(&mut other, &wire), (Vec::new(), Err(SealError::Broken)), "{length} bytes");
        }
    }

    /// Every damaged, short or long handshake is refused.
    #[test]
    fn only_the_secret_opens() {
        let secrets = Keyring::parse(&Secret::random().to_text()).expect("one secret");
        let secret = secrets.iter().next().expect("there is one");
        let (_, opening) = Seal::open(secret);
        for bit in 0..opening.len() * 8 {
            let mut damaged = opening.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Seal::accept(&secrets, &damaged).is_err(), "bit {bit}");
        }
        for bytes in [&opening[..0], &opening[..ID_BYTES], &opening[..55], &[&opening[..], &[0]].concat()] {
            assert_eq!(Seal::accept(&secrets, bytes).err(), Some(SealError::Broken), "{} bytes", bytes.len());
        }
        let (_, answer) = Seal::accept(&secrets, &opening).expect("the same secret");
        for bit in 0..answer.len() * 8 {
            let mut damaged = answer.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Seal::open(secret).0.finish(&damaged).is_err(), "bit {bit}");
        }
        assert!(Seal::open(secret).0.finish(&answer).is_err(), "an answer to another opening");
        let other = Secret::random();
        let (_, foreign) = Seal::open(&other);
        assert_eq!(Seal::accept(&secrets, &foreign).err(), Some(SealError::Unknown(other.id())));
    }
}
