//! The command line and its environment variables.

use std::env;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory as _, FromArgMatches as _, Parser};

use crate::common::config::{NodeArguments, ShellSyntax};
use crate::common::util::credentials::{CONTENT_INSTEAD_OF_PATH, is_content};
use crate::tools::command_line::command::Command;
use crate::tools::command_line::command_groups::help_template;
use crate::tools::command_line::usage_errors::{asks_for_help, parser_exit};
use crate::tools::failover::group;
use crate::tools::failure::Failure;
use crate::tools::options::ACCESS_OPTIONS;

const EXAMPLES: &str = "\
Examples:
  Try Keva on this host:
    keva
    curl -d hello http://127.0.0.1:8380/v1/storage/key/greeting
    curl http://127.0.0.1:8380/v1/storage/key/greeting

  Run one node for other hosts, here on host1 (the first two commands only once):
    keva secret keva.secret
    keva init
    keva --join host1 --secret-file keva.secret

  Run three nodes, add one, or replace a lost one (the same command on every host):
    keva --join host1,host2,host3 --secret-file keva.secret

  Run a node with a configuration file (one process for each [[node]] in the file):
    keva --config-file keva.toml --node-identity host1 --working-directory ./workdir1

  Give an application access to some keys (this writes the file web.access):
    keva access add web --read app/ --write app/visits/ --secret-file keva.secret

  Use the cluster from any host (the access file also names the nodes):
    export KEVA_ACCESS_FILE=web.access
    keva put app/visits/today 1 && keva get app/visits/today
    keva status

  Check the files of a stopped node for damage:
    keva check --working-directory ./workdir1

  Configure a node with environment variables, for service managers and containers:
    KEVA_CONFIG_FILE=/etc/keva.toml KEVA_WORKING_DIRECTORY=/var/lib/keva keva

Signals:
  SIGTERM, SIGINT  stop the node cleanly
  SIGHUP           stops a node whose terminal was closed; a service ignores it (restart to reload)

More help: keva help tutorial; keva help WORD searches the manual

Exit codes:
  0  success; for a node: it was asked to stop
  1  failure, or the key does not exist; for keva check: the files are damaged
  2  invalid usage, configuration or storage: nothing was started, sent or checked
  3  this node was removed from the cluster: do not start it again
  keva lock, hold, once and env exit with the code of the command that they run
  --detailed-exit-codes tells a missing key from an outage: see keva help scripting";

/// A replicated, linearizable key-value store that you can use with curl.
///
/// Without a configuration file, keva runs a single node on 127.0.0.1, with port 8380 for clients.
#[derive(Parser, Clone, PartialEq, Eq, Debug)]
#[command(name = "keva", version = env!("KEVA_VERSION"), after_help = EXAMPLES, max_term_width = 100)]
#[command(args_conflicts_with_subcommands = true, disable_help_subcommand = true)]
struct Arguments {
    /// The subcommand. Without one, the program runs a node.
    #[command(subcommand)]
    command: Option<Command>,

    #[command(flatten)]
    node: NodeArguments,
}

/// The parser with all commands.
#[must_use]
pub fn command_line() -> clap::Command {
    Arguments::command()
}

/// What the user has asked the program to do.
#[derive(Debug)]
pub enum Invocation {
    /// Run a node.
    Node(Box<NodeArguments>),
    /// Run a command.
    Command(Box<Command>),
}

impl Invocation {
    /// Parses the command line (starting with the program name) and the environment. Prints help or the
    /// version on request.
    ///
    /// # Errors
    /// The program should exit now. After help or the version, the exit code is 0.
    pub fn read(words: impl IntoIterator<Item = OsString>) -> Result<Invocation, Failure> {
        let words: Vec<OsString> = words.into_iter().collect();
        if let [_, name, arguments @ ..] = &words[..]
            && name == group::command::COMMAND_NAME
        {
            return Ok(Invocation::Command(Box::new(Command::UnitGroup(arguments.to_vec()))));
        }

        let Arguments { command, node } = parse(words)?;
        match command {
            Some(command) => Ok(Invocation::Command(Box::new(command))),
            None => Ok(Invocation::Node(Box::new(node))),
        }
    }
}

/// Runs the parser, and then the checks that it cannot express.
fn parse(words: Vec<OsString>) -> Result<Arguments, Failure> {
    let words = with_one_help_topic(with_command_first(words));
    let mut parser = without_empty_variables(command_line());
    if asks_for_help(&words) {
        let template = help_template(&parser);
        parser = parser.help_template(template);
    }
    let explain = |error: clap::Error| parser_exit(&error, &words, &command_line());
    let matches = parser.try_get_matches_from(&words).map_err(explain)?;

    if let Some(problem) = access_conflict(&matches) {
        return Err(Failure::usage(problem));
    }
    if let Some(problem) = shell_error(&matches) {
        return Err(Failure::usage(problem));
    }
    Arguments::from_arg_matches(&matches).map_err(explain)
}

/// Refuses an option for a running cluster, such as `--endpoint`, together with `--working-directory`. Environment
/// variables do not count, because they may be set for other commands.
fn access_conflict(matches: &ArgMatches) -> Option<String> {
    let (_, command) = matches.subcommand()?;
    let is_given = |option: &str| {
        let id = option.trim_start_matches('-').replace('-', "_");
        command.try_contains_id(&id).is_ok() && command.value_source(&id) == Some(ValueSource::CommandLine)
    };
    if !is_given("--working-directory") {
        return None;
    }

    let option = ACCESS_OPTIONS.into_iter().find(|option| is_given(option))?;
    Some(format!(
        "{option} is for a running cluster and --working-directory for a stopped node; use only one"
    ))
}

/// Refuses the first setting that contains unexpanded shell syntax. Otherwise a node would create a directory
/// with that literal name and start without its data.
fn shell_error(matches: &ArgMatches) -> Option<String> {
    let program = command_line();
    let mut command = &program;
    let mut matches = matches;
    if let Some((name, subcommand_matches)) = matches.subcommand() {
        command = program.find_subcommand(name)?;
        matches = subcommand_matches;
    }
    command.get_arguments().find_map(|option| shell_error_in(option, matches))
}

/// Describes unexpanded shell syntax in the value of one option, if there is any. Environment variables are always
/// checked, but on the command line only paths are.
fn shell_error_in(option: &Arg, matches: &ArgMatches) -> Option<String> {
    let id = option.get_id().as_str();
    let is_path = id.ends_with("_file") || id.ends_with("_directory");

    match matches.value_source(id)? {
        ValueSource::EnvVariable => {
            let variable = option.get_env()?;
            let value = env::var_os(variable)?;
            describe_shell_syntax(&variable.to_string_lossy(), &value, is_path)
        }
        ValueSource::CommandLine if is_path => {
            let name = format!("--{}", option.get_long()?);
            let value = matches.get_raw(id)?.next()?;
            describe_shell_syntax(&name, value, is_path)
        }
        _ => None,
    }
}

fn describe_shell_syntax(name: &str, value: &OsStr, is_path: bool) -> Option<String> {
    let ShellSyntax { problem, meant } = ShellSyntax::find(value.to_str()?, is_path)?;
    if is_path && is_content(Path::new(meant.as_deref().unwrap_or_default())) {
        return Some(format!("{name} {CONTENT_INSTEAD_OF_PATH}"));
    }
    let meant = meant.as_deref().unwrap_or("the whole path");
    Some(format!("{name} {problem}; write {meant}"))
}

/// Treats empty environment variables as unset. Compose files often have them.
pub(super) fn without_empty_variables(command: clap::Command) -> clap::Command {
    command.mut_args(without_empty_variable).mut_subcommands(without_empty_variables)
}

fn without_empty_variable(option: Arg) -> Arg {
    if let Some(variable) = option.get_env()
        && let Some(value) = env::var_os(variable)
        && value.is_empty()
    {
        return option.env(Resettable::Reset);
    }
    option
}

/// Allows cluster options before the subcommand, as many tools do: `keva --endpoint host1 get a`.
pub(super) fn with_command_first(mut words: Vec<OsString>) -> Vec<OsString> {
    let mut position = 1;
    while let Some(word) = words.get(position).and_then(|word| word.to_str()) {
        if word == "--detailed-exit-codes" {
            position += 1;
            continue;
        }
        let name = match word.split_once('=') {
            Some((name, _)) => name,
            None => word,
        };
        let has_value = word.contains('=');
        if !ACCESS_OPTIONS.contains(&name) {
            if !word.starts_with('-') {
                words[1..=position].rotate_right(1);
            }
            break;
        }
        position += if has_value { 1 } else { 2 };
    }
    words
}

/// Joins the words after `keva help` into one search topic. They may be options that the user wants to look up.
fn with_one_help_topic(words: Vec<OsString>) -> Vec<OsString> {
    match &words[..] {
        [program, command, query @ ..] if command == "help" && !query.is_empty() && !asks_for_help(query) => {
            let query = query.strip_prefix(&["--".into()]).unwrap_or(query);
            vec![program.clone(), command.clone(), "--".into(), query.join(OsStr::new(" "))]
        }
        _ => words,
    }
}
