//! A month of a small site in virtual time, through the real reporters and the real verdict. The monitor must be silent
//! after ordinary events, and must notice each real failure.

mod site;
mod store;
mod wrapper;

use keva::common::services::ServiceState::{self, Degraded, Down, Failed, Flapping, Late, Unknown};

use self::site::{DAY, HOUR, LIMIT, MINUTE, MONITOR_WAIT, Site, WELL};
use self::wrapper::{Conditions, ENDLESS, Run};

type Event = fn(&mut Site);

/// What happens on each day of the week, from noon on.
const WEEK: [(&str, Event); 7] = [
    ("a rolling restart of the web servers", restart_web_servers),
    ("a short outage of the database", interrupt_database),
    ("a host that is off at the job's time", switch_off_at_night),
    ("slow syncs", slow_down_syncs),
    ("a change of the clocks", change_clocks),
    ("a worker that exits cleanly every five minutes", recycle_worker),
    ("the weekly reboots", reboot_all),
];

fn change_all(site: &mut Site, conditions: Conditions) {
    site.hosts = [conditions; 3];
}

fn restart_web_servers(site: &mut Site) {
    // In this order, the address moves each time.
    for _ in 0..3 {
        let host = site.active("address");
        site.hosts[host].answers = false;
        site.run(10);
        site.hosts[host].answers = true;
        site.run(20);
    }
}

fn interrupt_database(site: &mut Site) {
    change_all(site, Conditions { worker: Run(0, 1), ..WELL });
    site.run(3);
    change_all(site, WELL);
}

/// While the host is off, its daemons are rightly degraded.
fn switch_off_at_night(site: &mut Site) {
    site.run_until(2 * HOUR);
    site.stop_units(1);
    site.hosts[1].is_on = false;
    site.run_until(5 * HOUR);
    site.hosts[1].is_on = true;
    site.run(MINUTE);
    let alarms = std::mem::take(&mut site.alarms);
    assert_eq!(Vec::from_iter(alarms.keys()), ["address", "nginx", "worker"]);
}

fn slow_down_syncs(site: &mut Site) {
    site.sync_time = 5;
    for host in 0..3 {
        site.stop_units(host);
        site.run(MINUTE);
    }
    site.run_until(6 * HOUR);
    site.sync_time = 0;
}

/// Summer time ends or begins, and a node boots with an old time.
fn change_clocks(site: &mut Site) {
    site.report_hour = if site.report_hour == 3 { 4 } else { 3 };
    site.run(MINUTE);
    site.store.get().clock_lag = 10 * MINUTE;
    site.run(3 * MINUTE);
    site.store.get().clock_lag = 0;
}

fn recycle_worker(site: &mut Site) {
    change_all(site, Conditions { worker: Run(5 * MINUTE - 10, 0), ..WELL });
    site.run(HOUR);
    change_all(site, WELL);
}

fn reboot_all(site: &mut Site) {
    for host in 0..3 {
        assert!(site.verdicts().iter().all(|verdict| verdict.survives), "{:#?}", site.verdicts());
        site.stop_units(host);
        site.hosts[host].is_on = false;
        site.run(2 * MINUTE);
        site.hosts[host].is_on = true;
        site.run(MINUTE);
    }
}

#[test]
fn an_ordinary_month_causes_no_alarm() {
    let mut site = Site::new();
    for (name, event) in WEEK.iter().cycle().take(31) {
        event(&mut site);
        site.run_until(12 * HOUR);
        assert!(site.alarms.is_empty(), "after {name}: {:#?}", site.alarms);
    }
    assert_eq!(site.now() / DAY, 31);
}

/// A lasting failure that begins at noon: its name, its beginning, and the alarm that it must cause.
type Failure = (&'static str, Event, &'static str, ServiceState);

const OF_DAEMONS: [Failure; 12] = [
    (
        "all web servers are dead",
        |site| change_all(site, Conditions { answers: false, ..WELL }),
        "nginx",
        Down,
    ),
    (
        "no host can take the address",
        |site| change_all(site, Conditions { answers: false, ..WELL }),
        "address",
        Down,
    ),
    ("one web server is dead", |site| site.hosts[2].answers = false, "address", Degraded),
    ("a standby is dead", |site| site.hosts[2].is_on = false, "worker", Degraded),
    ("a standby lacks its program", |site| site.hosts[2].lacks_programs = true, "worker", Degraded),
    ("only one standby cannot start", move_to_broken_standby, "worker", Degraded),
    ("a crash at each start", |site| exit_after(site, Run(1, 3)), "worker", Flapping),
    ("a clean exit at each start", |site| exit_after(site, Run(1, 0)), "worker", Flapping),
    ("a crash every 127 seconds", |site| exit_after(site, Run(127, 1)), "worker", Flapping),
    ("a crash every four minutes", |site| exit_after(site, Run(240, 1)), "worker", Flapping),
    ("a stopped rollout", |site| site.hosts[0].is_outdated = true, "nginx", Failed),
    ("full disks", |site| site.store.get().is_full = true, "worker", Unknown),
];

const OF_JOBS: [Failure; 7] = [
    ("it fails", |site| change_all(site, Conditions { job: Run(1, 3), ..WELL }), "report", Failed),
    ("it hangs", |site| change_all(site, Conditions { job: ENDLESS, ..WELL }), "report", Late),
    (
        "it hangs, with hourly calls",
        |site| change_all(site, Conditions { job: ENDLESS, ..WELL }),
        "sync",
        Late,
    ),
    ("no host calls it", |site| change_all(site, Conditions { has_crontab: false, ..WELL }), "report", Late),
    ("a host lacks its program", |site| site.hosts[2].lacks_programs = true, "report", Degraded),
    (
        "it has never run",
        |site| site.store.get().keys.retain(|key, _| !key.contains("report")),
        "report",
        Unknown,
    ),
    ("its host loses power", cut_power_during_job, "report", Failed),
];

fn exit_after(site: &mut Site, worker: Run) {
    change_all(site, Conditions { worker, ..WELL });
}

fn move_to_broken_standby(site: &mut Site) {
    site.hosts[1].worker = Run(1, 3);
    site.stop_units(0);
}

fn cut_power_during_job(site: &mut Site) {
    site.run_until(3 * HOUR + MINUTE);
    let job = report(site);
    assert!(job.state == ServiceState::Ok && !job.survives, "{job:?}");
    let host = site.active("report");
    site.hosts[host].is_on = false;
}

fn report(site: &Site) -> keva::common::services::Verdict {
    site.verdicts().into_iter().find(|verdict| verdict.name == "report").expect("it is named")
}

fn expect_alarms(failures: &[Failure], deadline: u64) {
    for (name, begin, service, state) in failures {
        let mut site = Site::new();
        begin(&mut site);
        site.run(deadline - site.now());
        let alarm = site.alarms.get(*service).map(|verdict| verdict.state);
        assert_eq!(alarm, Some(*state), "{name}: {:#?}", site.verdicts());
    }
}

#[test]
fn each_failure_of_a_daemon_causes_an_alarm_within_twenty_minutes() {
    expect_alarms(&OF_DAEMONS, 12 * HOUR + 20 * MINUTE);
}

#[test]
fn each_failure_of_a_job_causes_an_alarm_at_its_limit() {
    // The last success was at 03:10, and this monitor asks each half hour.
    expect_alarms(&OF_JOBS, 3 * HOUR + 30 * MINUTE + LIMIT + MONITOR_WAIT + 1);
}

#[test]
fn the_first_missed_call_costs_the_reserve_and_the_second_causes_an_alarm() {
    let mut site = Site::new();
    site.hosts[1].has_crontab = false;
    site.hosts[2].has_crontab = false;
    site.run(DAY);
    assert!(site.alarms.is_empty() && !report(&site).survives, "{:#?}", site.verdicts());
    site.run(DAY);
    assert_eq!(site.alarms["report"].state, Degraded);
}
