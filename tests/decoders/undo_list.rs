//! The list by which a pull goes back. Its paths are deleted and replaced.

use std::collections::BTreeMap;
use std::ffi::OsString;

use keva::common::util::rng::Rng;
use keva::tools::UndoList;

use crate::bytes::{below, input, one_in, pick};
use crate::driver::{bounded, drive};

const RELEASED: &[u8] = include_bytes!("../process/releases/stored/ae888d8-pull/.keva-pull-old/list");
/// serde reserves at most 1 MiB for a length that it has read: here for one list, and one path in it.
const RESERVED_BYTES_MAX: usize = 2 << 20;

/// The paths of each field.
type Fields = BTreeMap<String, Vec<OsString>>;

/// A well-formed list with one more path, which may lead anywhere.
fn with_forged_path(rng: &mut Rng) -> Vec<u8> {
    let mut fields: Fields = rmp_serde::from_slice(RELEASED).expect("a release wrote it");
    let path: String = (0..below(rng, 5)).map(|_| *pick(rng, &["a", "/", ".", ".."])).collect();
    let position = below(rng, fields.len());
    fields.values_mut().nth(position).expect("it is one of them").push(path.into());
    rmp_serde::to_vec(&fields).expect("plain data")
}

fn one(rng: &mut Rng, corpus: &[Vec<u8>]) -> bool {
    let words: [&[u8]; 3] = [b"\xa4Unix", b"\xa7Windows", b"\xdd\xff\xff\xff\xff"];
    let bytes = if one_in(rng, 4) { with_forged_path(rng) } else { input(rng, corpus, &words) };
    let parsed = bounded(bytes.len(), 16, RESERVED_BYTES_MAX + 4096, || UndoList::parse(&bytes));
    let Some(list) = parsed else { return false };

    let written = rmp_serde::to_vec_named(&list).expect("plain data");
    assert!(bytes != RELEASED || written == RELEASED, "the format has changed");
    let fields: Fields = rmp_serde::from_slice(&written).expect("it was just written");
    for path in fields.values().flatten() {
        let path = path.to_string_lossy();
        let names: Vec<&str> = path.split('/').collect();
        assert!(
            !matches!(names[0], "" | ".") && !names.contains(&".."),
            "{path:?} is not below the directory"
        );
    }
    true
}

/// A list is refused, or all its paths are below the directory.
#[test]
fn undo_list() {
    let corpus = [RELEASED.to_vec()];
    drive("undo_list", 1, |rng| one(rng, &corpus));
}
