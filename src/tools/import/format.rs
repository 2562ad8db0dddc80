//! Decodes a file, and chooses its reader: by `--format`, then by the name of the file, then by its content.
//!
//! Without a known name, a text that begins with `{` or `[` is JSON, and any other is a `.env` file. A
//! `.properties` file that is known by its name loses the spaces at the ends of its lines. With
//! `--format properties` it keeps them, exactly as in Java.

use std::borrow::Cow;
use std::ops::RangeInclusive;
use std::path::Path;

use clap::{Args, ValueEnum};

use crate::common::util::text::{TextDefect, TextError, check_zero_bytes, decode, has_byte_order_mark};
use crate::tools::deliver::file_names::check_paths;
use crate::tools::import::entry::{Completeness, Entry};
use crate::tools::import::json::Exporter;
use crate::tools::import::{dotenv, etcd_v2, json, json_object, properties, toml_file, yaml};
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::NameList;

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum Format {
    Keva,
    Consul,
    Etcd,
    Env,
    Properties,
    Json,
    #[value(alias = "yml")]
    Yaml,
    Toml,
}

/// Which names of a `.env` file cause the warning that `keva env` turns them into capitals.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LowercaseWarning {
    Always,
    /// A warning only for names such as `http_proxy`, which programs ignore in capitals. So a recurring job stays silent.
    ForProxies,
    Never,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum Encoding {
    #[value(name = "utf-8")]
    Utf8,
    #[value(alias = "iso-8859-1")]
    Latin1,
}

/// The bytes that are control characters in Latin-1, and letters or signs in other encodings.
const LATIN_1_CONTROLS: RangeInclusive<u8> = 0x80..=0x9f;

/// The options that change how the file is read.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReadOptions {
    /// The format of the file [default: .env, .properties, .json, .yaml, .yml and .toml by the name, others by the content]
    #[arg(long)]
    format: Option<Format>,

    /// The encoding of a file that has no byte-order mark; older .properties files need latin1
    #[arg(long, default_value = "utf-8", ignore_case = true)]
    encoding: Encoding,

    /// In a .env or .properties file, replace $NAME, ${NAME} and ${NAME:-default} with earlier values
    #[arg(long)]
    expand: bool,
}

impl ReadOptions {
    /// Parses the file in the given or detected format, and returns its keys in order, and whether they are
    /// complete. Signs that the file lacks keys, or has another encoding, are added to `suspicions`.
    pub(super) fn read(
        &self,
        path: &Path,
        bytes: &[u8],
        lowercase: LowercaseWarning,
        suspicions: &mut Vec<String>,
    ) -> Result<(Vec<Entry>, Completeness), String> {
        let text = self.decode(bytes).map_err(describe_text_error)?;
        if self.encoding == Encoding::Latin1 && !has_byte_order_mark(bytes) {
            suspicions.extend(why_not_latin_1(bytes).map(String::from));
        }
        let name = path.to_string_lossy().to_ascii_lowercase();

        let closed = |entries| (entries, Completeness::Proven(Vec::new()));
        let unmarked = |entries| (entries, Completeness::Unmarked);

        match self.format {
            Some(Format::Keva) => json::read(&text, Some(Exporter::Keva)),
            Some(Format::Consul) => json::read(&text, Some(Exporter::Consul)),
            Some(Format::Etcd) if etcd_v2::is_listing(&text) => etcd_v2::read(&text, suspicions).map(closed),
            Some(Format::Etcd) => json::read(&text, Some(Exporter::Etcd)),
            Some(Format::Env) => self.read_env(&text, lowercase).map(unmarked),
            Some(Format::Properties) => properties::read(&text, self.expand).map(unmarked),
            Some(Format::Json) => read_json_object(&text, suspicions).map(closed),
            Some(Format::Yaml) => yaml::read(&text).map(unmarked),
            Some(Format::Toml) => toml_file::read(&text).map(unmarked),
            None if name.ends_with(".yaml") || name.ends_with(".yml") => yaml::read(&text).map(unmarked),
            None if name.ends_with(".toml") => toml_file::read(&text).map(unmarked),
            None if name.ends_with(".env") => self.read_env(&text, lowercase).map(unmarked),
            None if name.ends_with(".properties") => {
                properties::read(&properties::trim_line_ends(&text), self.expand).map(unmarked)
            }
            None if etcd_v2::is_listing(&text) => etcd_v2::read(&text, suspicions).map(closed),
            None if json_object::is_settings(&text) => read_json_object(&text, suspicions).map(closed),
            None if name.ends_with(".json") || text.trim_start().starts_with(['{', '[']) => {
                json::read(&text, None)
            }
            None => self.read_env(&text, lowercase).map(unmarked),
        }
    }

    fn decode<'a>(&self, bytes: &'a [u8]) -> Result<Cow<'a, str>, TextError> {
        if self.encoding == Encoding::Utf8 || has_byte_order_mark(bytes) {
            return decode(bytes);
        }
        // The characters of Latin-1 are the first 256 of Unicode.
        let text: String = bytes.iter().copied().map(char::from).collect();
        check_zero_bytes(&text)?;
        Ok(text.into())
    }

    fn read_env(&self, text: &str, lowercase: LowercaseWarning) -> Result<Vec<Entry>, String> {
        let entries = dotenv::read(text, self.expand)?;
        let mut names = NameList::default();
        for entry in &entries {
            let has_small_letters = entry.key.contains(|character: char| character.is_ascii_lowercase());
            let is_named = match lowercase {
                LowercaseWarning::Always => has_small_letters,
                LowercaseWarning::ForProxies => entry.key.ends_with("_proxy"),
                LowercaseWarning::Never => false,
            };
            if is_named {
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

/// Reads a JSON object of settings. Its names are joined to paths, so a path that `keva pull` would refuse is suspect.
fn read_json_object(text: &str, suspicions: &mut Vec<String>) -> Result<Vec<Entry>, String> {
    let entries = json_object::read(text)?;
    // `--strip-prefix` may remove a slash at the beginning, and `keys` checks that.
    let paths = entries.iter().map(|entry| entry.key.strip_prefix('/').unwrap_or(&entry.key));
    if let Err(problem) = check_paths(paths) {
        suspicions.push(format!("keva pull would fail, because {problem}"));
    }
    Ok(entries)
}

/// The sign that a file without a byte-order mark is not in Latin-1, if it has one.
fn why_not_latin_1(bytes: &[u8]) -> Option<&'static str> {
    if !bytes.is_ascii() && str::from_utf8(bytes).is_ok() {
        return Some(
            "the file is valid UTF-8, and --encoding latin1 would garble its letters; drop that option",
        );
    }
    if bytes.iter().any(|byte| LATIN_1_CONTROLS.contains(byte)) {
        return Some(
            "the file has a byte that is no letter in Latin-1, such as the euro sign of Windows; convert it with \
             iconv -f CP1252 -t UTF-8",
        );
    }
    None
}

fn describe_text_error(TextError { line, defect }: TextError) -> String {
    let alternative = match defect {
        TextDefect::NotUtf8 => ", or add --encoding latin1",
        TextDefect::ZeroByte => {
            "; if it is a snapshot of etcd, import the output of etcdctl get '' --prefix -w json"
        }
        TextDefect::NotUtf16 | TextDefect::LoneCarriageReturn => "",
    };
    format!("line {line}: {defect}; {}{alternative}", defect.advice())
}
