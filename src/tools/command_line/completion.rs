//! `keva completions`: finds what Tab offers for the word at the cursor.
//!
//! The engine of `clap_complete` offers commands, options and files. Keys, tokens and services come from the cluster that
//! the command would use.

use std::env;
use std::ffi::{OsStr, OsString};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, FromArgMatches as _};
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate, complete};

use crate::tools::admin::access::Access;
use crate::tools::admin::token::ClusterFiles;
use crate::tools::command_line::arguments::{command_line, with_command_first, without_empty_variables};
use crate::tools::command_line::shells::Shell;
use crate::tools::failure::Failure;
use crate::tools::options::ClientOptions;
use crate::tools::process::worker::start_thread;
use crate::tools::terminal::output::print;

/// How long Tab waits for the cluster, unless the line has a `--timeout`.
const PATIENCE: Duration = Duration::from_secs(1);
/// The maximum number of keys and folders that are offered. A shell inserts what all offers have in common, so a level
/// with more gets none.
const NAMES_MAX: usize = 2_000;
/// The arguments whose values are keys or prefixes.
const KEY_ARGUMENTS: &str =
    "key prefix same_prefix prefixes bases folder first second old new source target read write";
/// The characters of an offered name, besides letters and digits. No shell gives them a meaning within a word.
const HARMLESS_SIGNS: &str = "/._-:@+,";

/// What the values of an argument name.
#[derive(Clone, Copy)]
enum Names {
    Keys,
    Tokens,
    Services,
}

/// Prints the script for a shell. With `words`, prints the completions of the last one instead.
pub(super) fn print_completions(shell: Shell, words: &[OsString]) -> Result<(), Failure> {
    let Some((current, earlier)) = words.split_last() else { return print(shell.script().as_bytes()) };
    let earlier = with_command_first(earlier.iter().map(|word| with_home(word)).collect());
    let mut program = with_completers(command_line(), "", &Arc::from(earlier.clone()));
    let position = earlier.len();
    let words = earlier.into_iter().chain([current.clone()]).collect();
    let candidates = complete(&mut program, words, position, env::current_dir().ok().as_deref());

    let wants_option = current.as_encoded_bytes().starts_with(b"-");
    let mut text = String::new();
    for candidate in candidates.unwrap_or_default() {
        if let Some(word) = candidate.get_value().to_str()
            && word.starts_with('-') == wants_option
            && !word.contains(char::is_control)
        {
            let help = candidate.get_help().map(ToString::to_string);
            text += &shell.line(word, help.as_deref().and_then(|help| help.lines().next()));
        }
    }
    print(text.as_bytes())
}

/// Expands the `~/` of a path, as the shell will.
fn with_home(word: &OsStr) -> OsString {
    match (word.to_str().and_then(|word| word.strip_prefix("~/")), env::home_dir()) {
        (Some(path), Some(home)) => home.join(path).into(),
        _ => word.to_owned(),
    }
}

/// Lets the arguments of a command and its subcommands complete names. `parent` is the name of the command above.
fn with_completers(command: Command, parent: &str, typed: &Arc<[OsString]>) -> Command {
    let name = command.get_name().to_owned();
    let with_completer = |argument: Arg| {
        let Some(names) = Names::of(parent, &name, argument.get_id().as_str()) else { return argument };
        let typed = Arc::clone(typed);
        argument.add(ArgValueCompleter::new(move |current: &OsStr| names.complete(&typed, current)))
    };
    command.mut_args(with_completer).mut_subcommands(|subcommand| with_completers(subcommand, &name, typed))
}

impl Names {
    fn of(parent: &str, command: &str, argument: &str) -> Option<Names> {
        match (parent, command, argument) {
            ("access", _, "name") => Some(Names::Tokens),
            ("service", _, "name") | (_, "services", "names") => Some(Names::Services),
            _ if KEY_ARGUMENTS.split(' ').any(|name| name == argument) => Some(Names::Keys),
            _ => None,
        }
    }

    /// The names that begin with `current`. There are none if the cluster fails, refuses, or is slow.
    fn complete(self, typed: &[OsString], current: &OsStr) -> Vec<CompletionCandidate> {
        let Some(start) = current.to_str().filter(|start| !start.starts_with('-')) else { return Vec::new() };
        let names = self.look_up_in_time(typed, start).unwrap_or_default();

        let is_harmless = |character: char| character.is_alphanumeric() || HARMLESS_SIGNS.contains(character);
        let offered =
            names.into_iter().filter(|name| name.starts_with(start) && name.chars().all(is_harmless));
        offered.map(CompletionCandidate::new).collect()
    }

    fn look_up_in_time(self, typed: &[OsString], start: &str) -> Option<Vec<String>> {
        let matches = typed_options(typed)?;
        let options = ClientOptions::from_arg_matches(&matches).ok()?;
        let has_timeout = matches.value_source("timeout") == Some(ValueSource::CommandLine);
        let patience = if has_timeout { options.timeout } else { PATIENCE };

        // The lookup of a host name or the read of a file can block, too.
        let (sender, receiver) = mpsc::sync_channel(1);
        let start = start.to_owned();
        start_thread(move || drop(sender.send(self.look_up(&matches, &options, &start)))).ok()?;
        receiver.recv_timeout(patience).ok()?.ok()
    }

    fn look_up(
        self,
        matches: &ArgMatches,
        options: &ClientOptions,
        start: &str,
    ) -> Result<Vec<String>, Failure> {
        match self {
            Names::Keys => Ok(options.client()?.call().level(start, NAMES_MAX)?.unwrap_or_default()),
            Names::Tokens => Access::token_names(
                &ClusterFiles::from_arg_matches(matches).map_err(Failure::usage)?,
                options,
            ),
            Names::Services => {
                let (overview, _) = options.client()?.call().services(&[])?;
                Ok(overview.services.into_iter().map(|verdict| verdict.name).collect())
            }
        }
    }
}

/// The options of an unfinished command line, with their variables and defaults. `None` if the command has no options
/// for a client.
fn typed_options(typed: &[OsString]) -> Option<ArgMatches> {
    let mut program = without_empty_variables(command_line()).ignore_errors(true);
    // An option that still lacks its value would stop the parser.
    let complete_words = match typed {
        [earlier @ .., last]
            if last.as_encoded_bytes().starts_with(b"--") && !last.as_encoded_bytes().contains(&b'=') =>
        {
            earlier
        }
        _ => typed,
    };
    let all = program.try_get_matches_from_mut(complete_words).ok()?;

    let mut command = &program;
    let mut matches = &all;
    while let Some((name, inner)) = matches.subcommand() {
        command = command.find_subcommand(name)?;
        matches = inner;
    }
    let has_client = command.get_arguments().any(|argument| argument.get_id() == "access_file");
    if has_client { Some(matches.clone()) } else { None }
}
