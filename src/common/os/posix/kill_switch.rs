//! The kill switch, which sends SIGKILL to the user's command when this process dies.

use std::io::{self, PipeWriter, Write as _, pipe};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use crate::common::os::launch::Launch;
use crate::common::os::posix::processes::GUARD_SCRIPT;

/// The script that starts the kill switch's shell in the background. That shell becomes an orphan, so that it is never
/// mistaken for a process of the user's command. Standard input is passed through descriptor 3, because a background
/// job would otherwise read from `/dev/null`.
const LAUNCHER: &str = "exec 3<&0; parent=none rounds=100; (eval \"$SCRIPT\") <&3 &";

/// Makes a shell kill a process or a process group if this process ends while the value exists, even by `kill -9`.
#[derive(Debug)]
pub(crate) struct KillSwitch {
    orders: PipeWriter,
}

impl KillSwitch {
    /// Arms a kill switch for `target`, which is a process ID, or the negative ID of a process group.
    pub(crate) fn new(target: i32) -> io::Result<KillSwitch> {
        let switch = KillSwitch::unarmed()?;
        switch.arm(target)?;
        Ok(switch)
    }

    pub(crate) fn unarmed() -> io::Result<KillSwitch> {
        let (reader, orders) = pipe()?;
        let mut command = Command::new("/bin/sh");
        command.args(["-c", LAUNCHER, "kill-switch"]).current_dir("/").process_group(0);
        command.env_clear().env("SCRIPT", GUARD_SCRIPT).env("PATH", "/usr/bin:/bin");
        command.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null());

        // Another thread may have reaped it.
        let _ = command.spawn()?.wait();
        Ok(KillSwitch { orders })
    }

    pub(crate) fn arm(&self, target: i32) -> io::Result<()> {
        // The script kills the group of this number too, if there is one.
        (&self.orders).write_all(format!("{}\n", target.abs()).as_bytes())
    }

    /// Delays the kill until both this process and `command` have ended. `command` gets the switch's pipe as its
    /// output, so it must print nothing.
    pub(crate) fn share_with(&self, command: &mut Launch) -> io::Result<()> {
        command.stdout(self.orders.try_clone()?);
        Ok(())
    }
}

impl Drop for KillSwitch {
    fn drop(&mut self) {
        // A shell that is gone kills nothing either.
        let _ = self.orders.write_all(b"off\n");
    }
}
