//! What strangers can send on an encrypted link, and the contents of secret files and access files.

use keva::common::secrets::{AccessFile, Keyring, Secret, Token};
use keva::common::util::rng::Rng;
use keva::node::net::buffer::Buffer;
use keva::node::peer::seal::{Channel, Seal};

use crate::bytes::{below, input, pieces};
use crate::driver::{bounded, drive};

const PIN: &str = "sha256//mTrmvLOw88ecjdk0RMJCkXLt9oVtN32QtD/TyG0vD8o=";
const TEXT: &[u8] = b"the hello, and what follows";

/// One link, and what its dialling side has sent.
fn link(secrets: &Keyring) -> (Box<Channel>, Vec<u8>) {
    let (dialling, opening) = Seal::open(secrets.iter().next().expect("there is one"));
    let (accepted, answer) = Seal::accept(secrets, &opening).expect("the same secret");
    let (Ok(Seal::Established(mut sender)), Seal::Established(receiver)) =
        (dialling.finish(&answer), accepted)
    else {
        panic!("the handshake is over")
    };
    let mut wire = Buffer::new();
    for part in TEXT.chunks(10) {
        let mut plain = Buffer::new();
        plain.extend(part);
        sender.seal(&mut plain, &mut wire);
    }
    (receiver, wire.as_slice().to_vec())
}

fn one(rng: &mut Rng, secrets: &Keyring, openings: &[Vec<u8>]) -> bool {
    match below(rng, 4) {
        0 => {
            let bytes = input(rng, openings, &[]);
            let accepted = bounded(bytes.len(), 0, 16 << 10, || Seal::accept(secrets, &bytes).is_ok());
            assert_eq!(accepted, openings.contains(&bytes), "{bytes:?}");
            accepted
        }
        1 => {
            let (mut receiver, wire) = link(secrets);
            let bytes = input(rng, std::slice::from_ref(&wire), &[b"\xff\xff", b"\0\0"]);
            let mut heard = Vec::new();
            let mut open = |piece: &&[u8]| receiver.open(piece, |text| heard.extend_from_slice(text)).is_ok();
            let is_sound = pieces(rng, &bytes).iter().all(&mut open);
            assert!(TEXT.starts_with(&heard), "{heard:?}");
            assert!(bytes != wire || is_sound && heard == TEXT);
            is_sound
        }
        2 => {
            let token = Token::random();
            let file =
                format!("header = \"Authorization: Bearer {}\"\npinnedpubkey = \"{PIN}\"\n", token.as_str());
            let bytes = input(rng, &[file.into_bytes()], &[b"\"", b"sha256//", b" "]);
            let text = String::from_utf8_lossy(&bytes);
            let parsed = bounded(text.len(), 10, 4 << 10, || AccessFile::parse(&text));
            parsed.is_ok_and(|file| file.token.as_str().bytes().all(|byte| byte.is_ascii_graphic()))
        }
        _ => {
            let texts = [Secret::random(), Secret::random()].map(|secret| secret.to_text() + "\n");
            let corpus = [texts[0].clone().into_bytes(), texts.concat().into_bytes()];
            let bytes = input(rng, &corpus, &[b"\n", b" ", b"0", b"\r\n"]);
            let text = String::from_utf8_lossy(&bytes);
            match bounded(text.len(), 200, 4 << 10, || Keyring::parse(&text)) {
                Ok(secrets) => !secrets.is_empty(),
                Err(problem) => {
                    assert!(!problem.contains(&texts[0][..16]) && problem.len() < 200, "{problem}");
                    false
                }
            }
        }
    }
}

// For any bytes in any pieces, the receiver gets nothing that the sender did not send.
#[test]
fn seal() {
    let secrets = Keyring::parse(&Secret::random().to_text()).expect("one secret");
    let openings: Vec<Vec<u8>> = secrets.iter().cycle().take(4).map(|secret| Seal::open(secret).1).collect();
    drive("seal", 12, |rng| one(rng, &secrets, &openings));
}
