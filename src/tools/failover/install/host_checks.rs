//! Checks that a service fits this host's systemd and its units. Nothing is written.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use rustix::process::geteuid;

use crate::common::util::files::read_small;
use crate::tools::failover::install::files::GeneratedUnit;
use crate::tools::failover::install::request::InstallRequest;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::{UNIT_DIRECTORY, unit_path};
use crate::tools::failure::Failure;
use crate::tools::process::signals::Signals;

pub(super) fn require_root_and_systemd() -> Result<(), Failure> {
    // See sd_booted(3).
    if !Path::new("/run/systemd/system").is_dir() {
        return Err(Failure::usage(
            "systemd does not run on this host; give your init system the command from keva service install --print",
        ));
    }
    if !geteuid().is_root() {
        return Err(Failure::usage("only root can change the units of this host; run the command with sudo"));
    }
    Ok(())
}

pub(super) fn check_host(request: &InstallRequest, signals: &Signals) -> Result<(), Failure> {
    let systemctl = Systemctl::new(signals);
    check_installed_units(request)?;
    refuse_second_unit(request, systemctl)?;
    for unit in &request.options.before {
        if systemctl.show(unit)?.text("LoadState") == "not-found" {
            return Err(Failure::usage(format!("there is no unit {unit}; install it, or correct --before")));
        }
    }
    Ok(())
}

/// Checks that the units of an earlier installation may be replaced.
fn check_installed_units(request: &InstallRequest) -> Result<(), Failure> {
    let name = &request.name;
    let service = GeneratedUnit::read(&unit_path(&name.unit()))?;
    let has_timer = GeneratedUnit::read(&unit_path(&name.timer()))?.is_some();
    let is_installed = service.is_some() || has_timer;
    if is_installed && has_timer != request.is_job() {
        return Err(Failure::usage(format!(
            "{name} is installed already, and --at cannot be added or removed; run keva service uninstall {name} first"
        )));
    }

    if let Some(service) = &service
        && let Some(user) = service.value("User=")
        && request.options.user.is_none()
        && user != request.options.user()
    {
        return Err(Failure::usage(format!(
            "{name} runs as the user {user}; add --user {user} to keep that, or --user root to change it"
        )));
    }
    Ok(())
}

/// Refuses a service or an address that another unit has now, or would have after a reboot.
fn refuse_second_unit(request: &InstallRequest, systemctl: Systemctl<'_>) -> Result<(), Failure> {
    let entries = fs::read_dir(UNIT_DIRECTORY)
        .map_err(|error| Failure::failed(format!("cannot read {UNIT_DIRECTORY}: {error}")))?;
    for entry in entries.flatten() {
        let other = entry.file_name().to_string_lossy().into_owned();
        if !other.ends_with(".service") || other.ends_with("@.service") || other == request.name.unit() {
            continue;
        }
        // A link to a removed unit cannot be read.
        let Ok(content) = read_small(&entry.path()) else { continue };
        let text = String::from_utf8_lossy(&content);
        let words = keva_words(&text);
        let conflict = if runs_service(&words, request.name.as_str(), request.wrapper.key()) {
            format!("runs the service {} on this host;", request.name)
        } else if let Some(address) = find_address(&words, request.wrapper.addresses()) {
            format!(
                "has the address {address}, and two services could put it on two hosts; choose another, or"
            )
        } else {
            continue;
        };
        let unit = systemctl.show(&other)?;
        let mut to_disable = Vec::new();
        // A job is down between its runs, so its timer counts too.
        for name in [unit.list("TriggeredBy"), vec![other.clone()]].concat() {
            let starter = systemctl.show(&name)?;
            if !starter.is_down() || starter.text("UnitFileState") == "enabled" {
                to_disable.push(name);
            }
        }
        if !to_disable.is_empty() {
            return Err(Failure::usage(format!(
                "{other} already {conflict} first run: systemctl disable --now {}",
                to_disable.join(" ")
            )));
        }
    }
    Ok(())
}

/// The words in the text of a unit from its first `keva` command on, without comments.
fn keva_words(unit_text: &str) -> Vec<&str> {
    let settings = unit_text.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    let all_words = settings.flat_map(|line| line.split([' ', '\t', '=', '"', '\'', '\\']));
    let from_keva = all_words.skip_while(|word| !Path::new(word).ends_with("keva"));
    from_keva.filter(|word| !word.is_empty()).collect()
}

/// The first of `addresses` that a unit with these words manages. The words after `--` belong to the user's program.
fn find_address(words: &[&str], addresses: &[IpAddr]) -> Option<IpAddr> {
    let options = words.split(|word| *word == "--").next()?;
    let values = options.windows(2).filter(|pair| pair[0] == "--address");
    values.filter_map(|pair| pair[1].parse().ok()).find(|address| addresses.contains(address))
}

/// Whether a unit with these words runs this service. A unit without `--service` is recognized by its lock.
fn runs_service(words: &[&str], service: &str, key: &str) -> bool {
    match words.windows(2).find(|pair| pair[0] == "--service") {
        Some(pair) => pair[1] == service,
        None => words.windows(2).any(|pair| pair == ["lock", key]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_recognized_by_its_service_or_else_by_its_lock() {
        for (text, is_same) in [
            ("ExecStart=/usr/bin/keva lock other --service \\\n  web -- web", true),
            ("ExecStart=keva pull web/ /srv --watch '--service=web'", true),
            ("ExecStart=keva lock web/lock -- web", true),
            ("ExecStart=keva lock web/lock --service web2 -- web", false),
            ("#ExecStart=keva lock web/lock --service web -- web", false),
            ("ExecStart=agent --service web", false),
        ] {
            assert_eq!(runs_service(&keva_words(text), "web", "web/lock"), is_same, "{text}");
        }
    }

    #[test]
    fn only_an_address_that_keva_manages_is_a_conflict() {
        let addresses = ["192.0.2.1", "2001:db8::1"].map(|text| text.parse().expect("an address"));
        for (text, is_conflict) in [
            ("ExecStart=keva lock a --address 192.0.2.9 --address 192.0.2.1", true),
            ("ExecStart=keva lock a --address=2001:DB8:0::1 -- web", true),
            ("ExecStart=keva lock a --address 192.0.2.10", false),
            ("ExecStart=keva lock a -- web --address 192.0.2.1", false),
            ("ExecStart=web --address 192.0.2.1", false),
        ] {
            assert_eq!(find_address(&keva_words(text), &addresses).is_some(), is_conflict, "{text}");
        }
    }
}
