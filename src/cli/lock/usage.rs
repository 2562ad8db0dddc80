//! Tells the keys that clients hold from plain values. A time to live alone does not: a certificate may have
//! one too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::Deserialize;

use crate::cli::client::Client;
use crate::cli::client::request::{KEYS_PATH, Request};
use crate::cli::failure::Failure;
use crate::cli::keys::listing::{PageJson, each_page, range_of};
use crate::cli::lock::lock_key::is_holder_name;

/// What the cluster shows of the use of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Usage {
    Awaited,
    Renewed,
    /// It has the value of `keva lock` or `keva once`.
    Locked,
    /// Nothing but the time that it has left.
    Expiring(Duration),
    Permanent,
}

impl Usage {
    /// Whether the key is in use, or expires within `lock_ttl_max`.
    pub(crate) fn may_be_held(self, lock_ttl_max: Duration) -> bool {
        match self {
            Usage::Awaited | Usage::Renewed | Usage::Locked => true,
            Usage::Expiring(left) => left <= lock_ttl_max,
            Usage::Permanent => false,
        }
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Usage::Awaited => f.write_str("clients wait in line for it"),
            Usage::Renewed => f.write_str("a client renews it"),
            Usage::Locked => f.write_str("it is the key of a keva lock or keva once"),
            Usage::Expiring(left) => write!(f, "it expires in {} s, so it may be a lock", left.as_secs()),
            Usage::Permanent => f.write_str("it never expires"),
        }
    }
}

#[derive(Deserialize)]
struct PreviewJson {
    key: String,
    ttl: Option<u64>,
    #[serde(default)]
    renewed: bool,
    #[serde(alias = "value")]
    preview: Option<String>,
}

#[derive(Deserialize)]
struct LinesJson {
    lines: Vec<LineJson>,
    next: Option<String>,
}

#[derive(Deserialize)]
struct LineJson {
    /// A key, or the prefix of slots.
    line: String,
}

/// The usage of each of these keys that exists. All have the prefix.
pub(crate) fn find_usage(
    client: &mut Client,
    prefix: &str,
    keys: &BTreeSet<&str>,
) -> Result<BTreeMap<String, Usage>, Failure> {
    let mut found = BTreeMap::new();
    let Some(range) = range_of(prefix, keys) else { return Ok(found) };
    let lines = read_lines(client, prefix)?;
    // A cluster without lines may have nodes that know no previews.
    let request = range.flag(if lines.is_some() { "preview" } else { "values" });
    let lines = lines.unwrap_or_default();

    each_page(client, request, |page: PageJson<PreviewJson>| {
        for listed in page.keys {
            if keys.contains(listed.key.as_str()) {
                let usage = usage_of(&listed, &lines);
                found.insert(listed.key, usage);
            }
        }
        Ok(())
    })?;
    Ok(found)
}

fn usage_of(listed: &PreviewJson, lines: &BTreeSet<String>) -> Usage {
    let folder = listed.key.trim_end_matches(|character| character != '/');
    if lines.contains(&listed.key) || lines.contains(folder) {
        return Usage::Awaited;
    }

    let Some(seconds) = listed.ttl else { return Usage::Permanent };
    if listed.preview.as_deref().is_some_and(is_holder_name) {
        Usage::Locked
    } else if listed.renewed {
        Usage::Renewed
    } else {
        Usage::Expiring(Duration::from_secs(seconds))
    }
}

/// The names of the lines with this prefix. `None` below format level 3.
fn read_lines(client: &mut Client, prefix: &str) -> Result<Option<BTreeSet<String>>, Failure> {
    let request = Request::get(KEYS_PATH).parameter("prefix", prefix).flag("waiters");
    let mut names = BTreeSet::new();
    let mut after = None;
    loop {
        let reply = client.fetch(&request.clone().maybe_parameter("after", after))?;
        if reply.needs_upgrade() {
            return Ok(None);
        }
        if !reply.is_success() {
            return Err(reply.into_failure());
        }

        let page: LinesJson = reply.parse()?;
        names.extend(page.lines.into_iter().map(|line| line.line));
        after = page.next;
        if after.is_none() {
            return Ok(Some(names));
        }
    }
}
