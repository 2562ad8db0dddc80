//! The time zones of this host.

use std::env;
use std::path::Path;

use jiff::tz::TimeZone;

use crate::common::util::files::read_small;
use crate::tools::terminal::output::warn;

/// The time zone of systemd and its units.
pub(super) fn system_zone() -> TimeZone {
    read_zone("/etc/localtime").unwrap_or(TimeZone::UTC)
}

/// The time zone that the C library would use: tzset(3).
pub(super) fn local_zone() -> TimeZone {
    let Ok(variable) = env::var("TZ") else { return system_zone() };
    let name = variable.trim_start_matches(':');
    if name.is_empty() || name == "UTC" {
        return TimeZone::UTC;
    }
    if let Some(zone) = read_zone(name) {
        return zone;
    }
    TimeZone::posix(name).unwrap_or_else(|_| {
        warn(&format!("the time zone {name:?} is unknown, so UTC is used; correct TZ, or install tzdata"));
        TimeZone::UTC
    })
}

/// Reads a time zone from its file. `name` is relative to the zoneinfo directory, or an absolute path.
pub(super) fn read_zone(name: &str) -> Option<TimeZone> {
    let folder = env::var_os("TZDIR").unwrap_or_else(|| "/usr/share/zoneinfo".into());
    let bytes = read_small(&Path::new(&folder).join(name)).ok()?;
    TimeZone::tzif(name, &bytes).ok()
}
