//! `keva export`: prints a folder as a file that `keva import` reads back.

use clap::{Args, ValueEnum};

use crate::client::Client;
use crate::client::folder::StoredKey;
use crate::common::util::shell::shell_word;
use crate::tools::deliver::env::variables::is_dangerous;
use crate::tools::deliver::exclude::{Exclude, is_excluded};
use crate::tools::deliver::file_names::check_paths;
use crate::tools::deliver::prefix::Prefix;
use crate::tools::failure::Failure;
use crate::tools::folders::settings::{empty_folder, read_settings};
use crate::tools::folders::yaml_text::{append_pair, append_quoted};
use crate::tools::import::json_object::has_export_fields;
use crate::tools::mistakes::force::Force;
use crate::tools::terminal::output::{print, warn};
use crate::tools::terminal::table::{NameList, quoted};

/// The variables of bash and zsh whose assignment is evaluated, or changes what the shell runs later. With the value
/// `a[$(COMMAND)]`, each of their numbers runs a command.
const SHELL_NAMES: &str = "\
    ARGV0 BASHPID COLUMNS EGID ERRNO EUID FCEDIT FPATH FUNCNEST GID HISTCMD HISTFILE HISTSIZE KEYTIMEOUT LINENO LINES \
    LISTMAX MAILCHECK MAILPATH MODULE_PATH NULLCMD OPTIND PPID PROMPT PROMPT2 PROMPT3 PROMPT4 PROMPT_COMMAND PS0 PS1 PS2 \
    PS3 RANDOM READNULLCMD RPROMPT RPROMPT2 RPS1 RPS2 SAVEHIST SECONDS SHLVL SPROMPT SRANDOM STTY TRY_BLOCK_ERROR \
    TRY_BLOCK_INTERRUPT UID USERNAME ZLE_RPROMPT_INDENT aliases argv cdpath commands fpath functions mailpath module_path path prompt";
/// The beginnings and the end of further such names.
const SHELL_BEGINNINGS: [&str; 2] = ["BASH_", "ZSH_"];
const ZSH_HOOKS_END: &str = "_functions";

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum ExportFormat {
    Env,
    Json,
    Yaml,
}

/// The arguments of `keva export`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
All keys are from the same revision, and their names lack the folder. keva import --format reads the same names and values \
back. The export has no locks, content types or times to live. Nothing is printed if the format cannot hold a key. A shell \
can safely read an export in the format env.

Examples:
  keva export prod/ --format yaml > prod.yaml
  keva export app/ --format env --exclude '*_PASSWORD' > .env
  keva import prod.yaml --prefix prod/ --overwrite --delete     (the way back)")]
pub struct Export {
    /// The folder
    #[arg(value_parser = Prefix::parse)]
    folder: Prefix,

    /// The format of the output
    #[arg(long)]
    format: ExportFormat,

    /// Leave out these keys: a name such as '*_URL', or a path below the folder such as db/url; may be repeated
    #[arg(long, value_name = "PATTERN", value_parser = Exclude::parse)]
    exclude: Vec<Exclude>,

    #[command(flatten)]
    force: Force,
}

impl Export {
    /// Prints the folder.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let folder = &self.folder.0;
        let mut keys = read_settings(&mut client, folder)?.keys;
        if keys.is_empty() {
            return Err(empty_folder(folder));
        }
        self.force.refuse(self.unmatched_patterns(&keys))?;
        keys.retain(|stored| !is_excluded(&self.exclude, &stored.key[folder.len()..]));
        if keys.is_empty() {
            return Err(Failure::no(format!(
                "--exclude leaves no key of {}; check its patterns",
                quoted(folder)
            )));
        }

        let mut pairs = Vec::with_capacity(keys.len());
        let mut expiring = NameList::default();
        for stored in &keys {
            pairs.push(self.pair_of(stored)?);
            if stored.ttl.is_some() {
                expiring.add(&stored.key);
            }
        }
        let text = match self.format {
            ExportFormat::Env => env_text(&pairs),
            ExportFormat::Json => json_text(&pairs)?,
            ExportFormat::Yaml => yaml_text(&pairs),
        };
        if let Some(keys) = expiring.describe("key") {
            warn(&format!("the export lacks the time to live of {keys}; keva get --prefix keeps it"));
        }
        print(text.as_bytes())
    }

    /// Describes the patterns that match no key. With a typo in such a pattern, the export would have a secret.
    fn unmatched_patterns(&self, keys: &[StoredKey]) -> Vec<String> {
        let folder = &self.folder.0;
        let has_match =
            |pattern: &Exclude| keys.iter().any(|stored| pattern.matches_name(&stored.key[folder.len()..]));
        let unmatched = self.exclude.iter().filter(|pattern| !has_match(pattern));
        unmatched.map(|pattern| pattern.describe_miss(&format!("in {}", quoted(folder)))).collect()
    }

    /// The name and the value of a key, unless the format cannot hold them.
    fn pair_of<'a>(&self, stored: &'a StoredKey) -> Result<(&'a str, &'a str), Failure> {
        let name = &stored.key[self.folder.0.len()..];
        let refuse = |problem: &str, way_out: &str| {
            let key = quoted(&stored.key);
            Err(Failure::failed(format!("nothing was exported: the key {key} {problem}; {way_out}")))
        };
        let all_keys = || format!("keva get --prefix {} exports any key", shell_word(&self.folder.0));
        if name.is_empty() || name.starts_with('/') {
            return refuse("has no name after the folder", &all_keys());
        }
        let Ok(value) = str::from_utf8(&stored.value) else {
            return refuse("is not text", &format!("leave it out with --exclude; {}", all_keys()));
        };
        if self.format == ExportFormat::Env
            && let Some(problem) = why_no_variable(name, value)
        {
            return refuse(
                problem,
                "use --format yaml, or leave it out with --exclude; keva env gives keys to a program",
            );
        }
        Ok((name, value))
    }
}

fn why_no_variable(name: &str, value: &str) -> Option<&'static str> {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_word || name.starts_with(|first: char| first.is_ascii_digit()) {
        return Some("has a name that no shell variable can have");
    }
    let is_of_shell = SHELL_NAMES.split(' ').any(|special| special == name)
        || SHELL_BEGINNINGS.iter().any(|start| name.starts_with(start))
        || name.ends_with(ZSH_HOOKS_END);
    if is_of_shell || is_dangerous(name) {
        return Some("would set a variable that can make a shell or a program run other code");
    }
    if value.contains(|character: char| character.is_control() && !matches!(character, '\n' | '\t')) {
        return Some("has a control character, such as a carriage return");
    }
    None
}

fn env_text(pairs: &[(&str, &str)]) -> String {
    let mut text = String::new();
    for (name, value) in pairs {
        text.extend([name, "='", &value.replace('\'', r"'\''"), "'\n"]);
    }
    text
}

/// One flat object. An import of JSON accepts only names that can be files.
fn json_text(pairs: &[(&str, &str)]) -> Result<String, Failure> {
    check_paths(pairs.iter().map(|(name, _)| *name)).map_err(|_| {
        Failure::failed(
            "nothing was exported: a name is also a folder, or is no path of a file, so keva import would refuse the \
             JSON; use --format yaml",
        )
    })?;
    if has_export_fields(&Vec::from_iter(pairs.iter().map(|(name, _)| *name))) {
        warn(
            "these names look like the fields of a listing, so keva import and keva diff need --format json",
        );
    }

    let mut text = String::from("{");
    for (position, (name, value)) in pairs.iter().enumerate() {
        text.push_str(if position == 0 { "\n  " } else { ",\n  " });
        append_quoted(name, &mut text);
        text.push_str(": ");
        append_quoted(value, &mut text);
    }
    Ok(text + "\n}\n")
}

fn yaml_text(pairs: &[(&str, &str)]) -> String {
    let mut text = String::new();
    for (name, value) in pairs {
        append_pair(name, value, &mut text);
    }
    text
}
