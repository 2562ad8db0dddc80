//! `keva tree`, `keva grep`, and the headings of `keva ls`.

use super::with_environments;
use crate::bulk::{put, run, start, succeed};
use crate::keys::commands::Shell;

#[test]
fn a_tree_has_each_folder_once() {
    let keys = ["a", "a-b", "a/b", "a/c/d", "a/c/e", "a/f", "z/%1B%5B2J"].map(|key| (key, "1"));
    let (_cluster, caller) = start(&keys);
    let whole = "\
.
├── a
├── a-b
├── a/
│   ├── b
│   ├── c/
│   │   ├── d
│   │   └── e
│   └── f
└── z/
    └── \"\\u{1b}[2J\"

7 keys
";
    assert_eq!(succeed(&caller, "tree"), whole);
    assert_eq!(succeed(&caller, "tree a/ -L 1"), "a/\n├── b\n├── c/  (2 keys)\n└── f\n\n4 keys\n");
}

#[test]
fn grep_finds_names_and_lines_and_passes_no_control_character_on() {
    let (_cluster, caller) = with_environments();
    put(caller.node, "prod/hosts", "web1\nDB\x1b[2J\r\ndb2\n");
    put(caller.node, "prod/logo", "db\0");
    let lines = "prod/DB_URL: db-prod\nprod/hosts: db2\nprod/logo: (a binary value)\n";
    assert_eq!(succeed(&caller, "grep db prod/"), lines);
    assert_eq!(succeed(&caller, "grep DB"), "prod/DB_URL\nprod/hosts: DB\\u{1b}[2J\nstaging/DB_URL\n");
    assert_eq!(succeed(&caller, "grep -il WEB prod/"), "prod/hosts\nprod/web/workers\n");
    assert_eq!(run(&caller, "grep nothing"), (1, String::new(), String::new()));
}

#[test]
fn only_a_terminal_gets_headings() {
    let (_cluster, caller) = start(&[("a/b", "1")]);
    let shell = Shell::new(&[caller.node]);
    for (line, headings) in
        [("ls --long", "REV\tBYTES\tTTL\tNAME\n"), ("ls --folders", "KEYS\tBYTES\tNAME\n"), ("ls", "")]
    {
        assert_eq!(shell.in_terminal(line, &[]), format!("{headings}{}", succeed(&caller, line)));
    }
}
