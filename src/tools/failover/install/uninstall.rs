//! `keva service uninstall`. It can be repeated after an interruption at any step.

use std::time::Duration;

use clap::Args;

use crate::client::Client;
use crate::client::keys::Versions;
use crate::client::system::System;
use crate::common::services::folder_of;
use crate::tools::deliver::rules::HostRecord;
use crate::tools::duration::duration;
use crate::tools::failover::install::files::{self, ENDPOINT_SETTING, GeneratedUnit};
use crate::tools::failover::install::guards::{guarded_units, warn_of_leftover_guards};
use crate::tools::failover::install::host_checks::require_root_and_systemd;
use crate::tools::failover::install::names::ServiceName;
use crate::tools::failover::install::plan::turn_off;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit_path;
use crate::tools::failure::Failure;
use crate::tools::options::{ClientOptions, TIMEOUT_DEFAULT};
use crate::tools::process::signals::Signals;
use crate::tools::reporting::rules::reported_name;
use crate::tools::terminal::output::{print_line, warn};

/// The arguments of `keva service uninstall`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
keva stops the service, and removes its units, its access file, and this host from keva services and keva rollout. \
Other hosts keep running it. The token, your drop-ins and the service's data stay.

The units from --unit stay disabled and blocked on this host. keva prints how to free them.")]
pub(in crate::tools::failover) struct Uninstall {
    /// The service's name
    #[arg(value_parser = ServiceName::parse)]
    name: ServiceName,

    /// How long to try to reach the cluster; the service is uninstalled even without it
    #[arg(long, value_name = "TIME", default_value = TIMEOUT_DEFAULT, value_parser = duration)]
    timeout: Duration,
}

impl Uninstall {
    pub(in crate::tools::failover) fn run(&self, signals: &Signals) -> Result<(), Failure> {
        require_root_and_systemd()?;
        let systemctl = Systemctl::new(signals);
        let name = &self.name;
        let timer = GeneratedUnit::read(&unit_path(&name.timer()))?;
        let service = GeneratedUnit::read(&unit_path(&name.unit()))?;
        if timer.is_some() {
            turn_off(&name.timer(), systemctl)?;
        }
        if let Some(service) = &service {
            turn_off(&name.unit(), systemctl)?;
            require_stopped_group(name, systemctl)?;
            self.retire_host(service);
        }

        for path in [unit_path(&name.unit()), unit_path(&name.timer()), name.access_path()] {
            files::remove(&path)?;
        }
        systemctl.run(&["daemon-reload"])?;
        warn_of_leftover_guards(name, &[]);
        if service.is_some() {
            print_line(format!("uninstalled {}", name.unit()))
        } else {
            print_line(format!("unchanged: {} is not installed", name.unit()))
        }
    }

    /// Deletes the records because of which `keva services` and `keva rollout` expect this host. A failure only causes
    /// a warning.
    ///
    /// If a job's latest run was on this host, the job can be `unknown` or `late` until its next run.
    fn retire_host(&self, service: &GeneratedUnit) {
        let key = folder_of(self.name.as_str()) + &reported_name(&System::default());
        let retired = self.connect(service).and_then(|mut client| {
            client.call().delete(&key, None, Versions::Keep)?;
            Ok(HostRecord::delete_all(&mut client.call(), self.name.as_str())?)
        });
        let Err(failure) = retired else { return };
        warn(&format!("keva services still expects this host: {failure}; later, run: keva rm {key}"));
        if service.value("ExecStart=").is_some_and(|line| line.contains(" --rollout")) {
            warn("keva rollout still expects this host too, and names the key to delete");
        }
    }

    /// Creates a client with the service's own token and endpoints.
    fn connect(&self, service: &GeneratedUnit) -> Result<Client, Failure> {
        let endpoints = service.value(ENDPOINT_SETTING).unwrap_or_default().split_terminator(',');
        let mut options = ClientOptions::of_service(endpoints.map(String::from).collect(), self.timeout);
        if self.name.access_path().exists() {
            options.access_file = Some(self.name.access_path());
        }
        options.client()
    }
}

/// Fails if a unit of the service still runs. `systemctl stop` succeeds even if `ExecStopPost=` has failed.
fn require_stopped_group(service: &ServiceName, systemctl: Systemctl<'_>) -> Result<(), Failure> {
    for unit in guarded_units(service) {
        if !systemctl.show(&unit)?.has_stopped() {
            return Err(Failure::failed(format!(
                "{unit} is still active here without the lock, so another host may start it too; stop it now, or \
                 reboot if it hangs, and uninstall again; see journalctl -u keva-{service}"
            )));
        }
    }
    Ok(())
}
