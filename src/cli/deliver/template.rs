//! `keva pull --template`: makes one file of many keys.
//!
//! The template is a local file of the operator, but any writer of the prefix chooses the values. So a value
//! is printed only if it cannot add a directive to the file, and no message quotes one.

use std::fs::File;
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::path::Path;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::ValueKind;
use minijinja::{
    AutoEscape, Environment, Error, ErrorKind, Output, State, UndefinedBehavior, Value, context,
};

use crate::cli::deliver::prefix::Entry;
use crate::cli::failure::Failure;
use crate::cli::process::worker::with_stack;
use crate::cli::terminal::table::quoted;
use crate::util::text::{decode, for_terminal};

const EXTENSIONS: [&str; 3] = [".j2", ".jinja", ".jinja2"];
/// Longest template. It also bounds how deeply its expressions and lists nest.
const TEMPLATE_BYTES_MAX: usize = 128 << 10;
/// Longest result.
const OUTPUT_BYTES_MAX: usize = 16 << 20;
/// Each instruction takes one unit, and so do 64 bytes of data. So this bounds both time and memory.
/// It is enough for a list of 5,000 servers.
const FUEL: u64 = 1_000_000;
/// Most loops and `with` blocks inside each other, also by recursion.
const DEPTH_MAX: usize = 100;
/// The engine recurses for each operator of an expression, so its stack grows with the template. Only the pages that it
/// touches take memory, but all count against `ulimit -v`.
const STACK_BYTES_MIN: usize = 16 << 20;
const STACK_BYTES_PER_BYTE: usize = 1 << 10;
/// What a printed value may have besides ASCII letters and digits: enough for addresses, names and paths.
const PLAIN_PUNCTUATION: &str = "._:/@[]-";

/// A compiled template.
pub(super) struct Template {
    environment: Environment<'static>,
    /// The path, as messages show it.
    shown: String,
    file_name: String,
    stack_bytes: usize,
}

impl Template {
    pub(super) fn load(path: &Path) -> Result<Template, Failure> {
        let shown = quoted(&path.to_string_lossy());
        let Some(file_name) = name_of_result(path) else {
            return Err(Failure::usage(format!(
                "the template {shown} is not named NAME.j2, NAME.jinja or NAME.jinja2; rename it, for \
                 example to web.conf.j2 for the file web.conf"
            )));
        };
        let source = read_source(path, &shown)?;
        let stack_bytes = STACK_BYTES_MIN + source.len() * STACK_BYTES_PER_BYTE;

        let mut environment = new_environment();
        let compiled =
            with_stack(stack_bytes, || environment.add_template_owned(file_name.to_owned(), source))?;
        if let Err(error) = compiled {
            return Err(Failure::usage(describe(&shown, &error)));
        }
        Ok(Template { environment, shown, file_name: file_name.to_owned(), stack_bytes })
    }

    /// The name of the file that the template makes.
    pub(super) fn file_name(&self) -> &str {
        &self.file_name
    }

    /// The content of that file.
    pub(super) fn render(&self, entries: &[Entry<'_>]) -> Result<Vec<u8>, Failure> {
        let rendered = with_stack(self.stack_bytes, || {
            let keys = Value::from_pairs(entries.iter().map(|entry| (entry.name, value_of(entry))));
            self.environment.get_template(&self.file_name)?.render(context! { keys })
        })?;
        let text = rendered.map_err(|error| {
            let mut message = describe(&self.shown, &error);
            if let Some(key) = refused_key(&error, entries) {
                message += &format!(" (the key is {})", quoted(key));
            }
            Failure::failed(message)
        })?;

        if text.len() > OUTPUT_BYTES_MAX {
            return Err(Failure::failed(format!(
                "{}: the result is longer than {} MiB; print less, or use a prefix with fewer keys",
                self.shown,
                OUTPUT_BYTES_MAX >> 20
            )));
        }
        Ok(text.into_bytes())
    }
}

fn name_of_result(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?;
    let result = EXTENSIONS.iter().find_map(|extension| name.strip_suffix(extension))?;
    if matches!(result, "" | "." | "..") {
        return None;
    }
    Some(result)
}

/// The text of the file, with the line ends of Linux.
fn read_source(path: &Path, shown: &str) -> Result<String, Failure> {
    let bytes = read_bytes(path)
        .map_err(|error| Failure::usage(format!("cannot read the template {shown}: {error}")))?;
    if bytes.len() > TEMPLATE_BYTES_MAX {
        return Err(Failure::usage(format!(
            "the template {shown} is longer than {} KiB; split it into several templates",
            TEMPLATE_BYTES_MAX >> 10
        )));
    }

    let text = decode(&bytes).map_err(|error| Failure::usage(format!("{shown}{error}")))?;
    Ok(text.replace("\r\n", "\n"))
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(TEMPLATE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn new_environment() -> Environment<'static> {
    let mut syntax = SyntaxConfig::builder();
    syntax.trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true);

    let mut environment = Environment::new();
    environment.set_syntax(syntax.build().expect("the delimiters are the default ones"));
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_fuel(Some(FUEL));
    environment.set_recursion_limit(DEPTH_MAX);
    // In this mode, the engine calls the formatter also for a value that it joins to a safe text.
    environment.set_auto_escape_callback(|_| AutoEscape::Custom("plain".into()));
    environment.set_formatter(print_value);
    environment.add_filter("safe", mark_safe);
    environment.add_test("address", is_address);
    // A namespace can contain itself, and the engine would follow that until the stack overflows.
    environment.remove_global("namespace");
    environment
}

/// A value that is not text is an error only where it is printed, so that a template can skip it.
fn value_of(entry: &Entry<'_>) -> Value {
    Value::from(String::from_utf8_lossy(entry.value))
}

/// The test `address`.
fn is_address(value: &Value) -> Result<bool, Error> {
    // Otherwise a mistyped name would empty the list.
    if value.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }
    let Some(text) = value.as_str() else { return Ok(false) };
    let Ok(address) = text.parse::<SocketAddr>() else { return Ok(false) };

    let has_zone = text.contains('%');
    // The parser takes any number of zeros before a port, but the program that reads the file may not.
    let has_plain_port = text.ends_with(&format!(":{}", address.port()));
    Ok(address.port() != 0 && has_plain_port && !has_zone)
}

/// Why a value is not printed. It has the value only to find its key.
#[derive(Debug, thiserror::Error)]
enum Unprintable {
    #[error(
        "a printed value has other characters than letters, digits and {PLAIN_PUNCTUATION}; correct the key, \
         or add | safe if every writer of the keys may put any text into this file"
    )]
    NotPlain(String),
    #[error("a printed value ends with a newline, as most files do; add | trim")]
    FinalLineEnd(String),
    #[error("a printed value is not UTF-8 text; correct the key, or skip it in the template")]
    NotText(String),
    #[error("a list or a map cannot be printed; print its items in a for loop")]
    Collection,
    #[error("autoescape is not supported; remove it, and add | safe to the values that need it")]
    OtherEscaping,
}

impl From<Unprintable> for Error {
    fn from(reason: Unprintable) -> Error {
        Error::from(ErrorKind::InvalidOperation).with_source(reason)
    }
}

fn print_value(output: &mut Output<'_>, state: &mut State<'_, '_>, value: &Value) -> Result<(), Error> {
    if !matches!(state.auto_escape(), AutoEscape::Custom(_)) {
        return Err(Unprintable::OtherEscaping.into());
    }

    let text = text_of(value)?;
    // It stands for bytes that are not UTF-8. With `safe`, the file would get a damaged value.
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err(Unprintable::NotText(text).into());
    }
    if value.is_safe() || is_plain(&text) {
        return Ok(output.write_str(&text)?);
    }
    if is_plain(text.trim_end_matches(['\r', '\n'])) {
        return Err(Unprintable::FinalLineEnd(text).into());
    }
    Err(Unprintable::NotPlain(text).into())
}

/// The filter `safe`. The engine's own would turn a list of any size into text.
fn mark_safe(value: &Value) -> Result<Value, Error> {
    if value.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }
    Ok(Value::from_safe_string(text_of(value)?))
}

fn text_of(value: &Value) -> Result<String, Unprintable> {
    if matches!(value.kind(), ValueKind::Seq | ValueKind::Map | ValueKind::Iterable) {
        return Err(Unprintable::Collection);
    }
    Ok(value.to_string())
}

fn is_plain(text: &str) -> bool {
    text.chars().all(|character| character.is_ascii_alphanumeric() || PLAIN_PUNCTUATION.contains(character))
}

fn unprintable(error: &Error) -> Option<&Unprintable> {
    std::error::Error::source(error)?.downcast_ref()
}

/// `None` if the template has changed the value before it was printed.
fn refused_key<'a>(error: &Error, entries: &[Entry<'a>]) -> Option<&'a str> {
    let (Unprintable::NotPlain(text) | Unprintable::FinalLineEnd(text) | Unprintable::NotText(text)) =
        unprintable(error)?
    else {
        return None;
    };
    let entry = entries.iter().find(|entry| String::from_utf8_lossy(entry.value) == *text)?;
    Some(entry.key)
}

/// The message for an error of the engine.
fn describe(shown: &str, error: &Error) -> String {
    let problem = for_terminal(&describe_problem(error));
    match error.line() {
        Some(line) => format!("{shown}:{line}: {problem}"),
        None => format!("{shown}: {problem}"),
    }
}

fn describe_problem(error: &Error) -> String {
    if let Some(reason) = unprintable(error) {
        return reason.to_string();
    }

    let kind = error.kind();
    let Some(detail) = error.detail() else { return describe_kind(kind) };
    match kind {
        ErrorKind::UndefinedError | ErrorKind::OutOfFuel => describe_kind(kind),
        ErrorKind::SyntaxError if detail.starts_with("unknown statement") => {
            format!(
                "{detail}; use for, if, set, with, filter or raw: a template has no macros and reads no files"
            )
        }
        ErrorKind::UnknownMethod => format!("{detail}; use a filter, such as keys | items"),
        // The engine quotes the numbers, which may come from values.
        _ if detail.starts_with("unable to calculate") => {
            String::from("a calculation overflows or divides by zero; correct the template or the keys")
        }
        _ => format!("{kind}: {detail}; correct the template or the keys: see keva help template"),
    }
}

fn describe_kind(kind: ErrorKind) -> String {
    match kind {
        ErrorKind::UndefinedError => String::from(
            "a name or a key is undefined; write keys.NAME or keys['NAME'] without the prefix, and create \
             that key or add | default(...)",
        ),
        ErrorKind::OutOfFuel => String::from(
            "the template takes too many steps or too much memory; shorten its loops, or use a prefix with \
             fewer keys",
        ),
        _ => format!("{kind}; correct the template"),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::cli::failure::EXIT_USAGE;

    const UPSTREAM: &str = "\
upstream web {
  {% for name, value in keys | items if value is address %}
  server {{ value }};
  {% endfor %}
}
";

    fn load(name: &str, source: &[u8]) -> Result<Template, Failure> {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path().join(name);
        fs::write(&path, source).expect("a file");
        Template::load(&path)
    }

    fn refusal(name: &str, source: &[u8]) -> String {
        let failure = load(name, source).err().expect("it is refused");
        assert_eq!(failure.code, EXIT_USAGE, "{failure}");
        failure.reason
    }

    fn render_file(name: &str, source: &[u8], keys: &[(&str, &[u8])]) -> Result<String, String> {
        let entries: Vec<Entry<'_>> =
            keys.iter().map(|&(name, value)| Entry { key: name, name, value }).collect();
        let rendered = load(name, source).and_then(|template| template.render(&entries));
        match rendered {
            Ok(bytes) => Ok(String::from_utf8(bytes).expect("it is text")),
            Err(failure) => Err(failure.reason),
        }
    }

    fn render(source: &str, keys: &[(&str, &[u8])]) -> Result<String, String> {
        render_file("web.conf.j2", source.as_bytes(), keys)
    }

    #[track_caller]
    fn assert_fails(source: &str, keys: &[(&str, &[u8])], expected: &str) -> String {
        let reason = render(source, keys).expect_err(source);
        assert!(reason.contains(expected), "{source}: {reason}");
        reason
    }

    #[test]
    fn the_result_has_the_name_without_the_extension() {
        for name in ["web.conf.j2", "web.conf.jinja", "web.conf.jinja2"] {
            assert_eq!(load(name, b"").expect(name).file_name(), "web.conf");
        }
        for name in ["web.conf", "web.j2.bak", ".j2", "..j2", "...j2"] {
            assert!(refusal(name, b"").contains("is not named NAME.j2"), "{name}");
        }
    }

    #[test]
    fn a_bad_file_is_refused_with_its_line() {
        for (source, expected) in [
            (&b"a\n{{ keys.a b }}\n"[..], "a.j2:2: syntax error"),
            (b"a\n\n{% include 'b' %}", "a.j2:3: unknown statement include"),
            (b"{% import 'b' as b %}", "reads no files"),
            (b"{% extends 'b' %}", "reads no files"),
            (b"a\n# gr\xfc\xdf\n", "a.j2:2: cannot read this line: it is not UTF-8"),
            (&vec![b'a'; TEMPLATE_BYTES_MAX + 1], "longer than 128 KiB"),
        ] {
            let reason = refusal("a.j2", source);
            assert!(reason.contains(expected), "{reason}");
        }

        let missing = Template::load(Path::new("/missing/a.j2")).err().expect("it does not exist");
        assert!(missing.reason.starts_with("cannot read the template /missing/a.j2"), "{missing}");
    }

    #[test]
    fn all_editors_give_the_same_result() {
        let windows = format!("\u{feff}{}", UPSTREAM.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for source in [UPSTREAM.as_bytes(), windows.as_bytes(), &utf16] {
            let rendered = render_file("a.j2", source, &[("a", b"10.0.0.1:80")]);
            assert_eq!(rendered.as_deref(), Ok("upstream web {\n  server 10.0.0.1:80;\n}\n"));
        }
    }

    #[test]
    fn keys_are_in_order_and_other_text_stays() {
        let source =
            "{% for name in keys %}{{ name }} {% endfor %}https://$host$request_uri ${a} {{ keys['a/b'] }}\n";
        let rendered = render(source, &[("b", b""), ("a/b", b"u@[::1]:8/a_b-c.d"), ("B", b"")]);
        assert_eq!(rendered.as_deref(), Ok("B a/b b https://$host$request_uri ${a} u@[::1]:8/a_b-c.d\n"));
    }

    #[test]
    fn no_other_value_blocks_a_list_of_addresses() {
        let skipped: [&[u8]; 11] = [
            b"",
            b"10.0.0.1",
            b"10.0.0.1:0",
            b"10.0.0.1:0080",
            b"10.0.0.1:65536",
            b"10.0.0.1:80\n",
            b"10.0.0.1:80; include /etc/shadow",
            b"example.org:80",
            b"[fe80::1%2]:80",
            b"[fe80::1%0]:80",
            b"\xff\xfe",
        ];
        for value in skipped {
            let keys = [("a", &b"10.0.0.2:80"[..]), ("b; c", value), ("d", b"[fd00::1]:443")];
            let expected = "upstream web {\n  server 10.0.0.2:80;\n  server [fd00::1]:443;\n}\n";
            assert_eq!(render(UPSTREAM, &keys).as_deref(), Ok(expected), "{value:?}");
        }
        assert_eq!(render(UPSTREAM, &[]).as_deref(), Ok("upstream web {\n}\n"));

        let trimmed =
            "{% for name, value in keys | items if value | trim is address %}{{ value | trim }}{% endfor %}";
        assert_eq!(render(trimmed, &[("a", b"\xff"), ("b", b"10.0.0.1:80\n")]).as_deref(), Ok("10.0.0.1:80"));
    }

    #[test]
    fn five_thousand_servers_have_enough_fuel() {
        let names: Vec<String> = (0..5000).map(|number| format!("host{number}")).collect();
        let keys: Vec<(&str, &[u8])> =
            names.iter().map(|name| (name.as_str(), &b"10.0.0.1:80"[..])).collect();
        assert_eq!(render(UPSTREAM, &keys).expect("it fits").lines().count(), 5002);
    }

    #[test]
    fn a_value_cannot_add_a_directive_and_is_never_quoted() {
        for expression in [
            "{{ keys.a }}",
            "{{ keys.a | lower | trim }}",
            "{{ keys.a | escape }}",
            "{{ keys.a | default('b') }}",
            "{{ 'b' ~ keys.a }}",
            "{{ 'b' | safe ~ keys.a }}",
            "{{ 'b' | safe + keys.a }}",
            "{{ [keys.a, 'b'] | join(' ' | safe) }}",
            "{{ 'b' | safe | replace('b', keys.a) }}",
            "{{ '%s' | safe | format(keys.a) }}",
            "{% set b %}{{ keys.a }}{% endset %}{{ b }}",
            "{% filter lower %}{{ keys.a }}{% endfilter %}",
            "{% for name in keys %}{{ name }}{% endfor %}",
        ] {
            let source = format!("first\n{expression}\n");
            for name in ["a.conf.j2", "a.html.j2", "a.json.j2"] {
                let keys = [("a", &b"hunter2; evil"[..]), ("hunter2 {", b"")];
                let reason = render_file(name, source.as_bytes(), &keys).expect_err(expression);
                assert!(
                    reason.contains(".j2:2: a printed value has other characters"),
                    "{expression}: {reason}"
                );
                assert!(!reason.contains("hunter2"), "{reason}");
            }
        }

        for value in ["a b", "a\nb", "$a", "a#", "\"", "\\", "\0", "\u{e4}"] {
            assert_fails("{{ keys.a }}", &[("a", value.as_bytes())], "add | safe");
        }
        assert_fails("{{ keys }}", &[("a", b"b")], "for loop");
        assert_fails(
            "{% autoescape 'html' %}{{ keys.a | e }}{% endautoescape %}",
            &[("a", b";")],
            "autoescape",
        );
    }

    #[test]
    fn other_errors_quote_no_value() {
        for source in
            ["{{ keys.a | int // 0 }}", "{{ keys.b | int }}", "{{ keys.b | float }}", "{{ keys[keys.a] }}"]
        {
            let reason = assert_fails(source, &[("a", b"47114711"), ("b", b"x47114711")], ".j2:1: ");
            assert!(!reason.contains("47114711"), "{reason}");
        }
    }

    #[test]
    fn the_template_can_allow_any_text() {
        let keys = [("a", &b"<a> & b;\n"[..]), ("b", b"80\r\n")];
        for (source, expected) in [
            ("{{ keys.a | safe }}", "<a> & b;\n"),
            ("{{ keys.b | trim }} {{ keys.b | trim | int + 1 }}", "80 81"),
            ("{{ keys | join(', ' | safe) }}", "a, b"),
            ("{% set line %}listen {{ keys.b | trim }};{% endset %}{{ line }}", "listen 80;"),
            ("{{ keys.c | default('none') }}{{ 'x' if keys.c is defined }}", "none"),
        ] {
            assert_eq!(render(source, &keys).as_deref(), Ok(expected), "{source}");
        }
        assert_fails("{{ keys.b }}", &keys, "add | trim");
    }

    #[test]
    fn a_value_that_is_not_text_is_never_printed() {
        for source in ["{{ keys.a }}", "{{ keys.a | safe }}", "{{ keys.a | trim | safe }}"] {
            assert_fails(source, &[("a", b"gr\xfc\xdf")], ".j2:1: a printed value is not UTF-8");
        }
    }

    #[test]
    fn an_undefined_name_is_an_error() {
        for source in [
            "{{ port }}",
            "{{ keys.port }}",
            "{{ keys.port | safe }}",
            "{{ keys.port | trim }}",
            "{% if keys.port %}{% endif %}",
            "{% if vaule is address %}{% endif %}",
            "{% for name in kyes %}{% endfor %}",
            "{% for name, value in kyes | items %}{% endfor %}",
        ] {
            assert_fails(source, &[], ".j2:1: a name or a key is undefined");
        }
        assert_fails("{{ keys.items() }}", &[], "keys | items");
    }

    #[test]
    fn time_and_memory_are_bounded() {
        for (source, expected) in [
            (
                "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}",
                "too many steps",
            ),
            ("{{ 'x' * 10**9 }}", ".j2:1: "),
            ("{{ 'x' * 10**8 }}", "too much memory"),
            ("{{ range(10**9) | list | length }}", ".j2:1: "),
            ("{{ 'x' | indent(10**9, true) }}", "too much memory"),
            ("{{ '%999999999s' | format('x') }}", ".j2:1: "),
            ("{{ ([['x' * 9999] * 9999] * 9999) | safe }}", "cannot be printed"),
            ("{% for a in [1] recursive %}{{ loop([1]) }}{% endfor %}", "recursion limit"),
            ("{% set a = namespace() %}{% set a.b = a %}{{ a | safe }}", "namespace is unknown"),
            (
                &format!("{{% for a in range(999) %}}{}{{% endfor %}}", "x".repeat(20_000)),
                "longer than 16 MiB",
            ),
        ] {
            assert_fails(source, &[], expected);
        }
    }

    #[test]
    fn the_deepest_templates_do_not_overflow_the_stack() {
        let nesting = format!("{{% set a = {}a{} %}}", "[".repeat(50), "]".repeat(50));
        for (start, part, end) in [
            ("{{ ", "(", " }}"),
            ("{{ a", ".a", " }}"),
            ("{{ a", "|e", " }}"),
            ("{{ a", "()", " }}"),
            ("{% if a %}", "{%elif a%}", "{% endif %}"),
            ("{% set a = 1 %}", &nesting, "{{ a | int }}"),
        ] {
            let count = (TEMPLATE_BYTES_MAX - start.len() - end.len()) / part.len();
            assert!(render(&format!("{start}{}{end}", part.repeat(count)), &[]).is_err(), "{part}");
        }
    }
}
