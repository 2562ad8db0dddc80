//! The user who runs a service, and the programs that this user must be able to start.

use std::env;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::tools::failover::install::request::InstallRequest;
use crate::tools::failure::Failure;
use crate::tools::process::capture::{TOOL_TIMEOUT, capture};
use crate::tools::process::signals::Signals;

/// The `PATH` that systemd gives to a service.
const SERVICE_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const GROUP_WRITE_BIT: u32 = 0o020;
const OTHERS_WRITE_BIT: u32 = 0o002;
/// In a directory with this bit, users can replace only their own files.
const STICKY_BIT: u32 = 0o1000;

/// A user who exists on this host.
pub(super) struct Account<'a> {
    name: &'a str,
    pub(super) user_id: u32,
    group_id: u32,
    signals: &'a Signals,
}

impl<'a> Account<'a> {
    /// Looks up a user by name. It runs the program `id`, because a statically linked `keva` does not see the users of
    /// a directory service.
    pub(super) fn find(name: &'a str, signals: &'a Signals) -> Result<Account<'a>, Failure> {
        let read_id = |option| {
            let output = capture(&["id", option, name], TOOL_TIMEOUT, signals).map_err(|error| {
                Failure::usage(format!(
                    "{error}; create the user with: useradd --system --create-home {name}"
                ))
            })?;
            output
                .trim()
                .parse()
                .map_err(|_| Failure::failed(format!("id {option} {name} has printed no number")))
        };
        Ok(Account { name, user_id: read_id("-u")?, group_id: read_id("-g")?, signals })
    }

    /// Checks `keva` itself, and the user's program.
    pub(super) fn check_programs(&self, request: &InstallRequest) -> Result<(), Failure> {
        self.check_protected(&request.keva)?;
        self.check_executable(&request.keva)?;

        let command = request.wrapper.command();
        let Some(program) = command.first().map(Path::new) else { return Ok(()) };
        // A pull may deliver its own command.
        if request.wrapper.directory().is_some_and(|directory| program.starts_with(directory)) {
            return Ok(());
        }
        // An absolute path replaces the directory.
        let mut candidates = env::split_paths(SERVICE_PATH).map(|directory| directory.join(program));
        match candidates.find(|path| path.is_file()) {
            Some(path) => self.check_executable(&path),
            None => Err(Failure::usage(format!(
                "the service would not find the program '{}'; install it on this host, and give its whole path",
                program.display()
            ))),
        }
    }

    fn check_executable(&self, program: &Path) -> Result<(), Failure> {
        let user = format!("--reuid={}", self.user_id);
        let group = format!("--regid={}", self.group_id);
        let path = program.to_string_lossy();
        let mut words = Vec::new();
        if self.user_id != 0 {
            words.extend(["setpriv", &user, &group, "--init-groups"]);
        }
        words.extend(["test", "-x", &path]);
        match capture(&words, TOOL_TIMEOUT, self.signals) {
            Ok(_) => Ok(()),
            Err(error) => Err(Failure::usage(format!(
                "{} cannot execute {path} ({} {error}); check the modes of the file and its directories",
                self.name, words[0]
            ))),
        }
    }

    /// Refuses a program that another user could replace, and so run code as this user.
    fn check_protected(&self, keva: &Path) -> Result<(), Failure> {
        for path in keva.ancestors() {
            let shown = path.display();
            let file =
                path.metadata().map_err(|error| Failure::failed(format!("cannot read {shown}: {error}")))?;
            let has_other_owner = file.uid() != 0 && file.uid() != self.user_id;
            let is_open_to_group = file.gid() != 0 && file.mode() & GROUP_WRITE_BIT != 0;
            let is_open = is_open_to_group || file.mode() & OTHERS_WRITE_BIT != 0;
            let is_sticky = file.is_dir() && file.mode() & STICKY_BIT != 0;
            if has_other_owner || (is_open && !is_sticky) {
                return Err(Failure::usage(format!(
                    "another user can change {shown}, and could then run any program as {}; install keva where only \
                     root can write, as in /usr/bin, and run that copy",
                    self.name
                )));
            }
        }
        Ok(())
    }
}
