//! `keva status`: its arguments and its output.

use std::time::Duration;

use clap::Args;
use clap::builder::styling::{AnsiColor, Style};

use crate::client::Client;
use crate::client::cluster::{ClusterView, HistoryStatus, Member};
use crate::common::config::units::show_bytes;
use crate::common::util::columns::{BOLD, PLAIN, aligned_with_styles, painted};
use crate::tools::admin::status_check::Check;
use crate::tools::admin::status_wait::wait_for_pass;
use crate::tools::duration::duration;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::terminal::output::{has_colours, print, print_json};
use crate::tools::terminal::table::{UNKNOWN, counted, quoted};

const GOOD: Style = AnsiColor::Green.on_default();
const WARNING: Style = AnsiColor::Yellow.on_default();
const BAD: Style = AnsiColor::Red.on_default();

const COLUMNS: [&str; 10] =
    ["NODE", "ROLE", "STATE", "ADDRESS", "PEERS", "CLIENTS", "LINK", "LAG", "HEARD", "VERSION"];

/// The arguments of `keva status`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
In a terminal, the output has colours, unless NO_COLOR is set.

With --wait, keva checks again and again, even while no node answers, and prints only the last status. With \
--strict, each node must also have answered since the wait began. Between the restarts of two hosts, run:
  keva status --strict --wait 5m

Exit codes:
  0  the cluster has a leader, and reads and writes work
  1  they do not work, or the nodes answer too slowly (raise --timeout); with --strict: any problem")]
pub struct Status {
    /// Also fail if a node is down, frozen or behind, if its disk is full or hangs, or if its files were deleted
    #[arg(long)]
    strict: bool,

    /// How long to wait for the status to pass [default: do not wait]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    wait: Option<Duration>,

    /// Print the JSON from GET /v1/cluster
    #[arg(long)]
    json: bool,
}

/// The colour of the summary line, which is the same as in the web console.
fn colour(cluster: &ClusterView) -> Style {
    let is_degraded = cluster.failures_tolerated == 0 && cluster.quorum > 1;
    if !cluster.works {
        BAD
    } else if is_degraded || !cluster.problems.is_empty() {
        WARNING
    } else {
        GOOD
    }
}

/// How far back the history reaches, and how full it is.
fn describe_history(history: &HistoryStatus) -> String {
    if history.keep == 0 {
        return String::from("off (keva history --keep 8MiB turns it on)");
    }

    let reach = match (&history.oldest_written, history.oldest_revision) {
        (Some(time), Some(revision)) => {
            format!("back to {} (revision {revision}), {}", quoted(time), counted(history.versions, "change"))
        }
        _ => String::from("empty"),
    };
    let percent = |bytes: u64| bytes.saturating_mul(100) / history.keep;
    let mut text = format!("{reach}, {} % of {}", percent(history.bytes), show_bytes(history.keep));
    if history.budget < history.keep {
        text += &format!("; limited to {} %, because memory or disk space is short", percent(history.budget));
    }
    text
}

impl Status {
    /// Prints the state of the cluster. Fails if the cluster does not work.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let Check { cluster, failure, .. } = if let Some(wait) = self.wait {
            wait_for_pass(&mut client, wait, self.strict)?
        } else {
            let deadline = BootTime::now() + client.timeout();
            Check::run(&mut client, deadline, self.strict)?
        };

        let printed = if self.json {
            print_json(&cluster.json)
        } else {
            let text = describe(&cluster, has_colours());
            print(text.as_bytes())
        };
        // A closed output must not hide a failure of the cluster.
        match failure {
            Some(failure) => Err(failure),
            None => printed,
        }
    }
}

/// Formats the summary, the problems and notes, a few figures, and the member table.
fn describe(cluster: &ClusterView, has_colours: bool) -> String {
    let line = |text: &str, style| painted(text, style, has_colours) + "\n";
    let mut health = line(&cluster.summary, colour(cluster).bold());
    health.extend(cluster.problems.iter().map(|problem| line(problem, WARNING)));
    health.extend(cluster.notes.iter().map(|note| line(note, PLAIN)));
    let history = describe_history(&cluster.history);
    format!(
        "{health}\nleader: {}\nterm: {}\nkeys: {}\nhistory: {history}\nseen by: {}\n\n{}",
        cluster.leader.as_deref().unwrap_or("none"),
        cluster.term,
        cluster.keys,
        cluster.node,
        table(&cluster.members, has_colours)
    )
}

/// Formats one row for each member.
fn table(members: &[Member], has_colours: bool) -> String {
    let mut rows = vec![COLUMNS.map(|name| (name.to_owned(), BOLD))];
    rows.extend(members.iter().map(cells));
    aligned_with_styles(&rows, has_colours)
}

/// A member's text and style in each of the [`COLUMNS`].
fn cells(member: &Member) -> [(String, Style); COLUMNS.len()] {
    let role = member.role.as_deref().unwrap_or(UNKNOWN);
    let role_style = if role == "leader" { BOLD } else { PLAIN };
    let state_style = match member.state.as_str() {
        "joining" => WARNING,
        "lost" => BAD,
        _ => PLAIN,
    };
    let link = if member.connected { (String::from("up"), GOOD) } else { (String::from("down"), BAD) };
    let lag = match member.lag {
        Some(entries) if member.connected => entries.to_string(),
        _ => UNKNOWN.to_owned(),
    };
    let heard = match member.last_contact_ms {
        Some(millis) => format!("{millis}ms"),
        None => UNKNOWN.to_owned(),
    };
    let version = member.version.as_deref().unwrap_or(UNKNOWN);

    [
        (member.identity.clone(), PLAIN),
        (role.to_owned(), role_style),
        (member.state.clone(), state_style),
        (member.address.clone(), PLAIN),
        (member.keva_port.to_string(), PLAIN),
        (member.user_port.to_string(), PLAIN),
        link,
        (lag, PLAIN),
        (heard, PLAIN),
        (version.to_owned(), PLAIN),
    ]
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_history_that_is_cut_short_says_why() {
        let json = json!({ "versions": 2, "bytes": 1 << 20, "keep": 8 << 20, "budget": 2 << 20,
            "oldest_revision": 7, "oldest_written": "2026-12-26T08:00:00Z" });
        assert_eq!(
            describe_history(&HistoryStatus::deserialize(&json).expect("a history")),
            "back to 2026-12-26T08:00:00Z (revision 7), 2 changes, 12 % of 8MiB; limited to 25 %, because \
             memory or disk space is short"
        );
    }

    #[test]
    fn the_colour_does_not_depend_on_the_wording() {
        for (works, quorum, failures_tolerated, problems, expected) in [
            (true, 2, 1, vec![], GOOD),
            (true, 1, 0, vec![], GOOD),
            (true, 2, 0, vec![], WARNING),
            (true, 3, 1, vec!["e is down"], WARNING),
            (false, 2, 0, vec![], BAD),
        ] {
            let json = json!({ "summary": "", "works": works, "problems": problems, "node": "a", "term": 1,
                "keys": 0, "quorum": quorum, "failures_tolerated": failures_tolerated, "members": [] });
            assert_eq!(colour(&ClusterView::deserialize(&json).expect("a cluster")), expected, "{json}");
        }
    }
}
