//! Sets the program's version, renders the help pages, so that the program needs no Markdown parser,
//! and compresses the long texts.

mod join;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

use miniz_oxide::deflate::compress_to_vec;
use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd, html};

/// The terminal's codes that start and end bold text.
const BOLD: &str = "\x1b[1m";
const PLAIN: &str = "\x1b[0m";

/// The best compression that DEFLATE has.
const COMPRESSION_LEVEL: u8 = 9;

fn main() -> io::Result<()> {
    for path in ["src/build", "src/help", "src/packages", "src/node/api/page", "src/node/api/openapi.json"] {
        println!("cargo:rerun-if-changed={path}");
    }
    let version = version();
    let version = version.as_deref().unwrap_or(env!("CARGO_PKG_VERSION"));
    println!("cargo:rustc-env=KEVA_VERSION={version}");

    select_back_end();
    write_help_pages()?;
    write_compressed("index.txt", &fs::read_to_string("src/common/help/index.txt")?)?;
    write_console_modules("page")?;
    write_compressed("openapi.json", &fs::read_to_string("src/node/api/openapi.json")?)
}

/// Sets the `cfg` that selects the back end for the operating system: see `src/common/os/mod.rs`. The tests get the same
/// `cfg`.
fn select_back_end() {
    println!("cargo:rustc-check-cfg=cfg(posix_back_end)");
    let is_linux = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux");
    if !is_linux || env::var_os("CARGO_FEATURE_POSIX").is_some() {
        println!("cargo:rustc-cfg=posix_back_end");
    }
}

fn write_help_pages() -> io::Result<()> {
    for file in fs::read_dir("src/help")? {
        let path = file?.path();
        let Some(file_name) = path.file_name().and_then(OsStr::to_str) else { continue };
        if !file_name.ends_with(".md") || file_name == "README.md" {
            continue;
        }

        let markdown = with_packages(&fs::read_to_string(&path)?)?;
        let events: Vec<Event<'_>> = Parser::new_ext(&markdown, Options::ENABLE_TABLES).collect();
        // The forms have the same words, so together they take little more than half the space.
        let forms = [to_cells(&events), markdown.clone(), to_html(&events)];
        write_compressed(file_name, &forms.join("\0"))?;
    }
    Ok(())
}

/// Replaces each line of a help page that is only a link into `src/packages` with the code of that package. So the
/// source of each client library exists only once in the repository.
fn with_packages(markdown: &str) -> io::Result<String> {
    let mut page = String::new();
    for line in markdown.lines() {
        if let Some((_, target)) = line.split_once("](../packages/")
            && line.starts_with('[')
            && let Some(file) = target.strip_suffix(')')
        {
            page += &join::code_block(&Path::new("src/packages").join(file))?;
        } else {
            page += line;
        }
        page += "\n";
    }
    Ok(page)
}

/// Compresses the scripts in a folder of `src/node/api`, and in the folders below it. Each keeps its path as its name.
fn write_console_modules(folder: &str) -> io::Result<()> {
    fs::create_dir_all(out_directory().join(folder))?;
    for file in fs::read_dir(format!("src/node/api/{folder}"))? {
        let path = file?.path();
        let Some(file_name) = path.file_name().and_then(OsStr::to_str) else { continue };
        let name = format!("{folder}/{file_name}");
        if path.is_dir() {
            write_console_modules(&name)?;
        } else if file_name.ends_with(".js") {
            write_compressed(&name, &without_comments(&fs::read_to_string(&path)?))?;
        }
    }
    Ok(())
}

/// Removes the indentation of a script, and the lines that have only a comment. Together they are a quarter of the script.
/// So no text in a script may span lines.
fn without_comments(script: &str) -> String {
    let mut code = String::new();
    let mut is_in_block = false;
    for line in script.split_inclusive('\n') {
        let text = line.trim();
        if is_in_block || text.starts_with("/**") {
            let after_comment = text.split_once("*/").map(|(_, rest)| rest);
            is_in_block = after_comment.is_none();
            if let Some(rest) = after_comment
                && !rest.is_empty()
            {
                code += rest;
                code += "\n";
            }
        } else if !text.starts_with("//") {
            code += line.trim_start();
        }
    }
    code
}

/// Writes the file that `compressed_text!(name)` includes.
fn write_compressed(name: &str, text: &str) -> io::Result<()> {
    let deflated = compress_to_vec(text.as_bytes(), COMPRESSION_LEVEL);
    fs::write(out_directory().join(format!("{name}.deflate")), deflated)
}

fn out_directory() -> PathBuf {
    env::var_os("OUT_DIR").expect("Cargo sets it").into()
}

/// The version that `KEVA_VERSION` names or `version.sh` prints. Debug builds have a fixed one: they would
/// otherwise be compiled again after each commit.
fn version() -> Option<String> {
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    if !is_release {
        return Some(String::from(concat!(env!("CARGO_PKG_VERSION"), "+debug")));
    }
    println!("cargo:rerun-if-env-changed=KEVA_VERSION\ncargo:rerun-if-env-changed=SOURCE_DATE_EPOCH");
    // Each commit adds a line to the reflog.
    let log = output(Command::new("git").args(["--git-dir=.git", "rev-parse", "--git-path", "logs/HEAD"]));
    if let Some(log) = log
        && fs::exists(&log).unwrap_or(false)
    {
        println!("cargo:rerun-if-changed={log}");
    }
    for path in ["Cargo.lock", "Cargo.toml", "src"] {
        println!("cargo:rerun-if-changed={path}");
    }

    match env::var("KEVA_VERSION") {
        Ok(version) if !version.is_empty() => Some(version),
        _ => output(Command::new("sh").arg("src/version.sh")),
    }
}

/// The output of a command, if it runs and succeeds.
fn output(command: &mut Command) -> Option<String> {
    let output = command.output().ok()?;
    if !output.status.success() {
        return None;
    }

    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim_end().into())
}

/// The topic and the `#anchor` (or nothing) of a link to another help page.
fn topic_link(url: &str) -> Option<(&str, &str)> {
    let (topic, anchor) = url.split_once(".md")?;
    if topic.contains('/') { None } else { Some((topic, anchor)) }
}

/// A page as HTML, with a list of contents after its title.
fn to_html(events: &[Event<'_>]) -> String {
    let mut events = events.to_vec();
    let mut contents = String::new();
    for position in 0..events.len() {
        let (event, rest) = events[position..].split_first_mut().expect("the index is in range");
        match event {
            Event::Start(Tag::Heading { level, id, .. }) => {
                let end = rest.iter().position(|event| matches!(event, Event::End(TagEnd::Heading(_))));
                let title = &rest[..end.expect("every heading ends")];
                let anchor = anchor(title);
                if *level == HeadingLevel::H2 {
                    contents += &format!("<li><a href=\"#{anchor}\">");
                    html::push_html(&mut contents, title.iter().cloned());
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
    page += "</article>";

    let title_end = format!("</h1>\n<nav aria-label=\"Contents\"><ul>\n{contents}</ul></nav>");
    page.replacen("</h1>", &title_end, 1)
}

/// The same anchor for a heading as on GitHub, so that links work in both places.
fn anchor(title: &[Event<'_>]) -> String {
    let mut anchor = to_cells(title).to_lowercase().replace(' ', "-");
    anchor.retain(|character| character.is_alphanumeric() || matches!(character, '-' | '_'));
    anchor
}

/// A page without Markdown marks, in the form that `help::for_terminal` lays out. Each line is a row of
/// cells, and each cell ends with a tab: a paragraph is one cell, a list item is a marker and a text. Lines
/// of code have no tabs.
fn to_cells(events: &[Event<'_>]) -> String {
    let mut cells = CellWriter::default();
    for event in events {
        match event {
            Event::Start(tag) => cells.start(tag),
            Event::End(tag) => cells.end(*tag),
            Event::Text(code) if cells.is_code => cells.code(code),
            Event::Text(text) | Event::Code(text) | Event::InlineHtml(text) => cells.text += text,
            Event::SoftBreak | Event::HardBreak => cells.text += " ",
            _ => {}
        }
    }
    cells.text.replace("\n\n\n", "\n\n")
}

/// The state of [`to_cells`].
#[derive(Default)]
struct CellWriter<'a> {
    text: String,
    /// The next number of each open list, or `None` for bullets.
    lists: Vec<Option<u64>>,
    /// The target of the latest link.
    link: &'a str,
    is_code: bool,
}

impl<'a> CellWriter<'a> {
    fn start(&mut self, tag: &'a Tag<'_>) {
        match tag {
            Tag::Heading { .. } | Tag::TableHead => self.text += BOLD,
            Tag::Paragraph if self.text.ends_with('\n') => self.text += &"  \t".repeat(self.lists.len()),
            Tag::CodeBlock(_) => {
                self.end_open_row();
                self.is_code = true;
            }
            Tag::List(first) => {
                self.end_open_row();
                self.lists.push(*first);
            }
            Tag::Item => self.start_item(),
            Tag::Link { dest_url, .. } => self.link = dest_url,
            _ => {}
        }
    }

    fn end(&mut self, tag: TagEnd) {
        match tag {
            TagEnd::Heading(_) => self.text += &format!("{PLAIN}\t\n\n"),
            TagEnd::TableHead => {
                // The style must end inside the last cell, before its tab.
                self.text.pop();
                self.text += &format!("{PLAIN}\t\n");
            }
            TagEnd::TableCell => self.text += "\t",
            TagEnd::TableRow | TagEnd::Table => self.text += "\n",
            TagEnd::Paragraph => self.text += "\t\n\n",
            TagEnd::CodeBlock => {
                self.is_code = false;
                self.text += "\n";
            }
            TagEnd::List(_) => {
                self.lists.pop();
                if self.lists.is_empty() {
                    self.text += "\n";
                }
            }
            TagEnd::Item => self.end_open_row(),
            TagEnd::Link if !self.link.starts_with('#') => self.name_link_target(),
            _ => {}
        }
    }

    fn code(&mut self, code: &str) {
        for line in code.lines() {
            self.text += &format!("  {}\n", line.replace('\t', "  "));
        }
    }

    /// Ends the current row, if it is still open. The text of an item in a tight list has no paragraph that would end
    /// it.
    fn end_open_row(&mut self) {
        if !self.text.ends_with('\n') {
            self.text += "\t\n";
        }
    }

    fn start_item(&mut self) {
        let (number, outer) = self.lists.split_last_mut().expect("an item is in a list");
        self.text += &" \t".repeat(outer.len());
        if let Some(number) = number {
            self.text += &format!("{number}.\t");
            *number += 1;
        } else {
            self.text += "-\t";
        }
    }

    /// Appends where the link leads, unless its text says that already.
    fn name_link_target(&mut self) {
        let target = match topic_link(self.link) {
            Some((topic, _)) => format!("keva help {topic}"),
            None => self.link.to_owned(),
        };
        if !self.text.ends_with(&target) {
            self.text += &format!(" ({target})");
        }
    }
}
