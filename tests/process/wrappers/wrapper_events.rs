//! One table: each command that runs another one meets the same events. A rule must not hold for only some of them.

mod ill_host;

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus, Stdio};

use rustix::io::ioctl_fionbio;
use rustix::process::Signal;

use crate::failover::services::is_held;
use crate::program::write;
use crate::wrappers::family;
use crate::wrappers::signals::send;
use support::caller::{Caller, Running, runs};
use support::cluster::{Cluster, report, wait_until};
use support::launch;
use support::preload::build_library;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wrapper {
    Lock,
    CheckedLock,
    Hold,
    Once,
    Watch,
    Edit,
    Pull,
    Env,
}

const WRAPPERS: [(Wrapper, &str); 8] = [
    (Wrapper::Lock, "lock seat --ttl 10h"),
    (
        Wrapper::CheckedLock,
        "lock seat --ttl 10h --grace 2s --check 'test ! -e sick' --check-interval 50ms --check-start 0s",
    ),
    (Wrapper::Hold, "hold seat x --ttl 10h --check 'test ! -e sick' --check-interval 50ms"),
    (Wrapper::Once, "once seat --ttl 10h --until-success"),
    (Wrapper::Watch, "watch app/colour"),
    (Wrapper::Edit, "edit app/colour"),
    (Wrapper::Pull, "pull app/ files --watch"),
    (Wrapper::Env, "env app/ --restart --grace 2s"),
];

const SERVER: &str = "echo $$ > pid; exec sleep 600";
/// Logs each signal, and dies only from SIGTERM.
const SURVIVOR: &str =
    "for name in USR1 ALRM WINCH TTIN TTOU CONT HUP INT QUIT; do trap \"echo $name >> log\" $name; done
echo $$ > pid; while test -e pid; do sleep 0.05; done";

/// Only the first `$STARTS` threads and processes of keva start. As under a real limit, more can once the command is gone:
/// the POSIX back end needs `ps` to see that nothing is left.
const PROCESS_LIMIT: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>
static _Atomic int starts, *command;
__attribute__((constructor)) static void begin(void) {
    starts = atoi(getenv("STARTS"));
    command = mmap(0, sizeof *command, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    unsetenv("LD_PRELOAD");
}
static int may_start(void) { return starts-- > 0 || (*command && kill(*command, 0) != 0); }
int pthread_create(void *thread, void *options, void *work, void *argument) {
    __typeof__(pthread_create) *next = dlsym(RTLD_NEXT, "pthread_create");
    return may_start() ? next(thread, options, work, argument) : EAGAIN;
}
int posix_spawnp(int *pid, char *file, void *actions, void *options, char **words, char **variables) {
    __typeof__(posix_spawnp) *next = dlsym(RTLD_NEXT, "posix_spawnp");
    return may_start() ? next(pid, file, actions, options, words, variables) : EAGAIN;
}
int fork(void) {
    __typeof__(fork) *next = dlsym(RTLD_NEXT, "fork");
    if (may_start()) return next();
    errno = EAGAIN;
    return -1;
}
int execve(const char *path, char *const *words, char *const *variables) {
    if (strcmp(words[1], "program") == 0) *command = getpid();
    return syscall(SYS_execve, path, words, variables);
}
"#;

/// One row of the table.
struct Row {
    wrapper: Wrapper,
    words: &'static str,
    caller: Caller,
    _cluster: Cluster,
}

fn rows() -> impl Iterator<Item = Row> {
    WRAPPERS.into_iter().map(|(wrapper, words)| Row::new(wrapper, words))
}

fn full_pipe() -> (io::PipeReader, io::PipeWriter) {
    let (reader, mut writer) = io::pipe().expect("a pipe");
    ioctl_fionbio(&writer, true).expect("it is open");
    while writer.write(&[b'\n'; 512]).is_ok() {}
    ioctl_fionbio(&writer, false).expect("it is open");
    (reader, writer)
}

impl Row {
    fn new(wrapper: Wrapper, words: &'static str) -> Row {
        let cluster = Cluster::start(1);
        let row = Row { wrapper, words, caller: Caller::new(&cluster, "client"), _cluster: cluster };
        row.set_colour("red");
        row
    }

    fn set_colour(&self, colour: &str) {
        assert_eq!(self.caller.ask("PUT", "/v1/storage/key/app/colour", colour).0, 200);
    }

    /// Standard error goes to the file `errors`.
    fn command(&self, launcher: &str, program: &str) -> Command {
        let directory = &self.caller.directory;
        write(directory.join("pid"), "");
        write(directory.join("program"), format!("exec 2> /dev/null; echo $COLOUR >> starts; {program}"));
        let mut command = launch::command("setsid");
        command.args([
            "sh",
            "-c",
            &format!("ulimit -c 0; exec {launcher} keva {} -- sh program", self.words),
        ]);
        command.env("KEVA_ENDPOINT", &self.caller.endpoints).current_dir(directory);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(directory.join("errors")).expect("a file"));
        command
    }

    /// Creates an executable file `sh` in the working directory.
    fn shadow_shell(&self, script: &str) {
        // Another process writes it: a descriptor that a concurrent fork has copied would make the file busy.
        let mut writer = Command::new("sh");
        writer.args(["-c", "echo \"$0\" > sh; chmod +x sh", script]).current_dir(&self.caller.directory);
        launch::output_of(&mut writer);
    }

    fn start(&self, command: &mut Command) -> Running {
        let mut running = Running(command.spawn().expect("it starts"));
        self.wait_until("the start", || self.caller.file("pid").is_some() || !running.is_running());
        running
    }

    fn wait_until(&self, what: &str, is_done: impl FnMut() -> bool) {
        wait_until(&format!("{:?}: {what}", self.wrapper), is_done);
    }

    fn errors(&self) -> String {
        format!("{:?}: {}", self.wrapper, self.caller.file("errors").unwrap_or_default())
    }

    /// No end may leave a key behind.
    fn await_exit(&self, mut running: Running) -> ExitStatus {
        self.wait_until("the exit", || !running.is_running());
        assert!(!is_held(&self.caller), "{}", self.errors());
        running.0.wait().expect("it has ended")
    }

    /// Gives the wrapper work that needs a warning, if it has any such work. Then ends it.
    fn check_duties(&self, running: Running) {
        let pid = self.caller.wait_file("pid");
        match self.wrapper {
            Wrapper::Lock => assert_eq!(self.caller.ask("DELETE", "/v1/storage/key/seat", "").0, 200),
            Wrapper::CheckedLock => write(self.caller.directory.join("sick"), ""),
            Wrapper::Hold => {
                self.wait_until("the key", || is_held(&self.caller));
                write(self.caller.directory.join("sick"), "");
                self.wait_until("the deletion", || !is_held(&self.caller));
            }
            Wrapper::Env => {
                self.set_colour("blue");
                self.wait_until("the restart", || self.caller.wait_file("pid") != pid);
            }
            Wrapper::Once | Wrapper::Watch | Wrapper::Edit | Wrapper::Pull => {}
        }

        if matches!(self.wrapper, Wrapper::Lock | Wrapper::CheckedLock) {
            assert_eq!(self.await_exit(running).code(), Some(125), "{}", self.errors());
        } else {
            self.check_end_by(running, Signal::TERM);
        }
        assert!(!runs(&pid), "{}", self.errors());
    }

    fn check_end_by(&self, running: Running, signal: Signal) {
        running.send(signal);
        assert_eq!(self.await_exit(running).signal(), Some(signal.as_raw()), "{}", self.errors());
        assert!(!runs(&self.caller.wait_file("pid")), "{}", self.errors());
    }
}

#[test]
fn a_signal_that_stops_the_command_ends_keva() {
    for row in rows() {
        for signal in [Signal::TERM, Signal::INT, Signal::QUIT, Signal::HUP] {
            row.check_end_by(row.start(&mut row.command("", SERVER)), signal);
        }
    }
}

#[test]
fn any_other_signal_ends_only_the_command() {
    for row in rows() {
        let running = row.start(&mut row.command("", SERVER));
        running.send(Signal::ALARM);
        match row.wrapper {
            Wrapper::Watch | Wrapper::Pull => {
                row.wait_until("the warning", || row.errors().contains("(142); trying again"));
            }
            Wrapper::Edit => assert_eq!(row.await_exit(running).code(), Some(1), "{}", row.errors()),
            _ => assert_eq!(row.await_exit(running).code(), Some(142), "{}", row.errors()),
        }
    }
}

#[test]
fn all_duties_go_on_after_signals_that_the_command_survives() {
    let signals = [
        (Signal::USR1, "USR1"),
        (Signal::ALARM, "ALRM"),
        (Signal::WINCH, "WINCH"),
        (Signal::TTIN, "TTIN"),
        (Signal::TTOU, "TTOU"),
        (Signal::CONT, "CONT"),
        (Signal::HUP, "HUP"),
        (Signal::INT, "INT"),
        (Signal::QUIT, "QUIT"),
    ];
    for row in rows() {
        let running = row.start(&mut row.command("", SURVIVOR));
        // A suspended keva would pass nothing on.
        running.send(Signal::TSTP);
        let mut log = String::new();
        for (signal, name) in signals {
            running.send(signal);
            log += &format!("{name}\n");
            row.wait_until(name, || row.caller.file("log").as_ref() == Some(&log));
        }
        row.check_duties(running);
    }
}

#[test]
fn all_duties_go_on_while_the_log_is_stalled() {
    for row in rows() {
        let (_reader, log) = full_pipe();
        row.check_duties(row.start(row.command("", SERVER).stderr(log)));
    }
}

#[test]
fn at_the_limit_of_processes_the_command_runs_or_the_cause_is_named() {
    for row in rows() {
        let library = build_library(&row.caller.directory, PROCESS_LIMIT);
        for starts in 0.. {
            let launcher = format!("env LD_PRELOAD='{}' STARTS={starts}", library.display());
            let running = row.start(&mut row.command(&launcher, SERVER));
            if row.caller.file("pid").is_some() && row.wrapper != Wrapper::CheckedLock {
                assert!(starts > 1, "{:?}: the limit has no effect", row.wrapper);
                row.check_end_by(running, Signal::TERM);
                break;
            }

            let code = row.await_exit(running).code();
            assert!(matches!(code, Some(1 | 125 | 126)), "{code:?}, {}", row.errors());
            assert!(row.errors().contains("Resource temporarily unavailable"), "{}", row.errors());
            if row.errors().contains("the check cannot be started") {
                break;
            }
        }
    }
}

#[test]
#[cfg_attr(posix_back_end, ignore = "only on Linux is keva ever process 1")]
fn process_1_reaps_orphans_and_ends_at_a_signal() {
    let container = "unshare --user --map-root-user --pid --fork --mount-proc --kill-child";
    if !Command::new("sh")
        .args(["-c", &format!("{container} true")])
        .status()
        .is_ok_and(|status| status.success())
    {
        return report("\n!!!! SKIPPED wrappers as process 1: it may not make namespaces !!!!\n");
    }
    // A zombie keeps its entry.
    let program =
        format!("orphan=$(sleep 0.05 & echo $!); while test -e /proc/$orphan; do sleep 0.01; done; {SERVER}");
    for row in rows() {
        let running = row.start(&mut row.command(container, &program));
        send(&family(&running.0.id().to_string())[1], Signal::TERM);
        assert_eq!(row.await_exit(running).code(), Some(143), "{}", row.errors());
    }
}

#[test]
fn an_exit_is_noticed_if_keva_starts_with_sigchld_blocked() {
    for row in rows() {
        row.check_end_by(row.start(&mut row.command("env --block-signal=CHLD", SERVER)), Signal::TERM);
    }
}

#[test]
fn a_script_without_an_interpreter_gets_a_hint() {
    // The check of the other lock would fail at the same time, because it needs `sh` too.
    for row in rows().filter(|row| row.wrapper != Wrapper::CheckedLock) {
        let mut command = row.command("env PATH=.:\"$PATH\"", SERVER);
        row.shadow_shell("echo $$ > pid");
        let code = row.await_exit(row.start(&mut command)).code();
        assert_eq!(code, Some(126), "{}", row.errors());
        assert!(row.errors().contains("must begin with a line such as #!/bin/sh"), "{}", row.errors());
    }
}

#[test]
fn a_script_without_an_interpreter_runs_if_env_sets_its_path() {
    let row = Row::new(Wrapper::Env, "env app/ --restart --override --allow PATH");
    assert_eq!(row.caller.ask("PUT", "/v1/storage/key/app/path", "/missing:.").0, 200);
    row.shadow_shell("echo $0 $1 > pid");
    assert!(row.await_exit(row.start(&mut row.command("", ""))).success(), "{}", row.errors());
    assert_eq!(row.caller.wait_file("pid"), "./sh program\n");
}

#[test]
fn the_search_for_a_program_skips_a_file_that_is_not_executable() {
    let row = Row::new(Wrapper::Lock, "lock seat");
    write(row.caller.directory.join("sh"), "");
    let running = row.start(&mut row.command("env PATH=.:\"$PATH\"", "exit 7"));
    assert_eq!(row.await_exit(running).code(), Some(7), "{}", row.errors());
}

/// A start script exits with 128 plus the signal that has ended its program.
#[test]
fn a_failure_or_a_crash_stops_the_workers_that_a_script_leaves() {
    let exiting = [Wrapper::Lock, Wrapper::Hold, Wrapper::Once, Wrapper::Env];
    for row in rows().filter(|row| exiting.contains(&row.wrapper)) {
        for code in (131..=140).chain([1]) {
            let program = format!("sleep 600 & echo $! > pid; exit {code}");
            assert_eq!(row.await_exit(row.start(&mut row.command("", &program))).code(), Some(code));

            let is_crash = [132, 134, 135, 136, 137, 139].contains(&code);
            let is_stopped = match row.wrapper {
                Wrapper::Lock | Wrapper::Once => true,
                Wrapper::Env => is_crash,
                _ => false,
            };
            let worker = row.caller.wait_file("pid");
            assert_eq!(runs(&worker), !is_stopped, "{code}, {}", row.errors());
            if !is_stopped {
                send(&worker, Signal::KILL);
            }
        }
    }
}

#[test]
fn a_failure_stops_no_detached_process() {
    let program = "setsid sleep 600 & echo $! > session; nohup sleep 600 & echo $! > nohup; sleep 600 & echo $! > pid; exit 1";
    for row in rows().filter(|row| matches!(row.wrapper, Wrapper::Lock | Wrapper::Once)) {
        assert_eq!(row.await_exit(row.start(&mut row.command("", program))).code(), Some(1));
        assert!(!runs(&row.caller.wait_file("pid")), "{}", row.errors());
        for name in ["session", "nohup"] {
            let server = row.caller.wait_file(name);
            assert!(runs(&server), "{name}: {}", row.errors());
            send(&server, Signal::KILL);
        }
    }
}

/// A change arrives, or fails its check, while the command still cleans up.
#[test]
fn env_does_not_restart_a_command_that_exits_on_request() {
    let program =
        "trap 'echo x > asked' INT QUIT; echo $$ > pid; while test -e pid; do sleep 0.05; done; exit 7";
    for (signal, words) in [
        (Signal::INT, "env app/ --restart --grace 0s"),
        (Signal::QUIT, "env app/ --restart --grace 1h"),
        (
            Signal::INT,
            "env app/ --restart --grace 0s --check 'test ! -e asked' --check-start 1ms --check-for 1h",
        ),
    ] {
        let row = Row::new(Wrapper::Env, words);
        let running = row.start(&mut row.command("", program));
        running.send(signal);
        row.caller.wait_file("asked");
        row.set_colour("blue");
        row.wait_until("the notice", || row.errors().contains("its restart waits"));

        fs::remove_file(row.caller.directory.join("pid")).expect("it exists");
        assert_eq!(row.await_exit(running).code(), Some(7), "{}", row.errors());
        assert_eq!(row.caller.wait_file("starts"), "red\n");
    }
}

#[test]
fn pull_goes_back_while_the_log_is_stalled() {
    let row = Row::new(
        Wrapper::Pull,
        "pull app/ files --watch --validate 'grep red files/colour || ! echo x > refused'",
    );
    let (_reader, log) = full_pipe();
    let _running = row.start(row.command("", "echo $$ > pid").stderr(log));
    row.set_colour("blue");
    row.caller.wait_file("refused");
    row.wait_until("the old file", || {
        fs::read(row.caller.directory.join("files/colour")).is_ok_and(|text| text == b"red")
    });
}

#[test]
fn trials_go_on_while_the_output_is_stalled() {
    let row = Row::new(Wrapper::Pull, "pull app/ files --watch --validate true");
    let (_reader, log) = full_pipe();
    let _running = row.start(row.command("", "echo $(cat files/colour) > pid").stdout(log));
    row.set_colour("blue");
    row.wait_until("the next trial", || row.caller.wait_file("pid") == "blue\n");
}

#[test]
#[cfg_attr(posix_back_end, ignore = "only on Linux does keva adopt orphans")]
fn an_orphan_is_reaped_between_two_commands() {
    let row = Row::new(Wrapper::Watch, "watch app/colour --command-retries 0");
    let _running = row.start(&mut row.command("", "sleep 600 & echo $! > pid; false"));
    row.wait_until("the end of the command", || row.errors().contains("continuing"));
    let orphan = row.caller.wait_file("pid");
    send(&orphan, Signal::KILL);
    row.wait_until("the end of the zombie", || fs::metadata(format!("/proc/{}", orphan.trim())).is_err());
}
