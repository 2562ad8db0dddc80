//! Chooses the reader for a file, and names the formats that have none.

use std::borrow::Cow;
use std::path::Path;

use clap::{Args, ValueEnum};

use crate::cli::import::entry::Entry;
use crate::cli::import::json::Source;
use crate::cli::import::{dotenv, etcd_v2, json, json_object, properties};
use crate::cli::terminal::output::warn;
use crate::cli::terminal::table::NameList;
use crate::util::text::decode;

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum Format {
    Keva,
    Consul,
    Etcd,
    Env,
    Properties,
    Json,
}

/// The bytes by which a binary file is recognized. No encoding of text has so many zeros in a row.
const BINARY_MARK: [u8; 8] = [0; 8];

/// The options that change how the file is read.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct ReadOptions {
    /// The format of the file [default: recognized by the content, and .properties by the name]
    #[arg(long)]
    format: Option<Format>,

    /// In a .env or .properties file, replace $NAME, ${NAME} and ${NAME:-default} with earlier values
    #[arg(long)]
    expand: bool,
}

impl ReadOptions {
    /// Parses the file in the given or detected format, and returns its keys in order. Signs that the file lacks
    /// keys, or has another format, are added to `suspicions`.
    pub(super) fn read(
        &self,
        path: &Path,
        bytes: &[u8],
        overwrites: bool,
        suspicions: &mut Vec<String>,
    ) -> Result<Vec<Entry>, String> {
        let is_properties = match self.format {
            Some(format) => format == Format::Properties,
            None => path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("properties")),
        };
        let text = decode_file(bytes, is_properties)?;

        match self.format {
            Some(Format::Keva) => json::read(&text, Some(Source::Keva)),
            Some(Format::Consul) => json::read(&text, Some(Source::Consul)),
            Some(Format::Etcd) if etcd_v2::is_listing(&text) => etcd_v2::read(&text, suspicions),
            Some(Format::Etcd) => json::read(&text, Some(Source::Etcd)),
            Some(Format::Env) => self.read_env(&text, overwrites),
            Some(Format::Properties) => properties::read(&text, self.expand),
            Some(Format::Json) => json_object::read(&text),
            None => self
                .read_any(&text, is_properties, overwrites, suspicions)
                .map_err(|problem| name_other_format(&text).unwrap_or(problem)),
        }
    }

    fn read_any(
        &self,
        text: &str,
        is_properties: bool,
        overwrites: bool,
        suspicions: &mut Vec<String>,
    ) -> Result<Vec<Entry>, String> {
        if etcd_v2::is_listing(text) {
            etcd_v2::read(text, suspicions)
        } else if json_object::is_settings(text) {
            json_object::read(text)
        } else if text.trim_start().starts_with(['{', '[']) {
            json::read(text, None)
        } else if !is_properties {
            self.read_env(text, overwrites)
        } else if text.lines().any(is_for_shell)
            && let Ok(entries) = dotenv::read(text, self.expand)
        {
            suspicions.push(String::from(
                "the file has quotes, export or a Windows path, so it would be read as a .env file; choose with \
                 --format env or --format properties",
            ));
            Ok(entries)
        } else {
            properties::read(&properties::trim_line_ends(text), self.expand)
        }
    }

    fn read_env(&self, text: &str, overwrites: bool) -> Result<Vec<Entry>, String> {
        let entries = dotenv::read(text, self.expand)?;
        let mut names = NameList::default();
        for entry in &entries {
            let has_small_letters = entry.key.contains(|character: char| character.is_ascii_lowercase());
            // A recurring job needs --overwrite, so with that option only names that are known to fail in capitals
            // cause a warning.
            if has_small_letters && (!overwrites || entry.key.ends_with("_proxy")) {
                names.add(&entry.key);
            }
        }
        if let Some(names) = names.describe("name") {
            warn(&format!(
                "{names} had lowercase letters: keva env turns those into capitals, unless you give it \
                 --keep-case"
            ));
        }
        Ok(entries)
    }
}

fn decode_file(bytes: &[u8], is_properties: bool) -> Result<Cow<'_, str>, String> {
    match decode(bytes) {
        Ok(text) => Ok(text),
        Err(error) if is_properties && !bytes.contains(&0) => {
            warn(&format!(
                "line {} is not UTF-8, so the file is read as ISO 8859-1, as Java does",
                error.line
            ));
            Ok(bytes.iter().copied().map(char::from).collect())
        }
        Err(_) if bytes.windows(BINARY_MARK.len()).any(|window| window == BINARY_MARK) => Err(String::from(
            "it is not text; instead of a snapshot of etcd, import the output of etcdctl get '' --prefix -w json",
        )),
        Err(error) => {
            let advice = "save the file as UTF-8, for example with iconv -f LATIN1 -t UTF-8";
            Err(format!("line {}: it is not UTF-8; {advice}", error.line))
        }
    }
}

/// Whether the line looks like a shell assignment, and not like a Java property. Build scripts keep their variables in
/// files that are named `.properties` too.
fn is_for_shell(line: &str) -> bool {
    let Some((name, value)) = line.trim_start().split_once('=') else { return false };
    let value = value.trim_start();
    let is_unescaped_path = dotenv::is_windows_path(value) && !value.contains("\\\\");
    !name.starts_with('#')
        && (name.trim_end().starts_with("export ") || value.starts_with(['"', '\'']) || is_unescaped_path)
}

/// The error for a file that no reader has accepted, if it has a well-known format.
fn name_other_format(text: &str) -> Option<String> {
    let mut lines =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with(['#', ';']));
    let first = lines.clone().next()?;
    if let Some(mark) = ["```", "//", "/*"].iter().find(|mark| first.starts_with(**mark)) {
        return Some(format!(
            "a line begins with {mark}, which is neither JSON nor NAME=value; delete such lines"
        ));
    }

    let first_word = first.split_whitespace().next()?;
    let is_mapping = first_word.ends_with(':') && !first_word.contains(['=', '{', '[']);

    let (name, advice) = if first.starts_with('<') {
        ("XML or HTML", "convert it to a JSON object")
    } else if is_mapping || matches!(first_word, "---" | "-" | "%YAML") {
        ("YAML", "convert it to a JSON object, for example with yq")
    } else if !first.starts_with('{') && lines.any(is_section) {
        ("INI or TOML", "give each section a file without its [header], and a --prefix")
    } else {
        return None;
    };
    Some(format!(
        "it looks like {name}, which keva does not read; {advice}, or store it whole with keva put --file"
    ))
}

fn is_section(line: &str) -> bool {
    line.starts_with('[')
        && line.ends_with(']')
        && line.trim_start_matches('[').starts_with(char::is_alphabetic)
}
