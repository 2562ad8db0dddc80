//! Client commands that run for a while, as a script starts them.

use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::cluster::{Cluster, wait_for, wait_until};
use super::http_client::HttpClient;
use super::launch;

/// Calls client commands: it knows the nodes of a cluster, and has a directory of its own.
pub struct Caller {
    pub endpoints: String,
    pub node: SocketAddr,
    pub directory: PathBuf,
}

impl Caller {
    pub fn new(cluster: &Cluster, name: &str) -> Caller {
        let directory = cluster.directory().join(name);
        std::fs::create_dir(&directory).expect("a scratch directory");
        let endpoints: Vec<String> =
            (0..cluster.len()).map(|node| cluster.client_address(node).to_string()).collect();
        Caller { endpoints: endpoints.join(","), node: cluster.client_address(0), directory }
    }

    /// The program with these arguments. It has no terminal, even if the tests have one.
    pub fn keva(&self, words: &[&str]) -> Command {
        self.command(&launch::program(), words)
    }

    /// Like [`Caller::keva`], for another release.
    pub fn command(&self, program: &Path, words: &[&str]) -> Command {
        let mut command = launch::command("setsid");
        command.arg(program).args(words);
        command.env("KEVA_ENDPOINT", &self.endpoints).current_dir(&self.directory);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    pub fn start(&self, words: &[&str]) -> Running {
        Running(self.keva(words).spawn().expect("it starts"))
    }

    /// Checks exit code and standard output, and that standard error has this part or, for an empty one, nothing.
    pub fn check(&self, words: &[&str], code: i32, stdout: &str, part: &str) {
        check_end(self.start(words), code, stdout, part);
    }

    pub fn ask(&self, method: &str, target: &str, body: &str) -> (u16, String) {
        let mut client = HttpClient::new(self.node);
        let answer = client.request(method, target, &[], body.as_bytes()).expect("the node answers");
        (answer.status, answer.text())
    }

    pub fn file(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.directory.join(name)).ok().filter(|text| text.ends_with('\n'))
    }

    /// Waits until a command has written a line into this file.
    pub fn wait_file(&self, name: &str) -> String {
        wait_for(name, || self.file(name))
    }
}

/// A program that ends with the test, and its command with it.
pub struct Running(pub Child);

impl Running {
    pub fn is_running(&mut self) -> bool {
        self.0.try_wait().expect("it is a child").is_none()
    }

    pub fn send(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("it was not waited for");
    }

    /// Waits until it has ended. Returns its exit code, standard output and standard error, which must fit in the
    /// pipes.
    pub fn end(mut self) -> (Option<i32>, String, String) {
        wait_until("the program ends", || !self.is_running());
        let read = |pipe: Option<&mut dyn Read>| {
            let mut text = String::new();
            pipe.expect("it is piped").read_to_string(&mut text).expect("text");
            text
        };
        let output = read(self.0.stdout.as_mut().map(|pipe| pipe as &mut dyn Read));
        let errors = read(self.0.stderr.as_mut().map(|pipe| pipe as &mut dyn Read));
        (self.0.wait().expect("it has ended").code(), output, errors)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.is_running() {
            self.send(Signal::TERM);
        }
    }
}

pub fn check_end(child: Running, code: i32, stdout: &str, part: &str) {
    let (ended, output, errors) = child.end();
    assert_eq!((ended, output.as_str()), (Some(code), stdout), "{errors}");
    if part.is_empty() {
        assert_eq!(errors, "");
    } else {
        assert!(errors.starts_with("keva: ") && errors.lines().count() == 1, "{errors}");
        assert!(errors.contains(part), "{errors}lacks {part}");
    }
}

/// Whether the process with this PID is running. `pid` is the text that a command wrote into a file.
pub fn runs(pid: &str) -> bool {
    // A zombie does not count.
    std::fs::read_to_string(Path::new("/proc").join(pid.trim()).join("stat"))
        .is_ok_and(|stat| !stat.contains(") Z "))
}
