//! Asks `ps` for the processes of this host. POSIX has no call for that.

use std::io::{self, ErrorKind, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use rustix::io::ioctl_fionbio;
use rustix::process::{Pid, getpid};

use crate::common::os::posix::clock::{poll_readable, uptime};

const COLUMNS: [&str; 6] = ["pid=", "ppid=", "pgid=", "stat=", "lstart=", "args="];
/// The number of words in a start time, which looks like `Mon Jan 4 09:30:00 2027`.
const START_WORDS: usize = 5;
const OUTPUT_BYTES_MAX: u64 = 64 << 20;

/// A process that has not exited.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Row {
    pub(super) pid: Pid,
    pub(super) parent: Pid,
    pub(super) group: Pid,
    /// When the process started. It tells this process from a later one with the same ID.
    pub(super) start_time: String,
    /// The words after the name of the program, separated by spaces.
    pub(super) arguments: String,
}

/// Runs `ps`, and parses its output. `None` if `ps` is missing, as it may be in a sandbox, or fails, or has not
/// answered by this [`uptime`].
pub(super) fn read_rows(deadline: Duration) -> Option<Vec<Row>> {
    let mut command = Command::new("/bin/ps");
    command.args(["-A", "-ww"]);
    for column in COLUMNS {
        command.args(["-o", column]);
    }
    // In a group of its own, it survives Ctrl-C.
    command.env_clear().env("TZ", "UTC0").process_group(0);
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;

    let output = read_output(child.stdout.take()?, deadline);
    if output.is_err() {
        let _ = child.kill();
        return None;
    }
    // Another thread may have reaped it.
    if child.wait().is_ok_and(|status| !status.success()) {
        return None;
    }

    let mut rows: Vec<Row> = String::from_utf8_lossy(&output.ok()?).lines().filter_map(parse_row).collect();
    rows.retain(|row| row.pid != Pid::from_child(&child));
    // Otherwise the output has another form.
    if rows.iter().any(|row| row.pid == getpid()) { Some(rows) } else { None }
}

fn read_output(pipe: ChildStdout, deadline: Duration) -> io::Result<Vec<u8>> {
    ioctl_fionbio(&pipe, true)?;
    let mut pipe = pipe.take(OUTPUT_BYTES_MAX);
    let mut output = Vec::new();
    loop {
        match pipe.read_to_end(&mut output) {
            Ok(_) if pipe.limit() == 0 => return Err(ErrorKind::FileTooLarge.into()),
            Ok(_) => return Ok(output),
            Err(error) if error.kind() == ErrorKind::WouldBlock && uptime() < deadline => {
                // After an error, such as an interruption, the loop reads again.
                let _ = poll_readable(pipe.get_ref(), deadline.saturating_sub(uptime()));
            }
            Err(error) => return Err(error),
        }
    }
}

/// Parses one line from `ps`. `None` for a zombie. A process without a parent or a group counts as a child or a member
/// of process 1.
fn parse_row(line: &str) -> Option<Row> {
    let mut words = line.split_whitespace();
    let mut next_number = || words.next()?.parse::<i32>().ok();
    let pid = Pid::from_raw(next_number()?.max(0))?;
    let parent = Pid::from_raw(next_number()?.max(1))?;
    let group = Pid::from_raw(next_number()?.max(1))?;
    if words.next()?.starts_with('Z') {
        return None;
    }

    let start_time = Vec::from_iter(words.by_ref().take(START_WORDS)).join(" ");
    let arguments = Vec::from_iter(words.skip(1)).join(" ");
    Some(Row { pid, parent, group, start_time, arguments })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_aligned_columns_and_a_zombie_is_gone() {
        let row = parse_row("  512     1   510 Ss+  Mon Jan  4 09:30:00 2027     /bin/sh -c  true").unwrap();
        assert_eq!([row.pid, row.parent, row.group].map(Pid::as_raw_pid), [512, 1, 510]);
        assert_eq!(row.start_time, "Mon Jan 4 09:30:00 2027");
        assert_eq!(row.arguments, "-c true");

        assert_eq!(parse_row("  513   512   510 Z+   Mon Jan  4 09:30:00 2027     <defunct>"), None);
        assert_eq!(parse_row("    0     0     0 R    Mon Jan  4 09:30:00 2027     kernel_task"), None);
    }
}
