//! The command line of the wrapper that a unit runs: `lock`, `hold`, `once`, `pull` or `env`.
//!
//! The wrapper's own parser reads the line, so `install` accepts each new option of a wrapper without a change here.

use std::ffi::{OsStr, OsString};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args as _, FromArgMatches, Subcommand};

use crate::client::Client;
use crate::common::services::Kind;
use crate::tools::deliver::env::Env;
use crate::tools::deliver::prefix::FollowedKeys;
use crate::tools::deliver::pull::Pull;
use crate::tools::duration::duration;
use crate::tools::failover::install::options::InstallOptions;
use crate::tools::failover::lock::hold::Hold;
use crate::tools::failover::lock::once::Once;
use crate::tools::failover::lock::{Lock, UNIT_ARGUMENT};
use crate::tools::failure::Failure;
use crate::tools::mistakes::force::Force;
use crate::tools::options::TIMEOUT_DEFAULT;
use crate::tools::process::signals::Signals;
use crate::tools::terminal::parser_error::{describe_unexpected_value, one_line};

/// The commands that can report a service.
#[derive(Subcommand)]
enum WrapperCommand {
    Lock(Lock),
    Hold(Hold),
    Once(Once),
    Pull(Pull),
    Env(Env),
}

/// A valid command line of a wrapper.
pub(super) struct Wrapper {
    parsed: WrapperCommand,
    /// The wrapper's parser, without the options of `install`.
    definition: clap::Command,
    matches: ArgMatches,
    /// The value of `--timeout`.
    pub(super) timeout: Duration,
    /// The `--force` among the wrapper's arguments. That of `pull` has another meaning, and does not count.
    pub(super) force_of_install: Force,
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
            let text = describe_unexpected_value(&error, Some(name)).unwrap_or_else(|| one_line(&error));
            Failure::usage(format!("{text}; see keva service install --help, and keva {name} --help"))
        };

        let has_own_force = definition.get_arguments().any(|argument| argument.get_long() == Some("force"));
        let mut parser = wrappers.mut_subcommands(InstallOptions::augment_args);
        if !has_own_force {
            parser = parser.mut_subcommand(definition.get_name(), Force::augment_args);
        }
        let mut all_matches = parser.try_get_matches_from(&line).map_err(refuse)?;
        let parsed = WrapperCommand::from_arg_matches(&all_matches).map_err(refuse)?;
        let (_, matches) = all_matches.remove_subcommand().expect("the line names a wrapper");
        let options = InstallOptions::from_arg_matches(&matches).map_err(refuse)?;
        let timeout = *matches.get_one(timeout.get_id().as_str()).expect("it has a default");
        let force_of_install = if matches!(parsed, WrapperCommand::Pull(_)) {
            Force::default()
        } else {
            Force::from_arg_matches(&matches).map_err(refuse)?
        };
        let wrapper = Wrapper { parsed, definition, matches, timeout, force_of_install };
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
    pub(super) fn check(&self, client: &Client, signals: &Signals) -> Result<(), Failure> {
        match &self.parsed {
            WrapperCommand::Lock(lock) => lock.check_setup(client),
            WrapperCommand::Pull(pull) => pull.check_setup(client, signals),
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

    /// The arguments of `keva lock`. `None` for the other wrappers.
    pub(super) fn lock(&self) -> Option<&Lock> {
        if let WrapperCommand::Lock(lock) = &self.parsed { Some(lock) } else { None }
    }

    /// The arguments of `keva hold`. `None` for the other wrappers.
    pub(super) fn hold(&self) -> Option<&Hold> {
        if let WrapperCommand::Hold(hold) = &self.parsed { Some(hold) } else { None }
    }

    /// The arguments of `keva once`. `None` for the other wrappers.
    pub(super) fn once(&self) -> Option<&Once> {
        if let WrapperCommand::Once(once) = &self.parsed { Some(once) } else { None }
    }

    /// The floating addresses.
    pub(super) fn addresses(&self) -> &[IpAddr] {
        self.lock().map_or(&[], Lock::addresses)
    }

    /// The values of `--unit`, as the user has written them.
    pub(super) fn units(&self) -> &[String] {
        self.lock().map_or(&[], |lock| &lock.units)
    }

    /// The shell command of `--stop`.
    pub(super) fn stop_script(&self) -> Option<&str> {
        self.lock()?.stop.as_deref()
    }

    /// How long the program may take to exit, by `--grace`.
    pub(super) fn grace(&self) -> Option<Duration> {
        match &self.parsed {
            WrapperCommand::Lock(lock) => lock.grace,
            WrapperCommand::Hold(hold) => hold.grace,
            WrapperCommand::Once(once) => once.grace,
            WrapperCommand::Env(env) => env.grace,
            WrapperCommand::Pull(_) => None,
        }
    }

    pub(super) fn has_slots(&self) -> bool {
        self.lock().is_some_and(|lock| lock.slots.is_some())
    }

    /// The key or the prefix that the wrapper works with.
    pub(super) fn key(&self) -> &str {
        match &self.parsed {
            WrapperCommand::Lock(lock) => &lock.key,
            WrapperCommand::Hold(hold) => &hold.key,
            WrapperCommand::Once(once) => &once.key,
            WrapperCommand::Pull(pull) => pull.source().prefix,
            WrapperCommand::Env(env) => env.source().prefix,
        }
    }

    /// The key, or the prefix of the keys, that `lock`, `hold` or `once` writes.
    pub(super) fn written_key(&self) -> Option<String> {
        let has_several = match &self.parsed {
            WrapperCommand::Lock(_) | WrapperCommand::Hold(_) => self.has_slots(),
            WrapperCommand::Once(once) => once.has_periods(),
            WrapperCommand::Pull(_) | WrapperCommand::Env(_) => return None,
        };
        let key = self.key();
        if has_several && !key.ends_with('/') { Some(format!("{key}/")) } else { Some(key.to_owned()) }
    }

    /// The keys that `pull` or `env` reads.
    pub(super) fn source(&self) -> Option<FollowedKeys<'_>> {
        match &self.parsed {
            WrapperCommand::Pull(pull) => Some(pull.source()),
            WrapperCommand::Env(env) => Some(env.source()),
            WrapperCommand::Lock(_) | WrapperCommand::Hold(_) | WrapperCommand::Once(_) => None,
        }
    }

    /// The arguments of `keva pull`. `None` for the other wrappers.
    pub(super) fn pull(&self) -> Option<&Pull> {
        if let WrapperCommand::Pull(pull) = &self.parsed { Some(pull) } else { None }
    }

    /// The directory that `pull` writes.
    pub(super) fn directory(&self) -> Option<&Path> {
        if let WrapperCommand::Pull(pull) = &self.parsed { Some(pull.directory()) } else { None }
    }

    /// The user's program with its arguments. It may be empty.
    pub(super) fn command(&self) -> &[OsString] {
        match &self.parsed {
            WrapperCommand::Lock(lock) => &lock.command,
            WrapperCommand::Hold(hold) => &hold.command,
            WrapperCommand::Once(once) => &once.command,
            WrapperCommand::Pull(pull) => pull.reload_command(),
            WrapperCommand::Env(env) => &env.command,
        }
    }

    pub(super) fn has_command(&self) -> bool {
        !self.command().is_empty()
    }

    /// The words of the wrapper's command line before `--`. The options are sorted, so that installing again with the
    /// same options in another order does not restart the service.
    ///
    /// `--unit` is left out: its value may be an alias, which can be deleted.
    pub(super) fn words(&self) -> Vec<OsString> {
        let mut arguments: Vec<&Arg> = self.definition.get_arguments().collect();
        arguments.retain(|argument| !argument.is_last_set() && argument.get_id() != UNIT_ARGUMENT);
        arguments.sort_by_key(|argument| argument.get_long());

        let mut words = vec![OsString::from(self.name())];
        for argument in arguments {
            for value in self.given_values(argument) {
                words.extend(argument_words(argument, value));
            }
        }
        words
    }

    /// The values of an argument, as the user has written them. A default value is left out.
    fn given_values(&self, argument: &Arg) -> Vec<&OsStr> {
        let id = argument.get_id().as_str();
        if self.matches.value_source(id) != Some(ValueSource::CommandLine) {
            return Vec::new();
        }
        self.matches.get_raw(id).into_iter().flatten().collect()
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
