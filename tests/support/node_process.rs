//! One `keva` process that a test starts, stops, kills and pauses.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Once};
use std::time::Instant;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT};
use signal_hook::flag::register_conditional_default;

use super::cluster::wait_for;
use super::launch;

/// Bytes from the end of a log that are shown when a test fails.
const LOG_TAIL_BYTES: u64 = 6_000;

/// Lines that a node may log for each of its starts, and for each minute or part of one, whatever goes wrong.
const LOG_LINES_PER_START: usize = 100;
const LOG_LINES_PER_MINUTE: u64 = 300;

/// A node's program, running or not, and the files that it is run with. Dropping it kills the process.
#[derive(Debug)]
pub struct NodeProcess {
    identity: String,
    config_file: PathBuf,
    working_directory: PathBuf,
    log_file: PathBuf,
    program: PathBuf,
    launcher: Vec<String>,
    child: Option<Child>,
    created: Instant,
    starts: usize,
}

impl NodeProcess {
    /// A node that is not running yet. Its standard error is appended to `log_file`.
    pub fn new(identity: &str, config_file: &Path, working_directory: &Path, log_file: &Path) -> NodeProcess {
        NodeProcess {
            identity: identity.to_owned(),
            config_file: config_file.to_owned(),
            working_directory: working_directory.to_owned(),
            log_file: log_file.to_owned(),
            program: launch::program(),
            launcher: Vec::new(),
            child: None,
            created: Instant::now(),
            starts: 0,
        }
    }

    /// Starts the process. It may still refuse to run: see [`NodeProcess::wait_exit`].
    pub fn start(&mut self) {
        assert!(!self.is_running(), "{} is running already", self.identity);
        reset_ignored_signals();
        let log =
            OpenOptions::new().create(true).append(true).open(&self.log_file).expect("open the log file");
        let mut words = self.launcher.iter().map(OsString::from).chain([self.program.as_os_str().into()]);
        let mut command = launch::command(words.next().expect("the program itself at least"));
        command.args(words);
        let child = command
            .arg("--config-file")
            .arg(&self.config_file)
            .arg("--node-identity")
            .arg(&self.identity)
            .arg("--working-directory")
            .arg(&self.working_directory)
            .current_dir(self.log_file.parent().expect("a file has a directory"))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("another handle of the log file"))
            .stderr(log)
            .spawn()
            .expect("start the program");
        self.child = Some(child);
        self.starts += 1;
    }

    /// The name in the configuration.
    pub fn identity(&self) -> &str {
        &self.identity
    }

    /// Where the node keeps its data.
    pub fn working_directory(&self) -> &Path {
        &self.working_directory
    }

    /// Uses another working directory at the next start.
    pub fn set_working_directory(&mut self, directory: &Path) {
        self.working_directory = directory.to_owned();
    }

    /// Runs another version of the program from the next start on.
    pub fn set_program(&mut self, program: &Path) {
        self.program = program.to_owned();
    }

    /// Starts the program through this command from the next start on. The command must become the program, not
    /// start it, so that signals reach the program.
    pub fn set_launcher(&mut self, launcher: Vec<String>) {
        self.launcher = launcher;
    }

    /// Uses another configuration at the next start.
    pub fn set_config_file(&mut self, config_file: &Path) {
        self.config_file = config_file.to_owned();
    }

    /// Whether there is a process. A paused one counts.
    pub fn is_running(&mut self) -> bool {
        match &mut self.child {
            None => false,
            Some(child) => child.try_wait().expect("ask for the process").is_none(),
        }
    }

    /// The id of the process.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap_or_else(|| panic!("{} was not started", self.identity)).id()
    }

    /// Kills the process with SIGKILL, and waits until it is gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have ended by itself a moment ago.
            let _ = child.kill();
            child.wait().expect("wait for the killed process");
        }
    }

    /// Sends SIGKILL and does not wait, so that several nodes can be killed at the same moment.
    pub fn kill_without_waiting(&self) {
        self.signal(Signal::KILL);
    }

    /// Pauses the process (SIGSTOP).
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Lets a paused process run on (SIGCONT).
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Calls `act` while all threads of the process are paused. Copy or delete a node's files only in this way, because
    /// a running node creates, renames and removes files at any time.
    pub fn while_paused(&self, act: impl FnOnce()) {
        self.pause();
        self.wait_paused();
        act();
        self.resume();
    }

    /// Waits until all threads of the process have stopped after [`NodeProcess::pause`].
    pub fn wait_paused(&self) {
        let pid = Pid::from_raw(self.pid().cast_signed()).expect("a process id is never 0");
        waitid(WaitId::Pid(pid), WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)
            .expect("it is a child");
    }

    /// Deletes the working directory under the running process.
    pub fn delete_files(&self) {
        self.while_paused(|| std::fs::remove_dir_all(self.working_directory()).expect("it can be deleted"));
    }

    /// Asks the process to stop (SIGTERM) and does not wait.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.pid().cast_signed()).expect("a process id is never 0");
        kill_process(pid, signal)
            .unwrap_or_else(|error| panic!("signal {} (process {pid:?}): {error}", self.identity));
    }

    /// Waits until the process has ended by itself.
    pub fn wait_exit(&mut self) -> ExitStatus {
        let child = self.child.as_mut().unwrap_or_else(|| panic!("{} was not started", self.identity));
        let what = format!("{} to end", self.identity);
        let status = wait_for(&what, || child.try_wait().expect("ask for the process"));
        self.child = None;
        status
    }

    /// Panics if the process has ended, with the end of its log.
    pub fn assert_running(&mut self) {
        let Some(child) = &mut self.child else {
            panic!("{} is not running", self.identity);
        };
        if let Some(status) = child.try_wait().expect("ask for the process") {
            let how = match status.signal() {
                Some(signal) => format!("signal {signal}"),
                None => format!("{status}"),
            };
            panic!("{} has ended with {how}:\n{}", self.identity, self.log_tail());
        }
    }

    /// How much the node has written to its standard error and output, in bytes. For [`NodeProcess::log_since`].
    pub fn log_length(&self) -> u64 {
        std::fs::metadata(&self.log_file).map_or(0, |metadata| metadata.len())
    }

    /// The node's log from this byte offset.
    pub fn log_since(&self, offset: u64) -> String {
        let mut bytes = Vec::new();
        if let Ok(mut file) = File::open(&self.log_file) {
            file.seek(SeekFrom::Start(offset)).expect("seek in the log file");
            file.read_to_end(&mut bytes).expect("read the log file");
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The end of what the node wrote.
    pub fn log_tail(&self) -> String {
        self.log_since(self.log_length().saturating_sub(LOG_TAIL_BYTES))
    }
}

impl Drop for NodeProcess {
    /// Fails the test if the node has flooded its log.
    fn drop(&mut self) {
        self.kill();
        let minutes = self.created.elapsed().as_secs() / 60 + 1;
        let most = self.starts * LOG_LINES_PER_START + (minutes * LOG_LINES_PER_MINUTE) as usize;
        let log = self.log_since(0);
        let lines = log.lines().filter(|line| !line.contains(" DEBUG ")).count();
        assert!(
            std::thread::panicking() || lines <= most,
            "{} logs {lines} lines in {minutes} minutes or less:\n{}",
            self.identity,
            self.log_tail()
        );
    }
}

/// In the background or under `nohup`, tests run with some signals ignored, and child programs would inherit that. They
/// do not inherit a handler.
fn reset_ignored_signals() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        for signal in [SIGHUP, SIGINT, SIGQUIT] {
            let ends = Arc::new(AtomicBool::new(signal != SIGHUP));
            register_conditional_default(signal, ends).expect("it can be handled");
        }
    });
}
