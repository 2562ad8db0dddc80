//! Reads a TOML file of settings. A number or a date keeps the text that the file has.

use std::rc::Rc;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::tools::import::entry::Entry;
use crate::tools::import::tree::{Budget, Field, Node, flatten};

/// Parses a TOML file, and returns its keys. An error quotes no value, because values are often passwords.
pub(super) fn read(text: &str) -> Result<Vec<Entry>, String> {
    let table = DeTable::parse(text).map_err(|error| {
        let position = error.span().map_or(0, |span| span.start.min(text.len()));
        let line = memchr::memchr_iter(b'\n', &text.as_bytes()[..position]).count() + 1;
        format!("line {line}: it is not valid TOML: {}", error.message().replace(char::is_control, " "))
    })?;
    flatten(&fields_of(table.into_inner(), text), &mut Budget::for_file(text))
}

/// The fields of a table, in the order of the file.
fn fields_of(table: DeTable<'_>, text: &str) -> Vec<Field> {
    let mut fields = Vec::from_iter(table);
    fields.sort_by_key(|(name, _)| name.span().start);
    fields.into_iter().map(|(name, value)| (Rc::from(name.into_inner()), node_of(value, text))).collect()
}

/// The parser has limited the depth.
fn node_of(value: Spanned<DeValue<'_>>, text: &str) -> Rc<Node> {
    let span = value.span();
    Rc::new(match value.into_inner() {
        DeValue::String(string) => Node::Text(string.into_owned()),
        DeValue::Array(items) => Node::List(items.into_iter().map(|item| node_of(item, text)).collect()),
        DeValue::Table(table) => Node::Mapping(fields_of(table, text)),
        DeValue::Integer(_) | DeValue::Float(_) | DeValue::Boolean(_) | DeValue::Datetime(_) => {
            Node::Bare(text[span].to_owned())
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_become_folders_and_scalars_keep_their_text() {
        let text = "version = 1.10\nat = 2027-01-10 08:00:00Z\n[db]\nsize = 1_000\nname = \"a\\tb\"\n\
                    [[hosts]]\nport = 80\nmode = 0o644\n";
        let pair = |entry: Entry| format!("{}={}", entry.key, String::from_utf8_lossy(&entry.value));
        let pairs: Vec<String> = read(text).expect("it is TOML").into_iter().map(pair).collect();
        let hosts = r#"hosts=[{"port":80,"mode":"0o644"}]"#;
        assert_eq!(
            pairs,
            ["version=1.10", "at=2027-01-10 08:00:00Z", "db/size=1_000", "db/name=a\tb", hosts]
        );
    }

    #[test]
    fn an_error_names_its_line_and_no_value() {
        let problem = read("a = 1\npassword = hunter2\n").expect_err("the string lacks its quotes");
        assert!(
            problem.starts_with("line 2: it is not valid TOML") && !problem.contains("hunter2"),
            "{problem}"
        );
    }
}
