//! The command line of the wrapper that a unit runs: `lock`, `hold`, `once`, `pull` or `env`.
//!
//! The wrapper's own parser reads the line, so `install` accepts each new option of a wrapper without a change here.

use std::ffi::{OsStr, OsString};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args as _, FromArgMatches, Subcommand};

use crate::cli::deliver::env::Env;
use crate::cli::deliver::pull::Pull;
use crate::cli::duration::duration;
use crate::cli::failure::Failure;
use crate::cli::lock::Lock;
use crate::cli::lock::hold::Hold;
use crate::cli::lock::once::Once;
use crate::cli::options::TIMEOUT_DEFAULT;
use crate::cli::services::install::options::InstallOptions;
use crate::cli::terminal::parser_error::one_line;
use crate::client::Client;
use crate::services::Kind;

/// The commands that can report a service.
#[derive(Subcommand)]
enum WrapperCommand {
    Lock(Lock),
    Hold(Hold),
    Once(Once),
    Pull(Pull),
    Env(Env),
}

/// A valid command line of a wrapper. Its methods name an argument by its ID in the parser.
pub(super) struct Wrapper {
    parsed: WrapperCommand,
    /// The wrapper's parser, without the options of `install`.
    definition: clap::Command,
    matches: ArgMatches,
}

impl Wrapper {
    /// Parses the words after the service's name. Also returns the options of `install` that are among them.
    pub(super) fn parse(service: &str, words: &[OsString]) -> Result<(Wrapper, InstallOptions), Failure> {
        let line = complete_line(service, words)?;
        let timeout =
            Arg::new("timeout").long("timeout").value_parser(duration).default_value(TIMEOUT_DEFAULT);
        let wrappers = WrapperCommand::augment_subcommands(clap::Command::new("keva").no_binary_name(true))
            .mut_subcommands(|wrapper| wrapper.arg(&timeout).disable_help_flag(true));
        let definition = wrappers.find_subcommand(&line[0]).expect("the line names a wrapper").clone();
        let refuse = |error| {
            let name = definition.get_name();
            Failure::usage(format!(
                "{}; see keva service install --help, and keva {name} --help",
                one_line(&error)
            ))
        };

        let parser = wrappers.mut_subcommands(InstallOptions::augment_args);
        let mut all_matches = parser.try_get_matches_from(&line).map_err(refuse)?;
        let parsed = WrapperCommand::from_arg_matches(&all_matches).map_err(refuse)?;
        let (_, matches) = all_matches.remove_subcommand().expect("the line names a wrapper");
        let options = InstallOptions::from_arg_matches(&matches).map_err(refuse)?;
        let wrapper = Wrapper { parsed, definition, matches };
        wrapper.refuse_relative_paths()?;
        Ok((wrapper, options))
    }

    /// Refuses relative paths in the wrapper's options and for its program, because the systemd unit will not start in
    /// the user's working directory.
    fn refuse_relative_paths(&self) -> Result<(), Failure> {
        let mut paths: Vec<PathBuf> = Vec::new();
        for argument in self.definition.get_arguments() {
            if let Ok(Some(values)) = self.matches.try_get_many(argument.get_id().as_str()) {
                paths.extend(values.cloned());
            }
        }
        if let Some(program) = self.command().first()
            && program.as_encoded_bytes().contains(&b'/')
        {
            paths.push(Path::new(program).to_owned());
        }

        let Some(relative) = paths.iter().find(|path| path.is_relative()) else { return Ok(()) };
        Err(Failure::usage(format!(
            "{} is a relative path, but the service starts in another directory; write the whole path",
            relative.display()
        )))
    }

    /// Runs the checks that the wrapper runs at its start. They change nothing.
    pub(super) fn check(&self, client: &Client) -> Result<(), Failure> {
        match &self.parsed {
            WrapperCommand::Lock(lock) => lock.check_setup(client),
            WrapperCommand::Pull(pull) => pull.check_setup(client),
            WrapperCommand::Env(env) => env.check_trial_options().map(drop),
            WrapperCommand::Hold(_) | WrapperCommand::Once(_) => Ok(()),
        }
    }

    /// The name of the command, such as `lock`.
    pub(super) fn name(&self) -> &str {
        self.definition.get_name()
    }

    pub(super) fn kind(&self) -> Kind {
        match self.parsed {
            WrapperCommand::Lock(_) => Kind::Lock,
            WrapperCommand::Hold(_) => Kind::Hold,
            WrapperCommand::Once(_) => Kind::Once,
            WrapperCommand::Pull(_) => Kind::Pull,
            WrapperCommand::Env(_) => Kind::Env,
        }
    }

    /// Whether the wrapper tells systemd when its files are ready.
    pub(super) fn notifies_systemd(&self) -> bool {
        matches!(&self.parsed, WrapperCommand::Pull(pull) if pull.has_trials())
    }

    /// The floating addresses.
    pub(super) fn addresses(&self) -> &[IpAddr] {
        if let WrapperCommand::Lock(lock) = &self.parsed { lock.addresses() } else { &[] }
    }

    /// Whether the user has given this argument.
    pub(super) fn has(&self, id: &str) -> bool {
        self.matches.try_contains_id(id).is_ok()
            && self.matches.value_source(id) == Some(ValueSource::CommandLine)
    }

    /// The values of an argument, as the user has written them.
    fn values(&self, id: &str) -> impl Iterator<Item = &OsStr> {
        self.matches.try_get_raw(id).ok().flatten().into_iter().flatten()
    }

    /// The values of an argument that takes text.
    pub(super) fn texts(&self, id: &str) -> impl Iterator<Item = &str> {
        self.values(id).filter_map(OsStr::to_str)
    }

    /// The key or the prefix that the wrapper works with.
    pub(super) fn key(&self) -> &str {
        self.texts("key").chain(self.texts("prefix")).next().expect("each wrapper requires one of them")
    }

    pub(super) fn timeout(&self) -> Duration {
        *self.matches.get_one("timeout").expect("it has a default")
    }

    /// The user's program with its arguments. It may be empty.
    pub(super) fn command(&self) -> Vec<OsString> {
        self.values("command").map(OsStr::to_owned).collect()
    }

    /// The words of the wrapper's command line before `--`. The options are sorted, so that installing again with the
    /// same options in another order does not restart the service.
    ///
    /// `--unit` is left out: its value may be an alias, which `systemctl disable` deletes.
    pub(super) fn words(&self) -> Vec<OsString> {
        let given = self.definition.get_arguments().filter(|argument| self.has(argument.get_id().as_str()));
        let mut arguments: Vec<&Arg> =
            given.filter(|argument| !argument.is_last_set() && argument.get_id() != "unit").collect();
        arguments.sort_by_key(|argument| argument.get_long());

        let mut words = vec![OsString::from(self.name())];
        for argument in arguments {
            for value in self.values(argument.get_id().as_str()) {
                words.extend(argument_words(argument, value));
            }
        }
        words
    }
}

/// One use of an argument on a command line.
fn argument_words(argument: &Arg, value: &OsStr) -> Vec<OsString> {
    let Some(name) = argument.get_long() else { return vec![value.to_owned()] };
    let option = OsString::from(format!("--{name}"));
    if !argument.get_action().takes_values() {
        vec![option]
    } else if value.as_encoded_bytes().starts_with(b"-") {
        vec![[&option, value].join(OsStr::new("="))]
    } else {
        vec![option, value.to_owned()]
    }
}

/// Adds `--service`, and the default wrapper if the words name none.
fn complete_line(service: &str, words: &[OsString]) -> Result<Vec<OsString>, Failure> {
    let Some(first) = words.first().map(|word| word.to_string_lossy()) else {
        return Err(Failure::usage(
            "there is nothing to install; give --address, --unit, or -- and a program; see keva service install --help",
        ));
    };
    let mut options = words.iter().take_while(|word| *word != "--");
    if options.any(|word| word == "--service" || word.as_encoded_bytes().starts_with(b"--service=")) {
        return Err(Failure::usage(format!("the service is already named {service}; omit --service")));
    }

    let mut line = Vec::new();
    if first.starts_with('-') {
        line.extend(["lock".into(), format!("{service}/lock").into()]);
    } else if !WrapperCommand::has_subcommand(&first) {
        return Err(Failure::usage(format!(
            "'{first}' is none of lock, hold, once, pull and env; put -- before the program to run"
        )));
    }
    line.extend_from_slice(words);
    line.insert(1, format!("--service={service}").into());
    Ok(line)
}
