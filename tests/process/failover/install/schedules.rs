//! `install` fits a job to the starts of its timer. systemd itself computes them, in the zone of the host.

use std::collections::BTreeSet;

use jiff::Timestamp;
use keva::common::config::units::parse_duration_ms;
use support::launch;

use crate::program::outcome;

const ZONES: [&str; 5] =
    ["Europe/Berlin", "Europe/Helsinki", "America/New_York", "America/Santiago", "Australia/Lord_Howe"];
/// For each schedule of the manual: its starts in the year 2030, and how many of them must run the job.
const STARTS_AND_RUNS: [(usize, usize); 5] =
    [(365, 365), (261, 261), (12, 12), (35_040, 35_040), (8_760, 365)];

/// The exit code, the units and the errors of an installation in `zone`.
fn print_units(zone: &str, arguments: &str) -> (i32, String, String) {
    let script = format!("\"$0\" service install report --print {arguments} -- true");
    let keva = launch::keva().get_program().to_owned();
    outcome(launch::command("sh").args(["-c", &script]).arg(keva).env("TZ", zone))
}

/// The text after `marker`, up to the next of the `ends`.
fn value_after<'a>(units: &'a str, marker: &str, ends: &[char]) -> Option<&'a str> {
    units.split_once(marker)?.1.split(ends).next()
}

/// The first starts of the year 2030, each with its local date.
fn starts(zone: &str, event: &str, count: usize) -> Vec<(String, Timestamp)> {
    let mut analyze = launch::command("systemd-analyze");
    analyze.args(["calendar", "--base-time=2029-12-31 23:59:59", &format!("--iterations={count}"), event]);
    let answer = launch::output_of(analyze.env("TZ", zone));
    let lines: Vec<&str> = answer.lines().collect();
    let mut starts = Vec::new();
    for pair in lines.windows(2) {
        let Some((_, in_utc)) = pair[1].split_once("(in UTC): ") else { continue };
        let date = pair[0].rsplit(' ').nth(2).expect("a date, a time and a zone");
        let time = in_utc["Mon ".len()..].replace(" UTC", "Z");
        starts.push((date.to_owned(), time.parse().expect("a time")));
    }
    starts
}

#[test]
#[ignore = "needs systemd: scripts/check.sh install"]
fn the_schedules_of_the_manual_lose_no_run_in_a_year_and_are_never_late() {
    let page = keva::common::help::text("services").expect("a page");
    let schedules = page
        .lines()
        .filter(|line| line.starts_with('|'))
        .filter_map(|row| value_after(row, "`--at ", &['`']));
    let schedules: Vec<&str> = schedules.collect();
    assert_eq!(schedules.len(), STARTS_AND_RUNS.len());

    for zone in ZONES {
        for (schedule, (start_count, run_count)) in schedules.iter().zip(STARTS_AND_RUNS) {
            let (code, units, errors) = print_units(zone, &format!("--at {schedule}"));
            assert_eq!((code, errors.as_str()), (0, ""), "{zone}: {schedule}");
            let is_daily = schedule.contains("--every 1d");
            let default_limit = if is_daily { "26h" } else { "30m" };
            let limit = value_after(&units, "--late-after ", &[' ']).unwrap_or(default_limit);
            let limit_ms = parse_duration_ms(limit).expect("a duration");

            let event = value_after(&units, "OnCalendar=", &['\n']).expect("a timer");
            let mut runs = starts(zone, event, start_count);
            assert!(
                runs.iter().all(|(date, _)| date.starts_with("2030")),
                "{zone}: {schedule} skips a start"
            );
            let mut periods = BTreeSet::new();
            runs.retain(|(date, time)| {
                periods.insert(if is_daily { date.clone() } else { (time.as_second() / 900).to_string() })
            });
            assert_eq!(runs.len(), run_count, "{zone}: {schedule}");
            for pair in runs.windows(2) {
                let gap_ms = pair[1].1.duration_since(pair[0].1).unsigned_abs().as_millis();
                assert!(gap_ms < u128::from(limit_ms), "{zone}: {schedule} is late before {}", pair[1].1);
            }
        }
    }
}

#[test]
#[ignore = "needs systemd: scripts/check.sh install"]
fn a_schedule_that_loses_runs_or_is_late_needs_force() {
    for (zone, at, job, reason) in [
        ("Europe/Helsinki", "03:00", "1d", "such as 04:00"),
        ("America/Santiago", "daily", "1d", "such as 01:00"),
        ("Australia/Lord_Howe", "02:15", "1d", "such as 02:45"),
        ("UTC", "'02:30 Europe/Berlin'", "1d", "such as 03:30"),
        ("UTC", "06,18:00", "1d", "--until-success"),
        ("UTC", "'Mon..Fri 04:30'", "1d --late-after 26h", "raise it to 74h"),
    ] {
        let arguments = format!("--at {at} once report/runs --every {job}");
        let (code, _, errors) = print_units(zone, &arguments);
        assert!(code == 2 && errors.contains(reason), "{zone}: {arguments}: {errors}");
        assert_eq!(print_units(zone, &format!("--force {arguments}")).0, 0, "{zone}: {arguments}");
    }
}

#[test]
#[ignore = "needs systemd: scripts/check.sh install"]
fn a_timer_keeps_its_zone_unless_it_starts_in_every_hour_and_its_job_gets_a_limit_only_if_it_needs_one() {
    for (at, job, event, limit) in [
        ("03:00", "1d", "03:00", None),
        ("'02:30 UTC'", "1d", "02:30 UTC", None),
        ("01,02,03:00", "1d --until-success", "01,02,03:00", None),
        ("1/2:00", "2h", "1/2:00", None),
        ("'*:0/5'", "5m", "*:0/5 UTC", None),
        ("'hourly Asia/Kolkata'", "1h", "hourly Asia/Kolkata", None),
        ("'Sun *:00'", "1h", "Sun *:00", Some("147h")),
        ("06..23:0/5", "5m", "06..23:0/5", Some("545m")),
        ("'*:0/15'", "8m", "*:0/15 UTC", Some("30m")),
        ("'04:30 CEST'", "1d", "04:30 CEST", None),
        ("monthly", "1d", "monthly", Some("747h")),
        ("monthly", "1d --late-after 40d", "monthly", Some("40d")),
    ] {
        let (code, units, errors) =
            print_units("Europe/Berlin", &format!("--at {at} once report/runs --every {job}"));
        assert_eq!(code, 0, "{at}: {errors}");
        assert_eq!(value_after(&units, "OnCalendar=", &['\n']), Some(event));
        assert_eq!(value_after(&units, "--late-after ", &[' ']), limit, "{at}");
    }
}
