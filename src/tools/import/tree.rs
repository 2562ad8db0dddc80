//! The tree of a YAML or TOML file, and the keys that it gives: `db: {port: 5432}` gives the key `db/port`.
//!
//! An alias of YAML shares its node, so a short file can stand for a huge tree. A budget bounds the work on it.

use std::rc::Rc;

use crate::common::limits::KEY_BYTES_MAX;
use crate::tools::import::entry::{DEPTH_MAX, Doubt, Entry, TOO_DEEP, check_count};

/// The bytes that a file may give beyond [`BYTES_PER_FILE_BYTE`] times its own size.
const EXPANSION_BYTES_MAX: usize = 64 << 20;
/// Without aliases, a file gives more than its size only because each key repeats the names of its folders.
const BYTES_PER_FILE_BYTE: usize = 16;
/// What the visit of a node costs, apart from its text.
const NODE_BYTES: usize = 16;

/// A name in a mapping, with its value.
pub(super) type Field = (Rc<str>, Rc<Node>);

/// A value of the file.
#[derive(Debug)]
pub(super) enum Node {
    /// A string.
    Text(String),
    /// A scalar without quotes, as it is written, such as `1.10` or `NO`.
    Bare(String),
    Null,
    List(Vec<Rc<Node>>),
    Mapping(Vec<Field>),
}

/// The bytes that the reading of a file may still produce.
pub(super) struct Budget(usize);

impl Budget {
    pub(super) fn for_file(text: &str) -> Budget {
        Budget(text.len().saturating_mul(BYTES_PER_FILE_BYTE).saturating_add(EXPANSION_BYTES_MAX))
    }

    /// Pays for one node with this much text.
    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), String> {
        let Some(left) = self.0.checked_sub(bytes + NODE_BYTES) else {
            let limit = EXPANSION_BYTES_MAX >> 20;
            return Err(format!("its aliases or nested names add more than {limit} MiB; split the file"));
        };
        self.0 = left;
        Ok(())
    }
}

/// Turns the fields at the top of a file into keys, in their order.
pub(super) fn flatten(fields: &[Field], budget: &mut Budget) -> Result<Vec<Entry>, String> {
    let mut entries = Vec::new();
    add_fields(fields, "", 1, budget, &mut entries)?;
    Ok(entries)
}

fn add_fields(
    fields: &[Field],
    folder: &str,
    depth: usize,
    budget: &mut Budget,
    entries: &mut Vec<Entry>,
) -> Result<(), String> {
    if depth > DEPTH_MAX || folder.len() > KEY_BYTES_MAX {
        return Err(TOO_DEEP.into());
    }
    for (name, node) in fields {
        budget.spend(folder.len() + name.len())?;
        let mut entry = Entry { key: format!("{folder}{name}"), ..Entry::default() };
        match &**node {
            Node::Mapping(inner) => {
                add_fields(inner, &format!("{}/", entry.key), depth + 1, budget, entries)?;
                continue;
            }
            Node::Text(text) | Node::Bare(text) => {
                budget.spend(text.len())?;
                entry.value = text.as_bytes().to_vec();
            }
            Node::Null => entry.doubt = Some(Doubt::Null),
            Node::List(_) => write_json(node, budget, &mut entry.value)?,
        }
        entries.push(entry);
        check_count(entries.len())?;
    }
    Ok(())
}

/// Writes a node as JSON without spaces. A bare scalar that JSON lacks, such as `01234`, becomes a string.
fn write_json(node: &Node, budget: &mut Budget, out: &mut Vec<u8>) -> Result<(), String> {
    budget.spend(0)?;
    match node {
        Node::Null => out.extend_from_slice(b"null"),
        Node::Bare(text) if is_json_scalar(text) => {
            budget.spend(text.len())?;
            out.extend_from_slice(text.as_bytes());
        }
        Node::Text(text) | Node::Bare(text) => write_string(text, budget, out)?,
        Node::List(items) => {
            out.push(b'[');
            for (position, item) in items.iter().enumerate() {
                if position > 0 {
                    out.push(b',');
                }
                write_json(item, budget, out)?;
            }
            out.push(b']');
        }
        Node::Mapping(fields) => {
            out.push(b'{');
            for (position, (name, value)) in fields.iter().enumerate() {
                if position > 0 {
                    out.push(b',');
                }
                write_string(name, budget, out)?;
                out.push(b':');
                write_json(value, budget, out)?;
            }
            out.push(b'}');
        }
    }
    Ok(())
}

fn write_string(text: &str, budget: &mut Budget, out: &mut Vec<u8>) -> Result<(), String> {
    budget.spend(text.len())?;
    serde_json::to_writer(out, text).expect("writing to memory cannot fail");
    Ok(())
}

fn is_json_scalar(text: &str) -> bool {
    matches!(text, "true" | "false") || text.parse::<serde_json::Number>().is_ok()
}
