//! Runs the program `systemctl`. For root, it reaches systemd even without D-Bus, as late in a shutdown.

use std::time::Duration;

use crate::tools::failover::systemd::unit::Unit;
use crate::tools::failure::Failure;
use crate::tools::process::capture::capture;
use crate::tools::process::signals::Signals;

/// How long systemd may take to answer a request that waits for no unit.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The program `systemctl`, as found in `PATH`.
#[derive(Clone, Copy)]
pub(in crate::tools) struct Systemctl<'a> {
    signals: &'a Signals,
}

impl<'a> Systemctl<'a> {
    pub(in crate::tools) fn new(signals: &'a Signals) -> Systemctl<'a> {
        Systemctl { signals }
    }

    /// Reads all properties of a unit. The name may be an alias or a mount point, and may lack `.service`.
    pub(in crate::tools) fn show(self, name: &str) -> Result<Unit, Failure> {
        let output = self.run(&["show", "--", name])?;
        Unit::parse(&output).ok_or_else(|| {
            Failure::failed(format!(
                "systemctl has shown no state of {name}; check that systemd runs on this host"
            ))
        })
    }

    /// Runs a request that waits for no unit, and returns its standard output.
    pub(in crate::tools) fn run(self, arguments: &[&str]) -> Result<String, Failure> {
        self.run_within(arguments, ANSWER_TIMEOUT)
    }

    /// Like [`Systemctl::run`], with another time limit. systemd continues a job after the limit.
    pub(in crate::tools) fn run_within(
        self,
        arguments: &[&str],
        timeout: Duration,
    ) -> Result<String, Failure> {
        let words = [&["systemctl"], arguments].concat();
        capture(&words, timeout, self.signals)
            .map_err(|error| Failure::failed(format!("{}: {error}", words.join(" "))))
    }
}
