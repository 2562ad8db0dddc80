//! The timer of an installed job, and what `keva services` shows of it. No timer here may start its job.

use support::cluster::wait_until;

use super::host::BootedHost;
use crate::program::change_config;

const UNPROVED: &str = "unproved until its first call";

fn install(options: &str) -> String {
    format!("keva service install web --at 2199-01-01 once web/runs --every 1d {options} -- true")
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_job_whose_timer_never_fires_becomes_late() {
    let Some(host) = BootedHost::start() else { return };
    host.run("keva put _services/other/script 1h; keva services --strict");
    host.run(&install("--late-after 1s"));
    let is_late = || host.outcome("keva services --strict").2.contains("no host has called the job");
    wait_until("the job is late", is_late);

    let revision = host.run("keva get _services/web/host1 --revision");
    assert!(host.run(&install("--late-after 1s")).starts_with("unchanged"));
    assert_eq!(host.run("keva get _services/web/host1 --revision"), revision);

    host.run(&install("--late-after 32d"));
    assert!(host.run("keva services --strict").contains(UNPROVED));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_installation_starts_no_run_for_a_time_that_has_passed() {
    let Some(host) = BootedHost::start() else { return };
    let install_at = |time: &str| {
        host.run(&format!("keva service install web --at {time} once web/runs --every 1d -- sleep infinity"))
    };
    let read_second = || host.run("date +%s").trim().parse::<u64>().expect("a number");
    // As on a real host, this keeps each enabled timer loaded.
    host.run("systemctl start timers.target");
    install_at("2199-01-01");
    for step in ["true", "systemctl stop keva-web.timer", "systemctl start --no-block keva-web"] {
        let started_by = read_second();
        wait_until("a time after the timer's start", || read_second() > started_by);
        let tomorrow = host.run(&format!("{step}; date --date=tomorrow '+%F %T'"));
        let (_, time) = tomorrow.trim().split_once(' ').expect("a date and a time");
        let output = install_at(time);
        assert!(output.contains(tomorrow.trim()), "{step}: {output}");
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_installation_keeps_the_result_of_a_job() {
    let Some(host) = BootedHost::start() else { return };
    let failing = install("").replace("true", "false");
    host.run(&failing);
    host.outcome("systemctl start keva-web");
    host.run(&failing);
    let (code, table, errors) = host.outcome("keva services --strict");
    assert!(code == 1 && errors.contains("exit code 1 on host1"), "{errors}");
    assert!(!table.contains(UNPROVED), "{table}");

    host.run(r#"keva get _services/web/host1 | sed 's/"at":/&9/g' | keva put _services/web/host1"#);
    host.run(&install(""));
    assert!(host.outcome("keva services --strict").2.contains("dated in the future"));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_installation_records_a_job_in_place_of_any_other_value() {
    let Some(host) = BootedHost::start() else { return };
    host.run(&install(""));
    for change in [
        "keva rm _services/web/host1",
        "keva put _services/web/host1 '26h 1'",
        "keva rm _services/web/host1; keva lock web/lock --service web -- true",
    ] {
        host.run(&format!("{change}; {}", install("")));
        assert!(host.run("keva services --strict").contains(UNPROVED), "{change}");
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_installation_fails_until_the_cluster_has_recorded_its_job() {
    let Some(mut host) = BootedHost::start() else { return };
    host.cluster.node(0).kill();
    change_config(&mut host.cluster, 0, "[limits]\n", "[limits]\nmemory_max = '32MiB'\n");
    host.cluster.start_node(0);
    host.run(
        "for size in 500000 20000 1000 1; do
             while n=$((n + 1)); head -c $size /dev/zero | keva put ballast/$n --ttl 1h; do :; done
         done >/dev/null 2>&1",
    );

    let (code, output, errors) = host.outcome(&install(""));
    assert!(code == 1 && errors.contains("cannot record the job") && errors.contains("memory"), "{errors}");
    assert_eq!(output, "");
    host.run("systemctl is-active keva-web.timer; keva rm --prefix ballast/");
    host.run(&format!("{}; keva services --strict", install("")));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_restored_job_is_ok_once_it_is_installed_again() {
    let Some(host) = BootedHost::start() else { return };
    host.run(&format!(
        "{}; keva backup /uncalled; systemctl start keva-web; keva backup /called",
        install("")
    ));
    for backup in ["/uncalled", "/called"] {
        for loss in ["keva rm _services/web/host1", "keva service uninstall web"] {
            host.run(&format!("{loss}; keva restore --prefix _services/ {backup}"));
            let (code, _, errors) = host.outcome("keva services --strict");
            assert!(code == 1 && errors.contains("install it there again"), "{backup}, {loss}: {errors}");
            host.run(&format!("{}; keva services --strict", install("")));
        }
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn the_nightly_backup_of_the_manual_runs_as_printed() {
    let Some(host) = BootedHost::start() else { return };
    let page = keva::common::help::text("backup").expect("a page");
    let token = page.split('`').find(|code| code.contains("backup --for once")).expect("a command");
    let script =
        page.split("```").find(|block| block.contains("sudo keva service install")).expect("a block");
    host.run(&format!("{token}; {}", script.trim_start_matches("sh").replace("sudo ", "")));
    host.run(
        "systemctl start keva-backup; keva services --strict backup; ls /var/backups/keva/keva-*.backup",
    );

    let nested =
        "env -u KEVA_ACCESS_FILE keva once backup/now --access-file backup.access -- keva backup /saved";
    let errors =
        host.outcome(&format!("export KEVA_ENDPOINT={}; {nested}", host.cluster.client_address(0))).2;
    assert!(errors.contains("a keva that another keva runs needs that option too"), "{errors}");
}
