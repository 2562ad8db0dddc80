//! Reads a YAML file of settings.
//!
//! It takes the parser's events, and gives no scalar a type. So `1.10`, `NO` and `01234` keep their text. Its errors quote
//! no value, because values are often passwords.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput, Tag};

use crate::tools::import::entry::{DEPTH_MAX, Entry, TOO_DEEP};
use crate::tools::import::tree::{Budget, Field, Node, flatten};
use crate::tools::terminal::table::quoted;

/// The name whose value is merged into the mapping that has it.
const MERGE: &str = "<<";
/// The tags of YAML's core schema that leave a node as it is written.
const PLAIN_TAGS: [&str; 7] = ["str", "int", "float", "bool", "null", "map", "seq"];
/// The number that the parser gives a node without an anchor.
const NO_ANCHOR: usize = 0;

/// Parses a YAML file with one document, and returns its keys in order.
pub(crate) fn read(text: &str) -> Result<Vec<Entry>, String> {
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
        line: 1,
        anchors: BTreeMap::new(),
        deepest: 0,
        budget: Budget::for_file(text),
    };
    let root = reader.read_stream().map_err(|problem| format!("line {}: {problem}", reader.line))?;
    match root.as_deref() {
        None => Ok(Vec::new()),
        Some(Node::Mapping(fields)) => flatten(fields, &mut reader.budget),
        Some(_) => Err(String::from("it must be a mapping, with lines such as NAME: VALUE")),
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The line of the last event.
    line: usize,
    /// The complete nodes that have an anchor, each with the number of its levels.
    anchors: BTreeMap<usize, (Rc<Node>, usize)>,
    /// The greatest depth within the node that is being read. It counts the levels that aliases add.
    deepest: usize,
    budget: Budget,
}

impl<'a> Reader<'a> {
    fn next_event(&mut self) -> Result<Event<'a>, String> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => {
                self.line = span.start.line();
                Ok(event)
            }
            Some(Err(error)) => {
                self.line = error.marker().line();
                Err(format!("it is not valid YAML: {}", error.info().replace(char::is_control, "?")))
            }
            None => Ok(Event::StreamEnd),
        }
    }

    /// Reads the only document that is not empty, if there is one.
    fn read_stream(&mut self) -> Result<Option<Rc<Node>>, String> {
        let mut root = None;
        loop {
            match self.next_event()? {
                Event::StreamEnd => return Ok(root),
                Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd | Event::Nothing => {}
                Event::Scalar(text, ScalarStyle::Plain, ..) if is_null(&text) => {}
                _ if root.is_some() => {
                    return Err(String::from(
                        "a second document begins; give each document a file of its own",
                    ));
                }
                event => root = Some(self.read_node(event, 1)?),
            }
        }
    }

    /// Reads the node that begins with `event`.
    fn read_node(&mut self, event: Event<'a>, depth: usize) -> Result<Rc<Node>, String> {
        let deepest_outside = std::mem::take(&mut self.deepest);
        self.reach(depth)?;
        let (node, anchor) = match event {
            Event::Alias(anchor) => {
                let (node, levels) =
                    self.anchors.get(&anchor).cloned().ok_or("an alias is part of its own anchor")?;
                self.reach(depth + levels)?;
                (node, NO_ANCHOR)
            }
            Event::Scalar(text, style, anchor, tag) => {
                check_tag(tag.as_deref())?;
                (Rc::new(scalar(text.into_owned(), style, tag.as_deref())), anchor)
            }
            Event::SequenceStart(anchor, tag) => {
                check_tag(tag.as_deref())?;
                (Rc::new(self.read_list(depth)?), anchor)
            }
            Event::MappingStart(anchor, tag) => {
                check_tag(tag.as_deref())?;
                (Rc::new(self.read_mapping(depth)?), anchor)
            }
            _ => return Err(String::from("it is not valid YAML: a value is missing")),
        };

        if anchor != NO_ANCHOR {
            self.anchors.insert(anchor, (Rc::clone(&node), self.deepest - depth));
        }
        self.deepest = self.deepest.max(deepest_outside);
        Ok(node)
    }

    /// Notes that the tree has a node at this depth. Its scalars are one level below the deepest mapping.
    fn reach(&mut self, depth: usize) -> Result<(), String> {
        if depth > DEPTH_MAX + 1 {
            return Err(TOO_DEEP.into());
        }
        self.deepest = self.deepest.max(depth);
        Ok(())
    }

    fn read_list(&mut self, depth: usize) -> Result<Node, String> {
        let mut items = Vec::new();
        loop {
            match self.next_event()? {
                Event::SequenceEnd => return Ok(Node::List(items)),
                event => items.push(self.read_node(event, depth + 1)?),
            }
        }
    }

    fn read_mapping(&mut self, depth: usize) -> Result<Node, String> {
        let mut names: BTreeSet<Rc<str>> = BTreeSet::new();
        let mut fields: Vec<Field> = Vec::new();
        let mut merged = None;
        loop {
            let event = self.next_event()?;
            if event == Event::MappingEnd {
                break;
            }
            if matches!(&event, Event::Scalar(text, ScalarStyle::Plain, _, None) if text == MERGE) {
                if merged.is_some() {
                    return Err(format!(
                        "{MERGE} occurs twice in one mapping; write {MERGE}: [*first, *second]"
                    ));
                }
                merged = Some(self.read_value(depth)?);
                continue;
            }

            let name = self.read_name(event, depth)?;
            if !names.insert(Rc::clone(&name)) {
                return Err(format!("the name {} occurs twice in one mapping; delete one", quoted(&name)));
            }
            fields.push((name, self.read_value(depth)?));
        }

        // A mapping's own names win, and then those of the earlier source.
        for source in merged.as_ref().map(merge_sources).unwrap_or_default() {
            let Node::Mapping(inherited) = &**source else {
                return Err(format!(
                    "{MERGE} in the mapping that ends here needs a mapping, or a list of mappings"
                ));
            };
            self.budget.spend(0)?;
            for (name, value) in inherited {
                self.budget.spend(name.len())?;
                if names.insert(Rc::clone(name)) {
                    fields.push((Rc::clone(name), Rc::clone(value)));
                }
            }
        }
        Ok(Node::Mapping(fields))
    }

    /// Reads a name of the mapping at `depth`. A name such as `null` stays as it is written.
    fn read_name(&mut self, event: Event<'a>, depth: usize) -> Result<Rc<str>, String> {
        let written = match &event {
            Event::Scalar(text, ScalarStyle::Plain, ..) if text.trim() != text => {
                return Err(String::from(
                    "a name begins or ends with a space such as the no-break space; type it again",
                ));
            }
            Event::Scalar(text, ..) => Some(Rc::from(&**text)),
            _ => None,
        };
        let name: Rc<str> = match (&*self.read_node(event, depth + 1)?, written) {
            (_, Some(written)) => written,
            (Node::Text(text) | Node::Bare(text), None) => Rc::from(text.as_str()),
            _ => {
                return Err(String::from(
                    "a name must be text; put quotes around a value that begins with {",
                ));
            }
        };
        self.budget.spend(name.len())?;
        Ok(name)
    }

    fn read_value(&mut self, depth: usize) -> Result<Rc<Node>, String> {
        let event = self.next_event()?;
        self.read_node(event, depth + 1)
    }
}

fn merge_sources(value: &Rc<Node>) -> &[Rc<Node>] {
    match &**value {
        Node::List(items) => items,
        _ => std::slice::from_ref(value),
    }
}

fn is_null(text: &str) -> bool {
    matches!(text, "" | "~" | "null" | "Null" | "NULL")
}

fn scalar(text: String, style: ScalarStyle, tag: Option<&Tag>) -> Node {
    let is_string = tag.is_some_and(|tag| !tag.is_yaml_core_schema() || tag.suffix == "str");
    if style != ScalarStyle::Plain || is_string {
        Node::Text(text)
    } else if is_null(&text) {
        Node::Null
    } else {
        Node::Bare(text)
    }
}

/// Refuses a tag that asks for more than the text, such as `!!binary` or Ansible's `!vault`. It names no tag, because a
/// password that begins with `!` looks like one.
fn check_tag(tag: Option<&Tag>) -> Result<(), String> {
    match tag {
        Some(tag) if !tag.is_yaml_core_schema() || !PLAIN_TAGS.contains(&tag.suffix.as_str()) => {
            Err(String::from("keva cannot apply a tag; if the value begins with !, put quotes around it"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<String> {
        let pair = |entry: Entry| format!("{}={}", entry.key, String::from_utf8_lossy(&entry.value));
        read(text).expect(text).into_iter().map(pair).collect()
    }

    #[test]
    fn scalars_keep_their_text_and_lists_become_json() {
        let text = "version: 1.10\r\nland: NO\r\ndb:\r\n  zip: 01234\r\n  null: ~\r\n  text: |\r\n    a\r\n    b\r\n\
                    list: [1.10, 01234, NO, true, 'true', ~, {a: b}]\r\n---\r\n";
        let list = r#"list=[1.10,"01234","NO",true,"true",null,{"a":"b"}]"#;
        assert_eq!(
            pairs(text),
            ["version=1.10", "land=NO", "db/zip=01234", "db/null=", "db/text=a\nb\n", list]
        );
    }

    #[test]
    fn own_names_win_over_merged_ones_and_earlier_sources_over_later_ones() {
        let text = "a: &a {x: 1, y: &one 1}\nb: &b {y: 2, z: 2}\nc:\n  <<: [*a, *b]\n  x: 3\n  '<<': *one\n";
        assert_eq!(pairs(text)[4..], ["c/x=3", "c/<<=1", "c/y=1", "c/z=2"]);
    }

    #[test]
    fn what_keys_cannot_express_is_refused_with_its_line() {
        for (text, problem) in [
            ("a: 1\n---\nb: 2\n", "line 3: a second document"),
            ("a: 1\nb: 2\na: 3\n", "line 3: the name a occurs twice"),
            ("a: 1\nb: !secret\n", "line 2: keva cannot apply a tag"),
            ("a: !!binary AA==\n", "line 1: keva cannot apply a tag"),
            ("a: {{ name }}\n", "line 1: a name must be text"),
            ("a: &a [*a]\n", "line 1: an alias is part of its own anchor"),
            ("a: {<<: 1}\n", "line 1: << in the mapping that ends here needs a mapping"),
            ("a: 1\n b: 2\n", "line 2: it is not valid YAML"),
            ("a:\n\u{a0}\u{a0}b: 1\n", "line 2: a name begins or ends with a space"),
            ("A=1\n", "it must be a mapping"),
        ] {
            let found = read(text).expect_err(text);
            assert!(found.starts_with(problem), "{text}: {found}");
        }
    }

    #[test]
    fn aliases_cannot_make_a_tree_too_large_or_too_deep() {
        let chain = |count: usize, body: &dyn Fn(usize) -> String| -> String {
            let lines = (1..count).map(|level| format!("k{level}: &k{level} {}\n", body(level - 1)));
            format!("k0: &k0 {}\n", "x".repeat(10_000)) + &lines.collect::<String>()
        };
        let wide = chain(9, &|below| format!("[{}]", vec![format!("*k{below}"); 9].join(", ")));
        assert!(read(&wide).is_err_and(|problem| problem.contains("more than 64 MiB")));
        let deep = chain(DEPTH_MAX + 1, &|below| format!("[*k{below}]"));
        assert!(read(&deep).is_err_and(|problem| problem.contains("too deeply")));
        assert_eq!(pairs(&chain(DEPTH_MAX, &|below| format!("[*k{below}]"))).len(), DEPTH_MAX);
    }
}
