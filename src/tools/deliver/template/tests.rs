//! Templates with their results and their errors.

use std::fs;

use super::*;
use crate::tools::failure::EXIT_USAGE;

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
    Template::load(&path, "host1")
}

fn refusal(name: &str, source: &[u8]) -> String {
    let failure = load(name, source).err().expect("it is refused");
    assert_eq!(failure.code(), EXIT_USAGE, "{failure}");
    failure.to_string()
}

fn render_file(name: &str, source: &[u8], keys: &[(&str, &[u8])]) -> Result<String, String> {
    let entries: Vec<Entry<'_>> =
        keys.iter().map(|&(name, value)| Entry { key: name, name, value }).collect();
    let rendered = load(name, source).and_then(|template| template.render(&entries, &|_| false));
    match rendered {
        Ok(bytes) => Ok(String::from_utf8(bytes).expect("it is text")),
        Err(failure) => Err(failure.to_string()),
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

    let missing = Template::load(Path::new("/missing/a.j2"), "host1").err().expect("it does not exist");
    assert!(missing.to_string().starts_with("cannot read the template /missing/a.j2"), "{missing}");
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
fn a_zero_byte_or_a_lone_carriage_return_is_refused() {
    assert!(refusal("a.j2", b"a\nb\0\n").contains("a.j2:2: cannot read this line: it has a zero byte"));
    assert!(refusal("a.j2", b"a\rb\r").contains("a.j2:1: cannot read this line: it has a carriage return"));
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
    let keys: Vec<(&str, &[u8])> = names.iter().map(|name| (name.as_str(), &b"10.0.0.1:80"[..])).collect();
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
            assert!(reason.contains(".j2:2: a printed value has other characters"), "{expression}: {reason}");
            assert!(!reason.contains("hunter2"), "{reason}");
        }
    }

    for value in ["a b", "a\nb", "$a", "a#", "\"", "\\", "\0", "\u{e4}"] {
        assert_fails("{{ keys.a }}", &[("a", value.as_bytes())], "add | safe");
    }
    assert_fails("{{ keys }}", &[("a", b"b")], "for loop");
    assert_fails("{% autoescape 'html' %}{{ keys.a | e }}{% endautoescape %}", &[("a", b";")], "autoescape");
}

#[test]
fn other_errors_quote_no_value() {
    for source in [
        "{{ keys.a | int // 0 }}",
        "{{ keys.b | int }}",
        "{{ keys.b | float }}",
        "{{ keys[keys.a] }}",
        "{{ keys.b | from_json }}",
        "{{ keys | attr(keys.a) }}",
    ] {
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
        "{{ keys.port | bool }}",
        "{{ keys.port | urlencode }}",
        "{{ keys.port | from_json({}) }}",
        "{{ {'a': [keys.port]} | tojson }}",
        "{{ ['a', keys.port] | join(':') }}",
        "{{ [keys] | join(':', attribute='port') }}",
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
        ("{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}", "too many steps"),
        ("{{ 'x' * 10**9 }}", ".j2:1: "),
        ("{{ ([['x' * 9999] * 9999] * 9999) | tojson }}", "too much memory"),
        ("{{ [1] | tojson(10**9) }}", ".j2:1: "),
        ("{{ 'x' * 10**8 }}", "too much memory"),
        ("{{ range(10**9) | list | length }}", ".j2:1: "),
        ("{{ 'x' | indent(10**9, true) }}", "too much memory"),
        ("{{ '%999999999s' | format('x') }}", ".j2:1: "),
        ("{{ ([['x' * 9999] * 9999] * 9999) | safe }}", "cannot be printed"),
        ("{% for a in [1] recursive %}{{ loop([1]) }}{% endfor %}", "recursion limit"),
        ("{% set a = namespace() %}{% set a.b = a %}{{ a | safe }}", "namespace is unknown"),
        (&format!("{{% for a in range(999) %}}{}{{% endfor %}}", "x".repeat(20_000)), "longer than 16 MiB"),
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

#[track_caller]
fn assert_results(keys: &[(&str, &[u8])], rows: &[(&str, &str)]) {
    for (source, expected) in rows {
        assert_eq!(render(source, keys).as_deref(), Ok(*expected), "{source}");
    }
}

#[test]
fn text_converts_as_its_writer_has_meant_it() {
    let switch = "{{ 'on' if keys.a | bool else 'off' }}";
    for value in ["", "\n", "false", "False\r\n", "NO", " off", "0"] {
        assert_results(&[("a", value.as_bytes())], &[(switch, "off")]);
    }
    for value in ["true", "yes\n", "1", "enabled"] {
        assert_results(&[("a", value.as_bytes())], &[(switch, "on")]);
    }
    assert_results(
        &[("a", b"8080\n"), ("b", b"x")],
        &[
            ("{{ keys.a | int(80) }} {{ keys.b | int(80) }} {{ keys.a | int(base=16) }}", "8080 80 32896"),
            ("{{ keys.a | float(1.5) }} {{ keys.b | float(default=1.5) }}", "8080.0 1.5"),
        ],
    );
}

#[test]
fn a_list_may_have_commas_and_spaces_between_its_items() {
    let keys = [("a", &b"x:1"[..]), ("b", b"y z")];
    assert_results(
        &keys,
        &[
            ("{% for name in keys %}{{ name }}{{ ', ' if not loop.last }}{% endfor %}", "a, b"),
            ("{{ keys | join(',') }};{{ keys | join(d=' ') }}", "a,b;a b"),
            ("{{ [keys, keys] | join(', ', attribute='a') }}", "x:1, x:1"),
            ("{{ keys | join(',') }} {{ [keys.a, keys.b] | join(',') | tojson }}", "a,b \"x:1,y z\""),
            ("{{ keys.b | replace(' ', '_') }} {{ [keys.a, keys.b] | join(',') | safe }}", "y_z x:1,y z"),
            ("{{ keys | items | join(',', attribute='0') }} {{ keys.b | split | join(' ') }}", "a,b y z"),
            ("{{ ['a', 'b' if false] | join('-') }}", "a-"),
            ("{% for name in keys %}{{ loop.previtem | default('-') }}{% endfor %}", "-a"),
        ],
    );
    assert_fails("{{ [keys.a, keys.b] | join(' ') }}", &keys, "has other characters");
    assert_fails("{{ keys | join(';') }}", &keys, "own text, add | safe");
}

#[test]
fn json_and_urls_get_any_text() {
    assert_results(
        &[("a", "p/@ \"\\\n\u{85}\u{2028}ä".as_bytes())],
        &[
            ("{{ keys.a | tojson }}", r#""p/@ \"\\\n\u0085\u2028ä""#),
            ("{{ 'db://u:' ~ keys.a | urlencode }}", "db://u:p%2F%40%20%22%5C%0A%C2%85%E2%80%A8%C3%A4"),
            ("{{ {'a': [1]} | tojson(indent=1) }}", "{\n \"a\": [\n  1\n ]\n}"),
        ],
    );
    for source in ["{{ keys | tojson }}", "{{ keys.a | urlencode }}"] {
        assert_fails(source, &[("a", b"\xff")], "is not UTF-8");
    }
}

#[test]
fn json_values_have_their_types() {
    let record = "\u{feff}{\"port\": 80, \"load\": 0.5, \"up\": false, \"tags\": [\"a\", \"b\"]}\r\n";
    let keys = [("a", record.as_bytes()), ("b", b"{")];
    assert_results(
        &keys,
        &[
            (
                "{% set a = keys.a | from_json %}{{ a.port + 1 }} {{ a.load }} {{ a.tags[1] }}{{ '!' if a.up }}",
                "81 0.5 b",
            ),
            (
                "{{ (keys.b | from_json({})).port | default(1) }} {{ keys.b | from_json(none) | tojson }}",
                "1 null",
            ),
        ],
    );
    assert_fails("{{ keys.b | from_json }}", &keys, "(the key is b)");

    let keys = [("a", &br#"{"host": "x y", "port": null}"#[..])];
    assert_results(&keys, &[("{{ (keys.a | from_json).port | default(80) }}", "80")]);
    assert_fails("{{ (keys.a | from_json).host }}", &keys, "(the key is a)");
    let objects = format!("[{}1]", r#"{"a":1},"#.repeat(100_000));
    assert_fails("{{ keys.a | from_json | length }}", &[("a", objects.as_bytes())], "too much memory");
}

#[test]
fn a_list_of_peers_can_leave_this_host_out() {
    let source = "{{ keys | reject('eq', keva.host) | join(',') }}";
    assert_results(&[("host1", b""), ("host2", b""), ("host3", b"")], &[(source, "host2,host3")]);
}

#[test]
fn an_error_quotes_only_its_expression() {
    for (source, expected) in [
        ("hunter2 {{ keys.a }} {{ keys.prot }} hunter2", "; in {{ keys.prot }}"),
        ("{% if keys.prot | bool %}hunter2{% endif %}", "; in {% if keys.prot | bool %}"),
        ("{% for a in kyes %}hunter2{% endfor %}", "; in {% for a in kyes %}"),
        ("{% set b = keys.prot %}hunter2{{ [keys.a, b] | join }}", "`keys.prot` is undefined"),
        ("hunter2{{ keys.a ~ ';' }}", "; in {{ keys.a ~ ';' }}"),
    ] {
        let reason = assert_fails(source, &[("a", b"hunter2")], expected);
        assert!(!reason.contains("hunter2"), "{reason}");
    }
}

#[test]
fn a_server_that_is_left_out_is_noticed() {
    let keys =
        [("good", "10.0.0.1:8080"), ("echo", "10.0.0.1:80\n"), ("name", "web1:80"), ("other", "a b:1")];
    let entries = keys.map(|(name, value)| Entry { key: name, name, value: value.as_bytes() });
    for (rest, expected) in [("", &["echo", "name"][..]), ("http://{{ keys.name }}/", &["echo"])] {
        let template = load("a.j2", format!("{UPSTREAM}{rest}").as_bytes()).expect("it is valid");
        template.render(&entries, &|_| false).expect("the other servers are printed");
        assert_eq!(template.warnings.take(), for_keys(Warning::SkippedServer, expected));
    }
}

fn for_keys(warning: fn(String) -> Warning, keys: &[&str]) -> BTreeSet<Warning> {
    keys.iter().map(|&key| warning(key.to_owned())).collect()
}

/// Renders a template, and returns its warnings. Also checks that a second rendering records the same warnings, so that
/// none is printed again.
fn warnings_of(source: &str, keys: &[(&str, &str)]) -> BTreeSet<Warning> {
    let entries: Vec<Entry<'_>> =
        keys.iter().map(|&(name, value)| Entry { key: name, name, value: value.as_bytes() }).collect();
    let template = load("a.j2", source.as_bytes()).expect(source);
    template.render(&entries, &|_| false).expect(source);
    let first = template.warnings.borrow().clone();
    template.render(&entries, &|_| false).expect(source);
    assert_eq!(template.warnings.take(), first, "{source}");
    first
}

#[test]
fn a_default_for_invalid_json_is_noticed() {
    let keys = [("good", "[1]\n"), ("comma", "[1,]\n"), ("lines", "1\nx\n"), ("unused", "y"), ("empty", "")];
    for (expression, expected) in [
        ("keys.good | from_json([])", &[][..]),
        ("keys.missing | default('') | from_json([])", &[]),
        ("keys.comma | from_json([])", &["comma"]),
        ("keys.comma | trim | from_json([])", &["comma"]),
        ("keys.lines | lines | map('from_json', 0) | list", &["lines"]),
    ] {
        let warnings = warnings_of(&format!("{{{{ {expression} | tojson }}}}"), &keys);
        assert_eq!(warnings, for_keys(Warning::InvalidJson, expected), "{expression}");
    }
    let changed = warnings_of("{{ keys.unused | upper | from_json(0) }}", &keys);
    assert_eq!(changed, BTreeSet::from([Warning::InvalidJsonWithoutKey]));
}

#[test]
fn a_final_newline_is_noticed_only_if_it_changes_the_result() {
    let keys = [("a", "on\n"), ("b", "1\n"), ("c", "on\r\n"), ("file", "x\ny\n")];
    for (source, expected) in [
        ("{{ keys.a == 'on' }}", &["a"][..]),
        ("{{ keys.c in ['on'] }} {{ keys.b | int }} {{ keys.a | tojson }}", &["a", "c"]),
        ("{% if keys.a == 'on' %}{{ keys.missing }}{% endif %}", &["a"]),
        ("{{ keys.a | trim == 'on' }} {{ keys.c == 'off' }} {{ keys.a | bool }} {{ keys.file | safe }}", &[]),
    ] {
        assert_eq!(warnings_of(source, &keys), for_keys(Warning::FinalNewline, expected), "{source}");
    }

    let names: Vec<String> = (0..100).map(|number| number.to_string()).collect();
    let many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "on\n")).collect();
    assert_eq!(warnings_of("{{ keys | tojson }}", &many).len(), newlines::NEWLINE_WARNINGS_MAX);
}

/// No chain of the listed filters may let a value add a line or a directive to the output. The test tries random chains
/// and values. The template's own text has no forbidden character, so any in the output came from a value.
#[test]
fn no_value_adds_a_line_or_a_directive() {
    let pieces =
        ["a", "1", ",", ", ", " ", "\n", "\r", ";", "{", "}", "#", "\"", "\\", "$", "%s", "%c", "\u{2028}"];
    let filters = [
        "trim",
        "upper",
        "escape",
        "list",
        "first",
        "last",
        "reverse",
        "string",
        "int(0)",
        "urlencode",
        "lines",
        "split(',')",
        "split",
        "join(',')",
        "join(', ')",
        "join(' ')",
        "join(keys.b)",
        "map('urlencode')",
        "from_json(keys.b)",
        "replace('a', keys.b)",
        "replace(',', keys.b)",
        "format(keys.b)",
        "default(keys.b, true)",
        "trim ~ keys.b",
    ];
    let mut rng = fastrand::Rng::with_seed(1);
    let mut printed = 0;
    for _ in 0..1_000 {
        let mut expression = String::from(if rng.bool() { "keys.a" } else { "[keys.a, keys.b]" });
        for _ in 0..rng.usize(1..5) {
            expression = format!("({expression} | {})", filters[rng.usize(..filters.len())]);
        }
        let template = load("a.j2", format!("{{{{ {expression} }}}}").as_bytes()).expect("it is valid");

        for _ in 0..10 {
            let [a, b] = [(); 2].map(|()| {
                let text: String = (0..rng.usize(..4)).map(|_| pieces[rng.usize(..pieces.len())]).collect();
                if rng.u8(..4) == 0 { serde_json::json!([&text, {&text: 10}]).to_string() } else { text }
            });
            let entries = [("a", &a), ("b", &b)].map(|(name, value)| Entry {
                key: name,
                name,
                value: value.as_bytes(),
            });
            let Ok(rendered) = super::render(&template.environment, template.file_name(), &entries) else {
                continue;
            };
            let result = rendered.text.into_bytes();
            let is_harmless = |byte: &u8| byte.is_ascii_alphanumeric() || b"._:/@[]-,%~ ".contains(byte);
            assert!(result.iter().all(is_harmless), "{expression} with {a:?} and {b:?} gives {result:?}");
            printed += 1;
        }
    }
    assert!(printed > 1_000, "only {printed} results");
}
