//! Sealing a link: encrypting and authenticating it with the cluster's secret.
//!
//! ```text
//!  dials                                    accepts
//!  Opening: id (8) e (32) tag (16)  ->      if it has no secret with this ID: a plaintext refusal
//!       <-  Answer: e (32) tag (16)         both sides now have the keys
//!  then, in both directions:  | length u16 LE | ciphertext and tag |
//! ```
//!
//! This is the Noise protocol `NNpsk0`, revision 34, with a pre-shared key derived from the cluster's secret.
//! The hello, the welcome and all frames travel inside it as one byte stream.
//!
//! Each link has its own keys, so an attacker who learns the secret later cannot read a recording. An
//! attacker can replay a recorded opening, but cannot write the hello after it without this link's keys. The
//! node changes no state before the hello.

use snow::resolvers::{BoxedCryptoResolver, DefaultResolver};
use snow::{Builder, HandshakeState, TransportState};

use crate::common::secrets::{Keyring, Secret, SecretId};
use crate::node::net::buffer::Buffer;
use crate::node::peer::greeting::PROTOCOL_VERSION;

/// Encrypted messages in one direction of a peer link after which the key is replaced.
pub const SEALED_MESSAGES_PER_KEY: u64 = 1 << 16;

const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_SHA256";
const PROLOGUE: &[u8] = b"keva peers 1";
const ID_BYTES: usize = 8;
/// The length of a handshake message: a public key and a tag.
const HANDSHAKE_BYTES: usize = 48;
/// The length field before each message.
const PREFIX_BYTES: usize = 2;
const TAG_BYTES: usize = 16;
const MESSAGE_BYTES_MAX: usize = 65_535;

/// The encryption state of a link.
#[derive(Default)]
pub enum Seal {
    /// The link is plaintext.
    #[default]
    None,
    /// This side has sent the first message of the encryption handshake.
    Opening(Box<HandshakeState>),
    /// The handshake is complete: only the two nodes can read the link.
    Established(Box<Channel>),
}

/// Both directions of a sealed link.
pub struct Channel {
    transport: TransportState,
    /// Received bytes that are not yet a complete message.
    input: Buffer,
    /// The last decrypted message.
    plain: Vec<u8>,
}

/// Why a handshake or a message was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SealError {
    /// This node has no secret with this ID.
    Unknown(SecretId),
    /// The bytes were not produced with the secret, or were changed in transit.
    Broken,
}

impl Seal {
    /// Starts the handshake on the dialling side. Also returns the opening to send.
    #[must_use]
    pub fn open(secret: &Secret) -> (Seal, Vec<u8>) {
        let mut handshake = handshake(secret, true, ciphers());
        let mut opening = secret.id().0.to_vec();
        write_handshake(&mut handshake, &mut opening);
        (Seal::Opening(Box::new(handshake)), opening)
    }

    /// Completes the handshake on the accepting side. Also returns the answer to send.
    ///
    /// # Errors
    /// If the opening was not produced with one of these secrets.
    pub fn accept(secrets: &Keyring, opening: &[u8]) -> Result<(Seal, Vec<u8>), SealError> {
        let (id, message) = opening.split_first_chunk::<ID_BYTES>().ok_or(SealError::Broken)?;
        let id = SecretId(*id);
        let secret = secrets.find(id).ok_or(SealError::Unknown(id))?;

        let mut handshake = handshake(secret, false, ciphers());
        read_handshake(&mut handshake, message)?;
        let mut answer = Vec::new();
        write_handshake(&mut handshake, &mut answer);
        Ok((Seal::established(handshake), answer))
    }

    /// Completes the handshake on the dialling side.
    ///
    /// # Errors
    /// If the other side does not have the secret, or the answer belongs to another opening.
    pub fn finish(self, answer: &[u8]) -> Result<Seal, SealError> {
        let Seal::Opening(mut handshake) = self else { return Err(SealError::Broken) };
        read_handshake(&mut handshake, answer)?;
        Ok(Seal::established(*handshake))
    }

    fn established(handshake: HandshakeState) -> Seal {
        let transport = handshake.into_transport_mode().expect("two messages are the whole handshake");
        Seal::Established(Box::new(Channel { transport, input: Buffer::new(), plain: Vec::new() }))
    }
}

impl Channel {
    /// Decrypts bytes from the socket, and passes the plaintext of each complete message to `give`.
    ///
    /// # Errors
    /// If a message fails authentication. The link must then be closed.
    pub fn open(&mut self, bytes: &[u8], mut give: impl FnMut(&[u8])) -> Result<(), SealError> {
        self.input.extend(bytes);
        while let Some(length) = self.input.as_slice().first_chunk::<PREFIX_BYTES>() {
            let end = PREFIX_BYTES + usize::from(u16::from_le_bytes(*length));
            let Some(message) = self.input.as_slice().get(PREFIX_BYTES..end) else { break };

            if self.plain.len() < message.len() {
                self.plain.resize(message.len(), 0);
            }
            let len = self.transport.read_message(message, &mut self.plain).map_err(|_| SealError::Broken)?;
            give(&self.plain[..len]);
            self.input.consume(end);

            // The nonce is the number of the next message.
            if self.transport.receiving_nonce().is_multiple_of(SEALED_MESSAGES_PER_KEY) {
                self.transport.rekey_incoming();
            }
        }
        Ok(())
    }

    /// Encrypts as much of `plain` as fits in one message, and moves it to the end of `wire`.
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
            "the buffer is large enough, and keys are replaced long before their nonces run out"
        );
        plain.consume(count);

        if self.transport.sending_nonce().is_multiple_of(SEALED_MESSAGES_PER_KEY) {
            self.transport.rekey_outgoing();
        }
    }
}

/// The implementations of the ciphers. The ciphers of `ring` give the same bytes as the default ones, with a fifth of
/// the instructions.
#[cfg(feature = "tls")]
fn ciphers() -> BoxedCryptoResolver {
    use snow::resolvers::{FallbackResolver, RingResolver};
    Box::new(FallbackResolver::new(Box::new(RingResolver), Box::new(DefaultResolver)))
}

#[cfg(not(feature = "tls"))]
fn ciphers() -> BoxedCryptoResolver {
    Box::new(DefaultResolver)
}

/// Creates the state of a Noise handshake. The prologue binds the protocol version and the secret's ID to the
/// handshake, so an attacker cannot substitute others.
fn handshake(secret: &Secret, is_dialling: bool, ciphers: BoxedCryptoResolver) -> HandshakeState {
    let prologue = [PROLOGUE, &PROTOCOL_VERSION.to_le_bytes(), &secret.id().0].concat();
    let key = secret.peer_key();

    let pattern = PATTERN.parse().expect("a known pattern");
    let builder = Builder::with_resolver(pattern, ciphers).prologue(&prologue).expect("each is set once");
    let builder = builder.psk(0, &key).expect("each is set once");
    let handshake = if is_dialling { builder.build_initiator() } else { builder.build_responder() };
    handshake.expect("all parameters are set")
}

fn write_handshake(handshake: &mut HandshakeState, out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + HANDSHAKE_BYTES, 0);
    let written = handshake.write_message(&[], &mut out[start..]);
    assert_eq!(written.ok(), Some(HANDSHAKE_BYTES), "it is this side's turn");
}

fn read_handshake(handshake: &mut HandshakeState, message: &[u8]) -> Result<(), SealError> {
    // Handshake messages have no payload, so a longer message is invalid.
    match handshake.read_message(message, &mut []) {
        Ok(0) => Ok(()),
        _ => Err(SealError::Broken),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::rng::Rng;

    fn channels() -> (Channel, Channel) {
        let secrets = Keyring::parse(&Secret::random().to_text()).expect("one secret");
        let secret = secrets.iter().next().expect("one secret");
        let (dialling, opening) = Seal::open(secret);
        let (accepted, answer) = Seal::accept(&secrets, &opening).expect("the same secret");
        let finished = dialling.finish(&answer).expect("the answer belongs to the opening");
        (channel_of(finished), channel_of(accepted))
    }

    fn channel_of(seal: Seal) -> Channel {
        let Seal::Established(channel) = seal else { panic!("the handshake is over") };
        *channel
    }

    /// Encrypts each piece, and returns the ciphertexts.
    fn sealed(channel: &mut Channel, pieces: &[&[u8]]) -> Vec<Vec<u8>> {
        let mut ciphertexts = Vec::new();
        for piece in pieces {
            let mut plain = Buffer::new();
            let mut wire = Buffer::new();
            plain.extend(piece);
            while !plain.is_empty() {
                channel.seal(&mut plain, &mut wire);
            }
            ciphertexts.push(wire.as_slice().to_vec());
        }
        ciphertexts
    }

    fn opened(channel: &mut Channel, wire: &[u8]) -> (Vec<u8>, Result<(), SealError>) {
        let mut out = Vec::new();
        let result = channel.open(wire, |bytes| out.extend_from_slice(bytes));
        (out, result)
    }

    /// The plaintext arrives unchanged in both directions, wherever the ciphertext is split.
    #[test]
    fn plaintext_arrives_unchanged() {
        let (mut dialler, mut acceptor) = channels();
        let mut rng = Rng::new(1);
        let large = vec![7; 3 * MESSAGE_BYTES_MAX];
        for number in 0..300_u64 {
            let text = if number % 100 == 0 { &large[..] } else { &number.to_le_bytes() };
            let wire = sealed(&mut dialler, &[text]).concat();
            let cut = rng.range(0, wire.len() as u64) as usize;
            let (mut received, first) = opened(&mut acceptor, &wire[..cut]);
            let (rest, second) = opened(&mut acceptor, &wire[cut..]);
            received.extend(rest);
            assert_eq!(first, Ok(()), "message {number}");
            assert_eq!(second, Ok(()), "message {number}");
            assert!(received == text, "message {number}");
        }

        let back = sealed(&mut acceptor, &[b"received"]).concat();
        assert_eq!(opened(&mut dialler, &back), (b"received".to_vec(), Ok(())));
    }

    /// This build's cipher implementation must work with the default one, even after a change of keys. Earlier
    /// releases, and builds without TLS, use the default one.
    #[test]
    fn both_sets_of_ciphers_agree_through_a_change_of_keys() {
        let secret = Secret::random();
        let mut dialling = handshake(&secret, true, ciphers());
        let mut accepting = handshake(&secret, false, Box::new(DefaultResolver));
        let (mut opening, mut answer) = (Vec::new(), Vec::new());
        write_handshake(&mut dialling, &mut opening);
        read_handshake(&mut accepting, &opening).expect("the same secret");
        write_handshake(&mut accepting, &mut answer);
        read_handshake(&mut dialling, &answer).expect("the same secret");

        let [mut one, mut other] = [dialling, accepting].map(Seal::established).map(channel_of);
        for _ in 0..2 {
            let wire = sealed(&mut one, &[b"text"]).concat();
            assert_eq!(opened(&mut other, &wire), (b"text".to_vec(), Ok(())));
            one.transport.rekey_outgoing();
            other.transport.rekey_incoming();
            let wire = sealed(&mut one, &[b"with the next key"]).concat();
            assert_eq!(opened(&mut other, &wire), (b"with the next key".to_vec(), Ok(())));
            std::mem::swap(&mut one, &mut other);
        }
    }

    #[test]
    fn tampered_messages_are_rejected() {
        let texts: [&[u8]; 3] = [b"one", b"two", b"three"];
        for bit in 0..(PREFIX_BYTES + 3 + TAG_BYTES) * 8 {
            let (mut dialler, mut acceptor) = channels();
            let mut wire = sealed(&mut dialler, &texts).concat();
            wire[bit / 8] ^= 1 << (bit % 8);
            let (received, _) = opened(&mut acceptor, &wire);
            assert!(received.is_empty(), "bit {bit}: {received:?}");
        }

        for order in [[1, 0, 2], [0, 0, 1], [0, 2, 2]] {
            let (mut dialler, mut acceptor) = channels();
            let messages = sealed(&mut dialler, &texts);
            let wire = order.map(|position| messages[position].clone()).concat();
            let (received, result) = opened(&mut acceptor, &wire);
            assert_eq!(result, Err(SealError::Broken), "{order:?}");
            assert!(b"one".starts_with(&received), "{order:?}: {received:?}");
        }

        for length in [0, 16, u16::MAX] {
            let (_, mut acceptor) = channels();
            let wire = [length.to_le_bytes().to_vec(), vec![0; length.into()]].concat();
            assert_eq!(opened(&mut acceptor, &wire), (Vec::new(), Err(SealError::Broken)), "{length} bytes");
        }
    }

    /// Every damaged, short or long handshake is refused.
    #[test]
    fn the_handshake_needs_the_secret() {
        let secrets = Keyring::parse(&Secret::random().to_text()).expect("one secret");
        let secret = secrets.iter().next().expect("one secret");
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
