//! `keva pull`: writes the keys below a prefix as files, once or after each change.
//!
//! | file | what it holds |
//! |---|---|
//! | `options`, `contents` | which files the keys give |
//! | `plan`, `guard` | what must change in the directory, and what must not |
//! | `owner`, `privacy` | who owns the files, and who may read new ones |
//! | `writer`, `undo` | how the files are written, and rolled back |
//! | `revision` | what is noted about the directory |
//! | `files`, `command` | the order of these steps, and the reload |

mod command;
mod comparer;
mod contents;
mod files;
mod guard;
mod options;
mod owner;
mod plan;
mod privacy;
mod revision;
pub(in crate::tools) mod undo;
mod writer;

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Duration;

use clap::Args;

use crate::client::Client;
use crate::client::watch::KeySet;
use crate::common::services::Kind;
use crate::common::util::systemd::notify_ready;
use crate::tools::deliver::delivery::{Delivery, Unsupervised};
use crate::tools::deliver::fallback::{FALLBACK_DEFAULT, FALLBACK_HELP, Fallback, FirstRead};
use crate::tools::deliver::follow::DeliveryLoop;
use crate::tools::deliver::prefix::FollowedKeys;
use crate::tools::deliver::pull::command::{PullCommand, Reloader};
use crate::tools::deliver::pull::contents::Contents;
use crate::tools::deliver::pull::files::Files;
use crate::tools::deliver::pull::options::FileOptions;
use crate::tools::deliver::pull::privacy::{announce_private_files, are_new_files_private};
use crate::tools::deliver::pull::revision::pulled_revision;
use crate::tools::deliver::rollout::link::{Joiner, RolloutLink};
use crate::tools::deliver::rules::Rollout;
use crate::tools::deliver::target::Setback;
use crate::tools::deliver::trial_options::TrialOptions;
use crate::tools::duration::{duration, duration_or_zero};
use crate::tools::failure::Failure;
use crate::tools::keys::mirror::{Mirror, SETTLE_DEFAULT, SETTLE_HELP};
use crate::tools::mistakes::force::refusal;
use crate::tools::process::signals::Signals;
use crate::tools::reporting::ServiceOption;
use crate::tools::terminal::output::warn;

/// The arguments of `keva pull`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(group = ServiceOption::only_with("watch"))]
#[command(after_help = "\
Each key becomes one file, all from the same revision. Only files that differ are written, and they keep \
their permissions. All are put aside first, so a full disk changes none. Nothing is written if the prefix \
has no keys, or if a key cannot be a file in the directory. keva follows no symbolic link, and leaves .git \
alone.

  keva pull nginx/ /etc/nginx/conf.d --delete

If the keys need a token, new files are private. For a folder without secrets, add --mode 644. For the secrets \
of another user's program, pull as root with --owner USER.

With --watch, keva keeps running. It runs the command after the first pull, and after each later one that has \
changed a file. If the command or a later pull fails, keva warns, and tries again. KEVA_REVISION has the revision.

  keva pull --watch nginx/ /etc/nginx/conf.d --command-timeout 30s -- nginx -s reload

With --validate, --check or --rollout, each change is a trial: if the validation, the command or the check fails, \
the old files come back. See keva help rollout.

  keva pull --watch nginx/ /etc/nginx/conf.d --rollout --validate 'nginx -tq' \
--check 'curl -fsS -H \"Host: example.com\" localhost' \
-- reload-nginx")]
pub struct Pull {
    #[command(flatten)]
    files: FileOptions,

    #[arg(long, value_name = "TIME", value_parser = duration, requires = "stale")]
    #[arg(default_value = FALLBACK_DEFAULT, help = FALLBACK_HELP)]
    fallback_after: Duration,

    #[arg(long, value_name = "TIME", value_parser = duration_or_zero, requires = "watch")]
    #[arg(default_value = SETTLE_DEFAULT, help = SETTLE_HELP)]
    settle: Duration,

    // Boxed, because all commands are variants of one enum.
    #[command(flatten)]
    trial: Box<TrialOptions>,

    #[command(flatten)]
    service: ServiceOption,

    #[command(flatten)]
    command: PullCommand,
}

type FileDelivery<'a> = Delivery<'a, Files<'a>>;

impl Pull {
    /// Writes the keys as files, once or after each change.
    pub(crate) fn run(&self, client: Client, signals: &Signals) -> Result<(), Failure> {
        self.check_options(&client)?;
        self.service.run(Kind::Pull, &[], client, signals, |client| self.start(client, signals))
    }

    /// Checks the options and the templates, and writes nothing.
    pub(in crate::tools) fn check_setup(&self, client: &Client, signals: &Signals) -> Result<(), Failure> {
        self.check_options(client)?;
        self.files.access(signals)?;
        Contents::new(&self.files, &client.host().name())?;
        Ok(())
    }

    /// Tells the user who installs this command as a service if its files will be private.
    pub(in crate::tools) fn announce_privacy(&self, client: &Client) {
        if are_new_files_private(&self.files, client) {
            announce_private_files(&self.files);
        }
    }

    pub(in crate::tools) fn source(&self) -> FollowedKeys<'_> {
        self.files.layers().source(self.trial.rollout)
    }

    pub(in crate::tools) fn directory(&self) -> &Path {
        &self.files.directory
    }

    /// The command that reloads the files, with its arguments. It may be empty.
    pub(in crate::tools) fn reload_command(&self) -> &[OsString] {
        &self.command.command
    }

    /// Whether each change is tried before it is kept.
    pub(in crate::tools) fn has_trials(&self) -> bool {
        self.trial.are_given()
    }

    fn start(&self, client: Client, signals: &Signals) -> Result<(), Failure> {
        let rollout = if self.trial.rollout { Some(self.files.layers().rollout()?) } else { None };
        let contents = Contents::new(&self.files, &client.host().name())?;
        let reloader = Reloader::new(&self.command, self.trial.are_given(), signals);
        let files =
            Files::new(&self.files, self.files.access(signals)?, &contents, reloader, &client, signals);
        let delivery = Delivery::new(files, &self.trial, signals);

        if self.files.watch {
            self.watch(delivery, client, &contents, rollout)
        } else {
            self.pull_once(delivery, client, &contents)
        }
    }

    fn check_options(&self, client: &Client) -> Result<(), Failure> {
        let FileOptions { directory, delete, force, watch, templates, .. } = &self.files;
        if self.trial.rollout && !watch {
            return Err(Failure::usage(
                "--rollout needs --watch: keva must keep running, because the hosts take a change one at a \
                 time",
            ));
        }
        if self.trial.rollout {
            self.files.layers().rollout()?;
        }
        if *delete {
            if let Some(access_file) = client.access_path() {
                self.check_outside(access_file, "the access file")?;
            }
            for template in templates {
                self.check_outside(template, "the template")?;
            }
        }
        if !delete && !force && directory == Path::new("/") && self.pulled_revision().is_none() {
            return Err(refusal("the files would go to the root directory; is a variable empty?", "--force"));
        }
        Ok(())
    }

    /// Refuses to delete a file that this command needs.
    fn check_outside(&self, needed: &Path, description: &str) -> Result<(), Failure> {
        if let Ok(directory) = self.files.directory.canonicalize()
            && let Ok(file) = needed.canonicalize()
            && file.starts_with(directory)
        {
            let file = needed.display();
            return Err(Failure::usage(format!(
                "--delete would delete {description} {file}; name another directory"
            )));
        }
        Ok(())
    }

    fn pull_once(
        &self,
        mut delivery: FileDelivery<'_>,
        mut client: Client,
        contents: &Contents<'_>,
    ) -> Result<(), Failure> {
        // The lock comes first. Otherwise these keys could overwrite newer ones of the pull that has it.
        delivery.target.lock()?;
        let first = if self.files.stale {
            self.read_or_fall_back(&client, contents)?
        } else {
            FirstRead::Current(client.call().read_layers(&self.files.layers().prefixes(), false)?)
        };
        if let Some(set) = self.choose_first(&mut delivery.target, first, contents) {
            delivery.deliver(&set, &Unsupervised).map_err(Setback::into_failure)?;
        }
        delivery.target.print_report()
    }

    fn watch(
        &self,
        mut delivery: FileDelivery<'_>,
        client: Client,
        contents: &Contents<'_>,
        rollout: Option<Rollout>,
    ) -> Result<(), Failure> {
        // The folder of an interrupted trial counts too.
        let has_files = self.has_files();
        delivery.target.recover()?;
        let mut link = None;
        if delivery.has_trials() {
            link = self.resume(&mut delivery, &client, contents, rollout, has_files)?;
        }

        // If a refusal ended this process at once, its unit would restart it, and reload the service every second.
        let has_reloaded = delivery.has_trials() && has_files;
        let timeout = client.timeout();
        let mut first = None;
        if self.files.stale && !(has_files && self.trial.rollout) {
            match self.read_or_fall_back(&client, contents) {
                Ok(read) => first = Some(read),
                // The watch meets the same refusal, and reports it.
                Err(_) if has_reloaded => {}
                Err(failure) => return Err(failure),
            }
        }
        let mut mirror =
            Mirror::start(client, self.files.layers().prefixes(), self.settle, delivery.signals)?;
        // Without trials, the command waits for the first pull, which must succeed.
        let awaits_first = !delivery.has_trials();
        if awaits_first {
            if first.is_none() {
                first = Some(FirstRead::Current(mirror.next(delivery.signals)?));
            }
            delivery.target.lock()?;
        }

        let set = first.and_then(|first| self.choose_first(&mut delivery.target, first, contents));
        let mut follower = DeliveryLoop::new(delivery, mirror, link);
        if has_reloaded {
            follower.refusal_timeout = timeout;
        }
        if let Some(set) = set {
            follower.deliver_first(&set)?;
        }
        follower.delivery.target.spares_surplus = false;
        if awaits_first {
            follower.delivery.target.print_report()?;
            follower.delivery.start()?;
        }
        follower.run()
    }

    /// Notifies systemd, joins the rollout if there is one, and reloads the service with the existing files. Those have
    /// passed an earlier trial, so this does not wait for the cluster.
    fn resume(
        &self,
        delivery: &mut FileDelivery<'_>,
        client: &Client,
        contents: &Contents<'_>,
        rollout: Option<Rollout>,
        has_files: bool,
    ) -> Result<Option<RolloutLink>, Failure> {
        if let Err(error) = notify_ready() {
            warn(&format!("cannot notify systemd that the files are ready: {error}"));
        }
        let mut link = None;
        if let Some(rollout) = rollout {
            let joiner = Joiner {
                path: &self.files.directory,
                service: self.service.name(),
                templates: contents.templates_hash(),
                is_empty: !has_files,
                cached_start: None,
            };
            link = Some(RolloutLink::start(client, rollout, joiner, delivery.signals)?);
        }
        if has_files {
            delivery.start()?;
        }
        Ok(link)
    }

    fn has_files(&self) -> bool {
        fs::read_dir(&self.files.directory).is_ok_and(|mut files| files.next().is_some())
    }

    fn pulled_revision(&self) -> Option<u64> {
        pulled_revision(&self.files.directory, &self.files.prefix)
    }

    fn read_or_fall_back(&self, client: &Client, contents: &Contents<'_>) -> Result<FirstRead, Failure> {
        let fallback = Fallback {
            after: self.fallback_after,
            is_endless: self.files.watch,
            has_own: self.pulled_revision().is_some(),
            accepts: &|set| contents.with_files(set, |_| Ok(())).is_ok(),
        };
        fallback.read(client, self.files.layers())
    }

    /// Chooses the keys to write at the start, from the first read. Returns `None` if the files stay as they are.
    fn choose_first(
        &self,
        files: &mut Files<'_>,
        first: FirstRead,
        contents: &Contents<'_>,
    ) -> Option<KeySet> {
        let directory = &self.files.directory;
        let pulled = self.pulled_revision();
        let is_safe = |set: &KeySet| match pulled {
            Some(revision) => set.revision >= revision,
            None => {
                let exists = contents.with_files(set, |entries| {
                    Ok(entries.iter().any(|entry| directory.join(entry.name).exists()))
                });
                exists == Ok(false)
            }
        };

        match first {
            FirstRead::Current(_) if self.trial.rollout => None,
            FirstRead::Current(set) => Some(set),
            FirstRead::Outage { stale: Some(set), cause } if is_safe(&set) => {
                let revision = set.revision;
                warn(&format!("using the keys of one node, which may be old (revision {revision}): {cause}"));
                files.spares_surplus = pulled.is_none() && self.has_files();
                Some(set)
            }
            FirstRead::Outage { cause, .. } => {
                let revision = pulled.map_or(String::from("unknown"), |revision| revision.to_string());
                warn(&format!("keeping the files, which may be old (revision {revision}): {cause}"));
                // The command may wait for another pull into this directory.
                files.unlock();
                None
            }
        }
    }
}
