//! The help pages in `src/help`, shown by `keva help` and at `/help` on every node. The tests execute their
//! examples.
//!
//! `src/build` renders each page as HTML and as plain text. Only the line breaks for a terminal are computed
//! at run time. `commands.md` and `settings.md` are generated: see `tests/process/command_line/generated_pages.rs`.
//! `README.md` is the page of contents for readers of the repository.

mod bm25;
mod index;
pub(crate) mod lookup;
mod messages;
mod search;
pub(crate) mod section;
mod terminal;
mod words;

use crate::common::util::compressed::{CompressedText, compressed_text};

/// One help page, embedded in the program as plain text, Markdown and HTML.
#[derive(Debug)]
pub(crate) struct HelpPage {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) group: Group,
    /// Plain text, Markdown and HTML, with NUL between them.
    forms: CompressedText,
}

impl HelpPage {
    /// Plain text: see `to_cells` in `src/build`.
    fn cells(&self) -> &str {
        self.form(0)
    }

    fn markdown(&self) -> &str {
        self.form(1)
    }

    /// An HTML `article`.
    fn html(&self) -> &str {
        self.form(2)
    }

    fn form(&self, number: usize) -> &str {
        self.forms.get().split('\0').nth(number).expect("the build script writes each form")
    }
}

/// A part of the manual.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Group {
    Start,
    Keys,
    Cluster,
    Settings,
    Failover,
    Reference,
}

impl Group {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Group::Start => "Start",
            Group::Keys => "Keys",
            Group::Cluster => "Run a cluster",
            Group::Settings => "Deliver settings",
            Group::Failover => "Fail over",
            Group::Reference => "Look up",
        }
    }

    /// Whether the group's pages are guides, which are read from start to end.
    fn has_guides(self) -> bool {
        self != Group::Reference
    }
}

macro_rules! pages {
    ($($group:ident { $($name:literal: $about:literal,)+ })+) => {
        /// All pages, in reading order.
        pub(crate) static PAGES: [HelpPage; [$($($name),+),+].len()] = [$($(HelpPage {
            name: $name,
            about: $about,
            group: Group::$group,
            forms: compressed_text!($name, ".md"),
        }),+),+];
    };
}

pages! {
    Start {
        "tutorial": "ten minutes: three nodes, a pulled plug, an undo and a failover",
        "install": "the package, cargo, supported systems, macOS, shell completions",
        "concepts": "nodes, majorities, keys, revisions, services and tokens",
    }
    Keys {
        "scripting": "read, write and watch keys in shell scripts; exit codes",
        "recipes": "locks, counters, watches and queues with curl",
        "busybox": "keys, locks and counters with BusyBox's wget",
        "history": "see who changed a key, undo it, or erase a value",
        "environments": "compare, promote, edit and export folders; layers of settings",
        "import": "bring keys from .env, YAML or TOML files, etcd or Consul",
        "clients": "Python and Node.js: feature flags, locks, leader election",
        "client-recipes": "Python and Node.js: watches, transactions, asyncio, web servers",
        "console": "keys, changes and nodes in a browser",
        "integrations": "Terraform, Ansible, Prometheus, proxies, DNS, certbot, restic",
        "patroni": "PostgreSQL that survives the loss of a host",
    }
    Cluster {
        "cluster": "start three nodes; add, replace and upgrade hosts; a second site",
        "containers": "Podman, Docker, Compose and Kubernetes",
        "access": "give each client a token with its own rights",
        "teams": "share a cluster: a folder for each team, quotas, tokens that expire",
        "security": "change the secret; certificates, plain HTTP, erased values",
        "backup": "back up every night, and restore",
        "monitoring": "what runs where, and did the job run; mail, Prometheus, logs",
        "upgrade": "the changelog: move to a new release, or go back",
        "emergencies": "a dead host, a full disk, a leaked token, a deleted folder, a flood",
        "recovery": "a lost majority; full, damaged, lost or rolled-back disks",
    }
    Settings {
        "apps": "give settings to an application, as variables, files or templates",
        "rollout": "from git to running programs: a bad change stops at one host",
    }
    Failover {
        "locks": "locks, cron jobs on one host, and service discovery",
        "services": "install a service, a container or a nightly job; move and drain",
        "floating-address": "an IP address that moves to a healthy host, as with keepalived",
        "groups": "a packaged service that moves with its disk and its address",
        "iscsi": "a shared disk that refuses the writes of a former holder",
        "switching": "for users of keepalived, Pacemaker and confd",
    }
    Reference {
        "api": "HTTP requests and status codes; proxies",
        "troubleshooting": "what a message means, and what to do",
        "limits": "sizes, connections and memory",
        "figures": "measured speed, pauses and memory use",
        "commands": "every command and option of keva",
        "settings": "every setting of keva.toml",
    }
}

pub(crate) fn find(name: &str) -> Option<&'static HelpPage> {
    PAGES.iter().find(|page| page.name == name)
}

/// The pages, group by group.
pub(crate) fn groups() -> impl Iterator<Item = &'static [HelpPage]> {
    PAGES.chunk_by(|page, next| page.group == next.group)
}

/// The name and the Markdown of each page.
pub fn texts() -> impl Iterator<Item = (&'static str, &'static str)> {
    PAGES.iter().map(|page| (page.name, page.markdown()))
}

/// A topic as Markdown.
#[must_use]
pub fn text(topic: &str) -> Option<&'static str> {
    Some(find(topic)?.markdown())
}

/// A topic as an HTML `article`.
#[must_use]
pub(crate) fn html(topic: &str) -> Option<&'static str> {
    Some(find(topic)?.html())
}

/// The topics with their descriptions, one per line, below the titles of their groups.
#[must_use]
pub(crate) fn list() -> String {
    let mut text = String::new();
    for pages in groups() {
        text += &format!("\n{}:\n", pages[0].group.title());
        for HelpPage { name, about, .. } in pages {
            text += &format!("  {name:<20}{about}\n");
        }
    }
    text
}

/// A topic for a terminal with this many columns (0 if unknown), using 40 to 100 of them. Lines of code are
/// left for the terminal to wrap, so that a copied command is still one line.
#[must_use]
pub(crate) fn for_terminal(topic: &str, columns: usize) -> Option<String> {
    Some(terminal::fit(find(topic)?.cells(), columns))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use textwrap::core::display_width;

    use super::*;

    /// The words of each line of code.
    fn code_lines(markdown: &str) -> BTreeSet<Vec<&str>> {
        let code = markdown.split("```").skip(1).step_by(2).flat_map(|block| block.lines().skip(1));
        code.map(|line| line.split_whitespace().collect()).collect()
    }

    /// The texts between each `start` and the next `end`.
    fn between<'a>(text: &'a str, start: &'a str, end: char) -> impl Iterator<Item = &'a str> {
        text.split(start).skip(1).map(move |rest| rest.split(end).next().unwrap())
    }

    #[test]
    fn compression_keeps_each_page() {
        for (name, markdown) in texts() {
            let path = format!("{}/src/help/{name}.md", env!("CARGO_MANIFEST_DIR"));
            let file = std::fs::read_to_string(path).unwrap();
            // The build replaces the links to the source of the clients.
            match file.split_once("\n[keva.py](") {
                Some((before, _)) => assert!(markdown.starts_with(before), "{name}"),
                None => assert_eq!(markdown, file, "{name}"),
            }
        }
    }

    #[test]
    fn terminal_text_fits_and_has_no_markdown_marks() {
        for (name, markdown) in texts() {
            let code = code_lines(markdown);
            for (columns, width) in [(0, 80), (1, 40), (60, 60), (100, 100), (250, 100)] {
                let text = for_terminal(name, columns).unwrap();
                assert_eq!(text.matches("\x1b[1m").count(), text.matches("\x1b[0m").count(), "{name}");
                for line in
                    text.lines().filter(|line| !code.contains(&Vec::from_iter(line.split_whitespace())))
                {
                    assert!(display_width(line) <= width, "{name}, {columns} columns: {line}");
                    let has_mark =
                        ["`", "**", "](", "|--", "## ", "\t"].iter().any(|mark| line.contains(mark));
                    assert!(!has_mark, "{name}: {line}");
                }
            }
        }

        assert_eq!(for_terminal("other", 80), None);
        assert_eq!(html("other"), None);
    }

    #[test]
    fn terminal_text_has_every_word_and_every_line_of_code() {
        for (name, markdown) in texts() {
            let text = for_terminal(name, 100).unwrap();
            let words = markdown.lines().filter(|line| !line.contains("```")).flat_map(str::split_whitespace);
            for word in words.filter(|word| word.chars().all(char::is_alphabetic)) {
                assert!(text.contains(word), "{name}: {word}");
            }
            for line in markdown.lines().filter(|line| line.starts_with("$ ") && !line.contains('\t')) {
                assert!(text.contains(&format!("  {line}\n")), "{name}: {line}");
            }
        }
    }

    #[test]
    fn only_the_changelog_speaks_of_earlier_releases() {
        for (name, markdown) in texts().filter(|(name, _)| *name != "upgrade") {
            let words: Vec<&str> = markdown.split_whitespace().collect();
            let text = words.join(" ").to_lowercase();
            for phrase in ["earlier release", "older release", "older cluster", "level 3", "level 4"] {
                assert!(!text.contains(phrase), "{name}: {phrase}");
            }
            for minor in 1..=7 {
                assert!(!text.contains(&format!("0.{minor}.0")), "{name}: 0.{minor}.0");
            }
        }
    }

    #[test]
    fn the_manual_stays_short() {
        const MANUAL_WORDS_MAX: usize = 47_000;
        const GUIDE_PAGE_WORDS_MAX: usize = 1_500;
        const LONG_PAGES: [&str; 4] = ["api", "upgrade", "commands", "settings"];

        let mut total = 0;
        for name in PAGES.iter().map(|page| page.name).chain(["README"]) {
            let path = format!("{}/src/help/{name}.md", env!("CARGO_MANIFEST_DIR"));
            let words = std::fs::read_to_string(path).unwrap().split_whitespace().count();
            assert!(words <= GUIDE_PAGE_WORDS_MAX || LONG_PAGES.contains(&name), "{name} has {words} words");
            total += words;
        }
        assert!(total <= MANUAL_WORDS_MAX, "{total} words: see \"A short manual\" in CONTRIBUTING.md");
    }

    #[test]
    fn the_readme_is_short_and_links_to_the_contents() {
        let readme = include_str!("../../../README.md");
        assert!(readme.lines().count() <= 150);
        assert!(readme.contains("(src/help/README.md)"));
    }

    #[test]
    fn the_page_of_contents_has_each_page_in_its_group() {
        let contents = include_str!("../../help/README.md");
        for pages in groups() {
            let mut part = format!("## {}\n\n", pages[0].group.title());
            for HelpPage { name, about, .. } in pages {
                part += &format!("- [{name}]({name}.md): {about}\n");
            }
            assert!(contents.contains(&part), "help/README.md lacks:\n{part}");
        }
    }

    #[test]
    fn the_links_of_the_console_have_targets() {
        let scripts = [
            include_str!("../../node/api/page/cluster/next_steps.js"),
            include_str!("../../node/api/page/cluster/access.js"),
            include_str!("../../node/api/page/cluster/services.js"),
        ];
        for arguments in scripts.iter().flat_map(|script| between(script, "helpLink(\"", ')')) {
            let parts: Vec<&str> = arguments.split("\", \"").collect();
            let anchor = if parts[1].is_empty() { "help" } else { parts[1] };
            assert!(html(parts[0]).unwrap().contains(&format!(" id=\"{anchor}\"")), "{arguments}");
        }
    }

    #[test]
    fn every_link_and_every_entry_of_the_contents_has_a_target() {
        for HelpPage { name, .. } in &PAGES {
            let page = html(name).unwrap();
            assert_eq!(page.matches("<li><a href=\"#").count() > 0, page.contains("<h2"), "{name}");
            for link in between(page, "href=\"", '"').filter(|link| !link.starts_with("https://")) {
                let (path, anchor) = link.split_once('#').unwrap_or((link, "help"));
                let target =
                    if path.is_empty() { Some(page) } else { path.strip_prefix("/help/").and_then(html) };
                let count = target.map(|page| page.matches(&format!(" id=\"{anchor}\"")).count());
                assert_eq!(count, Some(1), "{name}: {link}");
            }
        }
    }

    #[test]
    fn text_does_not_become_markup() {
        let tags = "article nav h1 h2 h3 h4 p a ul ol li pre code em strong table thead tbody tr th td";
        for HelpPage { name, about, .. } in &PAGES {
            let markdown = text(name).unwrap();
            assert!(!about.contains(['<', '&', '"']), "{name}: descriptions are put into HTML as they are");
            let page = html(name).unwrap();
            for tag in between(page, "<", '>') {
                let tag = tag.trim_start_matches('/').split(' ').next().unwrap();
                assert!(tags.split(' ').any(|known| known == tag), "{name}: <{tag}>");
            }
            assert_eq!(page.matches("&lt;").count(), markdown.matches('<').count(), "{name}");
        }
    }
}
