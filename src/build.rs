//! Sets the program's version, and renders the help pages, so that the program needs no Markdown parser.

use std::process::Command;
use std::{env, fs};

use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd, html};

fn main() -> std::io::Result<()> {
    println!("cargo:rerun-if-changed=src/build.rs\ncargo:rerun-if-changed=src/help");
    println!("cargo:rustc-env=KEVA_VERSION={}", version().as_deref().unwrap_or(env!("CARGO_PKG_VERSION")));
    let out = env::var("OUT_DIR").expect("Cargo sets it");
    for file in fs::read_dir("src/help")? {
        let path = file?.path();
        let Some(name) = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".md")) else {
            continue;
        };
        let markdown = fs::read_to_string(&path)?;
        let events: Vec<Event<'_>> = Parser::new_ext(&markdown, Options::ENABLE_TABLES).collect();
        fs::write(format!("{out}/{name}.html"), to_html(&events))?;
        fs::write(format!("{out}/{name}.txt"), to_cells(&events))?;
    }
    Ok(())
}

/// The version that `KEVA_VERSION` names or `version.sh` prints. Debug builds have a fixed one: they would otherwise be
/// compiled again after each commit.
fn version() -> Option<String> {
    if !env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        return Some(String::from(concat!(env!("CARGO_PKG_VERSION"), "+debug")));
    }
    println!("cargo:rerun-if-env-changed=KEVA_VERSION\ncargo:rerun-if-env-changed=SOURCE_DATE_EPOCH");
    // Each commit adds a line to this file.
    let log = output(Command::new("git").args(["--git-dir=.git", "rev-parse", "--git-path", "logs/HEAD"]));
    let log = log.filter(|path| fs::exists(path).is_ok_and(|exists| exists));
    for path in ["Cargo.lock", "Cargo.toml", "src"].into_iter().chain(log.as_deref()) {
        println!("cargo:rerun-if-changed={path}");
    }
    let named = env::var("KEVA_VERSION").ok().filter(|version| !version.is_empty());
    named.or_else(|| output(Command::new("sh").arg("src/version.sh")))
}

/// The output of a command, if it runs and succeeds.
fn output(command: &mut Command) -> Option<String> {
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim_end().into())
}

/// The topic and the `#anchor` (or nothing) of a link to another help page.
fn topic_link(url: &str) -> Option<(&str, &str)> {
    url.split_once(".md").filter(|(topic, _)| !topic.contains('/'))
}

/// A page as HTML, with a list of contents after its title.
fn to_html(events: &[Event<'_>]) -> String {
    let (mut events, mut contents) = (events.to_vec(), String::new());
    for at in 0..events.len() {
        let (event, rest) = events[at..].split_first_mut().expect("the index is in range");
        match event {
            Event::Start(Tag::Heading { level, id, .. }) => {
                let title =
                    || rest.iter().take_while(|it| !matches!(it, Event::End(TagEnd::Heading(_)))).cloned();
                // The same anchor as on GitHub, so that links work in both places.
                let mut anchor = to_cells(&title().collect::<Vec<_>>()).to_lowercase().replace(' ', "-");
                anchor.retain(|char| char.is_alphanumeric() || "-_".contains(char));
                if *level == HeadingLevel::H2 {
                    contents += &format!("<li><a href=\"#{anchor}\">");
                    html::push_html(&mut contents, title());
                    contents += "</a></li>\n";
                }
                *id = Some(anchor.into());
            }
            Event::Start(Tag::Link { dest_url, .. }) if let Some((topic, anchor)) = topic_link(dest_url) => {
                *dest_url = format!("/help/{topic}{anchor}").into();
            }
            // `<name>` in a help page is a placeholder, not markup.
            Event::Html(text) | Event::InlineHtml(text) => *event = Event::Text(text.clone()),
            _ => {}
        }
    }
    let mut page = String::from("<article id=\"help\">\n");
    html::push_html(&mut page, events.into_iter());
    page.replacen("</h1>", &format!("</h1>\n<nav aria-label=\"Contents\"><ul>\n{contents}</ul></nav>"), 1)
        + "</article>"
}

/// A page without Markdown marks, in the form that `help::for_terminal` lays out. Each line is a row of cells, and each
/// cell ends with a tab: a paragraph is one cell, a list item is a marker and a text. Lines of code have no tabs.
fn to_cells(events: &[Event<'_>]) -> String {
    // `lists` holds the next number of each open list, or `None` for bullets.
    let (mut out, mut lists, mut link, mut is_code) = (String::new(), Vec::new(), "", false);
    for event in events {
        let is_block_start = matches!(event, Event::Start(Tag::List(_) | Tag::CodeBlock(_)));
        // The text of an item in a tight list has no paragraph that would end it.
        if (is_block_start || *event == Event::End(TagEnd::Item)) && !out.ends_with('\n') {
            out += "\t\n";
        }
        match event {
            Event::Text(text) if is_code => {
                out.extend(text.lines().map(|it| format!("  {}\n", it.replace('\t', "  "))));
            }
            Event::Text(text) | Event::Code(text) | Event::InlineHtml(text) => out += text,
            Event::SoftBreak | Event::HardBreak => out += " ",
            Event::Start(Tag::Heading { .. } | Tag::TableHead) => out += "\x1b[1m",
            Event::End(TagEnd::Heading(_)) => out += "\x1b[0m\t\n\n",
            Event::End(TagEnd::TableHead) => out = format!("{}\x1b[0m\t\n", &out[..out.len() - 1]),
            Event::End(TagEnd::TableCell) => out += "\t",
            Event::End(TagEnd::TableRow | TagEnd::Table) => out += "\n",
            Event::Start(Tag::Paragraph) if out.ends_with('\n') => out += &"  \t".repeat(lists.len()),
            Event::End(TagEnd::Paragraph) => out += "\t\n\n",
            Event::Start(Tag::CodeBlock(_)) => is_code = true,
            Event::End(TagEnd::CodeBlock) => (is_code, out) = (false, out + "\n"),
            Event::Start(Tag::List(first)) => lists.push(*first),
            Event::End(TagEnd::List(_)) if lists.pop().is_some() && lists.is_empty() => out += "\n",
            Event::Start(Tag::Item) if let Some((number, outer)) = lists.split_last_mut() => {
                out += &(" \t".repeat(outer.len()) + &number.map_or("-\t".into(), |it| format!("{it}.\t")));
                *number = number.map(|it| it + 1);
            }
            Event::Start(Tag::Link { dest_url, .. }) => link = dest_url,
            Event::End(TagEnd::Link) if !link.starts_with('#') => {
                let target = topic_link(link).map_or(link.into(), |(topic, _)| format!("keva help {topic}"));
                out.extend((!out.ends_with(&target)).then(|| format!(" ({target})")));
            }
            _ => {}
        }
    }
    out.replace("\n\n\n", "\n\n")
}
