//! One table: each wrapper and each pair of them, over each kind of program, for each way of ending. A process must get
//! one signal, and finish its cleanup. Nothing may outlive a lock.

pub(crate) mod long_commands;
#[cfg(posix_back_end)]
pub(crate) mod posix;
pub(crate) mod signals;
pub(crate) mod wrapper_events;

use std::fs;
use std::io::Write as _;

use rustix::process::{Pid, Signal, kill_process};

use crate::program::{make_pipe, write};
use crate::wrappers::signals::{at_a_terminal, send};
use support::caller::{Caller, Running, runs};
use support::cluster::{Cluster, wait_for, wait_until};

/// Logs each signal. Its cleanup fails if a signal reaches the `sleep`.
const PROGRAM: &str = "exec 2> /dev/null
trap 'echo TERM >> $1.log' TERM
trap 'echo INT >> $1.log' INT
echo $$ > $1.pid
read -r nothing <> silent
sleep 0.5 && echo clean >> $1.log";

/// A script, and the names of the copies of [`PROGRAM`] that it starts.
type Service = (&'static str, &'static [&'static str]);

const SERVICES: [Service; 3] = [
    ("exec sh program main", &["main"]),
    ("sh program main; true", &["main"]),
    (
        "sh program child & setsid -f env -i /bin/sh program daemon; exec sh program main",
        &["main", "child", "daemon"],
    ),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wrapper {
    Lock,
    Hold,
    Once,
    EnvRestart,
    Env,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    /// As systemd does by default.
    SignalToAll,
    /// As systemd does with `KillMode=mixed`.
    SignalToKeva,
    CtrlC,
    Kill,
    KillInTerminal,
    Outage,
    DeletedKey,
}

fn chains() -> Vec<Vec<Wrapper>> {
    let staying = [Wrapper::Lock, Wrapper::Hold, Wrapper::Once, Wrapper::EnvRestart];
    let mut chains = Vec::new();
    for outer in staying {
        chains.push(vec![outer]);
        // Plain `env` replaces itself with the command.
        chains.push(vec![outer, Wrapper::Env]);
        chains.extend(staying.map(|inner| vec![outer, inner]));
    }
    chains
}

/// A process and its descendants, parents first.
pub(crate) fn family(pid: &str) -> Vec<String> {
    let mut members = vec![pid.to_owned()];
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    members.extend(children.split_whitespace().flat_map(family));
    members
}

fn stat(pid: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default()
}

/// The family of a process, once all of it has started.
pub(crate) fn idle_family(running: &Running) -> Vec<String> {
    let pid = running.0.id().to_string();
    wait_for("idle processes", || {
        let members = family(&pid);
        let is_idle = members.iter().all(|member| stat(member).contains(") S "));
        if is_idle && members == family(&pid) { Some(members) } else { None }
    })
}

/// One cell of the table.
struct Case {
    name: String,
    chain: Vec<Wrapper>,
    programs: &'static [&'static str],
    caller: Caller,
    running: Running,
    processes: Vec<String>,
    /// The processes of the chain.
    wrappers: Vec<String>,
}

impl Case {
    fn start(cluster: &Cluster, chain: Vec<Wrapper>, service: usize, ending: Ending) -> Case {
        let names: Vec<String> = chain.iter().map(|wrapper| format!("{wrapper:?}")).collect();
        let name = format!("{}-{service}", names.join("-"));
        let caller = Caller::new(cluster, &name);
        let (script, programs) = SERVICES[service];
        write(caller.directory.join("program"), PROGRAM);
        write(caller.directory.join("service"), script);
        make_pipe(caller.directory.join("silent"));

        // The long TTL has no renewal before the test times out.
        let ttl = if ending == Ending::Outage { "30s" } else { "10h" };
        let mut line = String::new();
        for (depth, wrapper) in chain.iter().enumerate() {
            let words = match wrapper {
                Wrapper::Lock => format!("lock {name}/{depth} --ttl {ttl}"),
                Wrapper::Hold => format!("hold {name}/{depth} x"),
                Wrapper::Once => format!("once {name}/{depth}"),
                Wrapper::EnvRestart => String::from("env app/ --restart"),
                Wrapper::Env => String::from("env app/"),
            };
            line += &format!("keva {words} -- ");
        }
        line += "sh service";

        let running = match ending {
            Ending::CtrlC => at_a_terminal(&caller, &format!("exec {line}")),
            // The terminal stays open, or its SIGHUP would end the programs.
            Ending::KillInTerminal => at_a_terminal(&caller, &format!("{line}; read -r nothing")),
            _ => caller.start(&line.split(' ').skip(1).collect::<Vec<&str>>()),
        };
        for program in programs {
            caller.wait_file(&format!("{program}.pid"));
        }
        let processes = idle_family(&running);
        let wrappers = processes.iter().filter(|pid| stat(pid).contains("(keva")).cloned().collect();
        Case { name, chain, programs, caller, running, processes, wrappers }
    }

    fn outer_lock(&self) -> Option<usize> {
        self.chain.iter().position(|wrapper| *wrapper == Wrapper::Lock)
    }

    fn pid(&self, program: &str) -> String {
        self.caller.wait_file(&format!("{program}.pid"))
    }

    fn end(&mut self, ending: Ending) {
        let depth = self.outer_lock().unwrap_or(0);
        match ending {
            Ending::SignalToAll => {
                // The worst schedule: keva acts when the cleanup has begun.
                signal_each(&self.wrappers, Signal::STOP);
                signal_each(&self.processes, Signal::TERM);
                self.caller.wait_file("main.log");
                signal_each(&self.wrappers, Signal::CONT);
            }
            Ending::SignalToKeva => self.running.send(Signal::TERM),
            Ending::CtrlC => {
                self.running.0.stdin.as_mut().expect("it is piped").write_all(b"\x03").expect("it reads");
            }
            Ending::Kill | Ending::KillInTerminal => send(&self.wrappers[depth], Signal::KILL),
            Ending::DeletedKey => {
                let path = format!("/v1/storage/key/{}/{depth}", self.name);
                assert_eq!(self.caller.ask("DELETE", &path, "").0, 200);
            }
            Ending::Outage => {}
        }
    }

    fn check_clean_stop(&self, ending: Ending) {
        let wrapper = &self.wrappers[self.outer_lock().unwrap_or(0)];
        wait_until(&self.name, || !runs(wrapper));
        for program in self.programs {
            // Ctrl-C does not reach the background.
            let signal = if ending == Ending::CtrlC && *program == "main" { "INT" } else { "TERM" };
            let log = self.caller.file(&format!("{program}.log"));
            assert_eq!(log, Some(format!("{signal}\nclean\n")), "{}: {program}", self.name);
            assert!(!runs(&self.pid(program)), "{}: {program}", self.name);
        }
    }

    fn check_kill(&self) {
        if self.outer_lock().is_some() {
            for program in self.programs {
                wait_until(&format!("{}: the end of {program}", self.name), || !runs(&self.pid(program)));
            }
        } else if self.chain[0] == Wrapper::EnvRestart {
            let command = self.wrappers.get(1).cloned().unwrap_or(self.pid("main"));
            wait_until(&self.name, || !runs(&command));
        } else {
            wait_until(&self.name, || !runs(&self.wrappers[0]));
            for program in self.programs.iter().rev() {
                send(&self.pid(program), Signal::TERM);
                self.caller.wait_file(&format!("{program}.log"));
            }
        }
    }
}

impl Drop for Case {
    fn drop(&mut self) {
        // The ID of a process that has exited may belong to another test by now.
        let directory = self.caller.directory.canonicalize().ok();
        self.processes
            .retain(|pid| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| Some(cwd) == directory));
        signal_each(&self.processes, Signal::KILL);
    }
}

pub(crate) fn signal_each(processes: &[String], signal: Signal) {
    for pid in processes {
        // It may have ended with an earlier one.
        let _ = kill_process(pid.parse().ok().and_then(Pid::from_raw).expect("a number"), signal);
    }
}

fn check_column(ending: Ending) {
    let mut cluster = Cluster::start(1);
    assert_eq!(Caller::new(&cluster, "setup").ask("PUT", "/v1/storage/key/app/colour", "red").0, 200);
    let mut chains = chains();
    if matches!(ending, Ending::Outage | Ending::DeletedKey | Ending::KillInTerminal) {
        chains.retain(|chain| chain.contains(&Wrapper::Lock));
    }

    let mut services = SERVICES.len();
    if cfg!(posix_back_end) {
        // Only Linux finds the daemon. And each wrapper runs `ps`, so all pairs at once would overload the machine.
        services -= 1;
        chains.retain(|chain| chain.len() == 1 || chain[..] == [Wrapper::Lock, Wrapper::EnvRestart]);
    }

    let mut cases = Vec::new();
    for chain in chains {
        for service in 0..services {
            let mut case = Case::start(&cluster, chain.clone(), service, ending);
            case.end(ending);
            cases.push(case);
        }
    }
    if ending == Ending::Outage {
        cluster.node(0).pause();
    }
    for case in cases {
        match ending {
            Ending::Kill | Ending::KillInTerminal => case.check_kill(),
            _ => case.check_clean_stop(ending),
        }
    }
}

#[test]
fn a_signal_to_all_processes() {
    check_column(Ending::SignalToAll);
}

#[test]
fn a_signal_to_keva() {
    check_column(Ending::SignalToKeva);
}

#[test]
fn ctrl_c() {
    check_column(Ending::CtrlC);
}

#[test]
fn sigkill() {
    check_column(Ending::Kill);
}

#[test]
fn sigkill_in_a_terminal() {
    check_column(Ending::KillInTerminal);
}

#[test]
fn an_outage() {
    check_column(Ending::Outage);
}

#[test]
fn a_deleted_key() {
    check_column(Ending::DeletedKey);
}
