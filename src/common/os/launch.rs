//! Starts a child process without waiting for its program to load.
//!
//! `std::process::Command::spawn` returns only after the child's `exec`, which lasts as long as a disk hangs. Until then
//! the caller does not even know the process ID, so another thread could not kill the child either. Here the parent
//! returns right after the `fork`, and reads the result of the `exec` from a pipe later.

#![allow(unsafe_code, reason = "no safe crate returns before the exec; see the SAFETY comments")]

use std::collections::BTreeMap;
use std::ffi::{CString, OsStr, OsString, c_char, c_int};
use std::fs::File;
use std::io::{self, PipeReader};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::{env, iter, mem, ptr};

use rustix::io::{Errno, ioctl_fionbio};
use rustix::process::{Pid, chdir, setpgid};

use crate::common::os::processes::set_mark;
use crate::common::os::records::Mark;

/// Where programs are searched if `PATH` is not set.
const DEFAULT_PATH: &str = "/usr/local/bin:/bin:/usr/bin";
/// The highest number of a signal.
const SIGNAL_MAX: c_int = 64;
/// How many descriptor numbers above the newest one a child checks when it closes its inherited descriptors. A small
/// range is enough, because this process has few descriptors, and each got the lowest free number.
const HIGHER_DESCRIPTORS_MAX: c_int = 64;
/// The exit code of a child whose `exec` has failed.
const EXIT_NO_EXEC: c_int = 127;

/// The standard input, output or error of a new process.
#[derive(Debug)]
pub(crate) enum Stream {
    Inherited,
    Null,
    Open(OwnedFd),
}

impl<T: Into<OwnedFd>> From<T> for Stream {
    fn from(file: T) -> Stream {
        Stream::Open(file.into())
    }
}

impl Stream {
    /// The descriptor that replaces the inherited one, if any.
    fn open(self) -> io::Result<Option<OwnedFd>> {
        match self {
            Stream::Inherited => Ok(None),
            Stream::Null => Ok(Some(File::options().read(true).write(true).open("/dev/null")?.into())),
            Stream::Open(file) => Ok(Some(file)),
        }
    }
}

/// The description of a new process. By default it inherits everything.
pub(crate) struct Launch {
    /// The program and its arguments.
    words: Vec<OsString>,
    variables: BTreeMap<OsString, OsString>,
    /// The caller has set `PATH`.
    has_own_path: bool,
    streams: [Stream; 3],
    pub(crate) has_own_group: bool,
    /// The process's working directory is `/`, so that it keeps no file system busy.
    pub(crate) starts_in_root: bool,
    pub(crate) mark: Mark,
    trial: Option<fn()>,
}

impl Launch {
    pub(crate) fn new(words: &[impl AsRef<OsStr>]) -> Launch {
        Launch {
            words: words.iter().map(OsString::from).collect(),
            variables: env::vars_os().collect(),
            has_own_path: false,
            streams: [Stream::Inherited, Stream::Inherited, Stream::Inherited],
            has_own_group: false,
            starts_in_root: false,
            mark: Mark::Inherited,
            trial: None,
        }
    }

    /// A process that loads no program: it calls `trial`, and exits with 0. Its end shows whether the call is fatal.
    /// The function may only make system calls, as in a signal handler.
    pub(crate) fn of_trial(trial: fn()) -> Launch {
        Launch { trial: Some(trial), ..Launch::new(&[""]) }
    }

    pub(crate) fn env(&mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> &mut Launch {
        if name.as_ref() == "PATH" {
            self.has_own_path = true;
        }
        self.variables.insert(OsString::from(&name), OsString::from(&value));
        self
    }

    pub(crate) fn envs(
        &mut self,
        variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>,
    ) -> &mut Launch {
        for (name, value) in variables {
            self.env(name, value);
        }
        self
    }

    pub(crate) fn env_remove(&mut self, name: &str) -> &mut Launch {
        self.variables.remove(OsStr::new(name));
        self
    }

    pub(crate) fn env_clear(&mut self) -> &mut Launch {
        self.variables.clear();
        self
    }

    pub(crate) fn stdin(&mut self, stream: impl Into<Stream>) -> &mut Launch {
        self.streams[0] = stream.into();
        self
    }

    pub(crate) fn stdout(&mut self, stream: impl Into<Stream>) -> &mut Launch {
        self.streams[1] = stream.into();
        self
    }

    pub(crate) fn stderr(&mut self, stream: impl Into<Stream>) -> &mut Launch {
        self.streams[2] = stream.into();
        self
    }

    /// Creates the process, which then loads its program. It can be signalled at once, and so can its own group.
    pub(crate) fn fork(self) -> io::Result<(Pid, PendingExec)> {
        let trial = self.trial;
        let plan = self.into_plan()?;
        let mut shell_words = pointers(&plan.shell_words);
        let variables = pointers(&plan.variables);
        let (reader, writer) = io::pipe()?;
        ioctl_fionbio(&reader, true)?;

        // Otherwise an early signal for the child would run a handler of this program.
        let blocked = BlockedSignals::all();
        // SAFETY: the child makes only async-signal-safe calls, with memory that was allocated above, and never returns.
        let number = unsafe { libc::fork() };
        if number == 0 {
            reset_signal_handlers();
            drop(blocked);
            let error = match plan.set_up_child(writer.as_raw_fd()) {
                Ok(()) if let Some(trial) = trial => {
                    trial();
                    // SAFETY: it accepts any code, and runs no cleanup of the parent.
                    unsafe { libc::_exit(0) }
                }
                Ok(()) => plan.exec(&mut shell_words, &variables),
                Err(error) => error,
            };
            let _ = rustix::io::write(&writer, &error.raw_os_error().to_ne_bytes());
            // SAFETY: it accepts any code, and runs no cleanup of the parent.
            unsafe { libc::_exit(EXIT_NO_EXEC) }
        }
        if number < 0 {
            return Err(io::Error::last_os_error());
        }

        let pid = Pid::from_raw(number).expect("it is positive");
        if plan.has_own_group {
            // Either process may run first. This fails only if the child has done it already.
            let _ = setpgid(Some(pid), Some(pid));
        }
        Ok((pid, PendingExec(reader)))
    }

    fn into_plan(self) -> io::Result<ExecPlan> {
        let program = &self.words[0];
        let is_searched = !program.is_empty() && !program.as_bytes().contains(&b'/');
        let mut paths = Vec::new();
        if is_searched {
            let path = self.variables.get(OsStr::new("PATH")).map_or(OsStr::new(DEFAULT_PATH), OsStr::new);
            for directory in env::split_paths(path) {
                paths.push(CString::new(directory.join(program).as_os_str().as_bytes())?);
            }
        } else {
            paths.push(CString::new(program.as_bytes())?);
        }

        let mut shell_words = vec![CString::from(c"/bin/sh")];
        for word in &self.words {
            shell_words.push(CString::new(word.as_bytes())?);
        }
        let mut variables = Vec::new();
        for (name, value) in &self.variables {
            variables.push(CString::new([name.as_bytes(), b"=", value.as_bytes()].concat())?);
        }
        let [input, output, errors] = self.streams;
        Ok(ExecPlan {
            paths,
            shell_words,
            may_use_shell: cfg!(target_os = "macos") || (is_searched && self.has_own_path),
            variables,
            streams: [input.open()?, output.open()?, errors.open()?],
            has_own_group: self.has_own_group,
            starts_in_root: self.starts_in_root,
            mark: self.mark,
        })
    }
}

/// A [`Launch`] in the form that the system takes. The child must not allocate: another thread may have held the
/// allocator's lock at the `fork`.
struct ExecPlan {
    /// The files that may be the program, in the order of `PATH`.
    paths: Vec<CString>,
    /// The shell, followed by the program and its arguments.
    shell_words: Vec<CString>,
    /// Whether a script without `#!` runs in the shell. Users rely on that where the standard library does it: on
    /// macOS, and for a program that is found in a changed `PATH`.
    may_use_shell: bool,
    variables: Vec<CString>,
    streams: [Option<OwnedFd>; 3],
    has_own_group: bool,
    starts_in_root: bool,
    mark: Mark,
}

impl ExecPlan {
    fn set_up_child(&self, result_pipe: c_int) -> Result<(), Errno> {
        set_mark(self.mark);
        if self.has_own_group {
            setpgid(None, None)?;
        }
        for (number, stream) in iter::zip(0.., &self.streams) {
            let Some(file) = stream else { continue };
            // SAFETY: the file is open. Rust keeps 0 to 2 open from the start, so no other file has that number.
            if unsafe { libc::dup2(file.as_raw_fd(), number) } < 0 {
                return Err(last_error());
            }
        }
        close_own_descriptors(result_pipe);
        if self.starts_in_root {
            chdir(c"/")?;
        }
        Ok(())
    }

    /// Tries each path, with the rules of execvp(3). Returns only if that fails.
    fn exec(&self, shell_words: &mut [*const c_char], variables: &[*const c_char]) -> Errno {
        let mut error = Errno::NOENT;
        let mut was_denied = false;
        for path in &self.paths {
            // SAFETY: both lists are the `pointers` of this plan, so they end with a null pointer.
            unsafe { libc::execve(path.as_ptr(), shell_words[1..].as_ptr(), variables.as_ptr()) };
            error = last_error();
            match error {
                Errno::ACCESS => was_denied = true,
                Errno::NOENT | Errno::NOTDIR | Errno::STALE | Errno::NODEV | Errno::TIMEDOUT => {}
                Errno::NOEXEC if self.may_use_shell => {
                    shell_words[1] = path.as_ptr();
                    // SAFETY: as above.
                    unsafe { libc::execve(shell_words[0], shell_words.as_ptr(), variables.as_ptr()) };
                    return error;
                }
                _ => return error,
            }
        }
        if was_denied { Errno::ACCESS } else { error }
    }
}

/// The pipe through which a child reports a failed `exec`. A successful `exec` closes it.
#[derive(Debug)]
pub(crate) struct PendingExec(PipeReader);

impl PendingExec {
    /// Takes the result of the `exec`. `None` while the program is being loaded. An error is returned only once. A
    /// child that was killed reports none.
    pub(crate) fn take_result(&self) -> Option<Result<(), Errno>> {
        let mut bytes = [0; size_of::<i32>()];
        match rustix::io::read(&self.0, &mut bytes) {
            Ok(0) => Some(Ok(())),
            Ok(_) => Some(Err(Errno::from_raw_os_error(i32::from_ne_bytes(bytes)))),
            Err(_) => None,
        }
    }
}

/// Blocks the signals of this thread until it is dropped.
struct BlockedSignals {
    earlier_mask: libc::sigset_t,
}

impl BlockedSignals {
    fn all() -> BlockedSignals {
        // SAFETY: all zeros are a valid set, and both pointers are valid during the calls.
        unsafe {
            let mut all = mem::zeroed();
            let mut earlier_mask = mem::zeroed();
            libc::sigfillset(&raw mut all);
            libc::pthread_sigmask(libc::SIG_SETMASK, &raw const all, &raw mut earlier_mask);
            BlockedSignals { earlier_mask }
        }
    }
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        // SAFETY: the system has filled this set.
        unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &raw const self.earlier_mask, ptr::null_mut()) };
    }
}

/// Unblocks SIGCHLD for this thread and the threads that it starts. A process inherits its parent's blocked signals, and
/// would otherwise never hear that a child has exited.
pub(crate) fn unblock_child_signal() {
    // SAFETY: all zeros are a valid set, and the pointer is valid during the calls.
    unsafe {
        let mut set = mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGCHLD);
        libc::pthread_sigmask(libc::SIG_UNBLOCK, &raw const set, ptr::null_mut());
    }
}

/// Closes the child's close-on-exec descriptors now, because its `exec` may hang on a broken disk. The guard process
/// and the kill switches, which kill the user's command when `keva` dies, wait for all copies of a descriptor to close.
/// A copy in a hanging child would keep them from acting.
fn close_own_descriptors(result_pipe: c_int) {
    for number in 3..result_pipe + HIGHER_DESCRIPTORS_MAX {
        // SAFETY: only the child calls this, and it uses no other descriptor afterwards. A closed number is refused.
        unsafe {
            if number != result_pipe && libc::fcntl(number, libc::F_GETFD) == libc::FD_CLOEXEC {
                libc::close(number);
            }
        }
    }
}

/// Gives each caught signal its default action. Ignored signals stay ignored, except SIGPIPE, which only Rust ignores.
fn reset_signal_handlers() {
    for number in 1..=SIGNAL_MAX {
        // SAFETY: all zeros are a valid `sigaction` with the default action. The calls refuse an invalid number.
        unsafe {
            let mut action: libc::sigaction = mem::zeroed();
            libc::sigaction(number, ptr::null(), &raw mut action);
            let is_caught = ![libc::SIG_DFL, libc::SIG_IGN].contains(&action.sa_sigaction);
            if is_caught || number == libc::SIGPIPE {
                libc::signal(number, libc::SIG_DFL);
            }
        }
    }
}

/// The strings as a list for C, which ends with a null pointer.
fn pointers(strings: &[CString]) -> Vec<*const c_char> {
    strings.iter().map(|string| string.as_ptr()).chain([ptr::null()]).collect()
}

fn last_error() -> Errno {
    Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO)
}
