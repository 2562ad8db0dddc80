//! What wrappers and scripts report is no data. A restore of it would bring retired hosts back, and make old pings new.

use std::collections::BTreeSet;

use memchr::memmem;

use crate::cli::terminal::output::warn;
use crate::client::listing::{ListedKey, Listing};
use crate::client::rollout::Rollout;
use crate::client::transaction::Operation;
use crate::client::{Client, Error};
use crate::services::{FOLDER, Fact, KEYS_MAX, split_key};

/// The first key usually decides.
const PAGE_KEYS: usize = 100;

/// The jobs of a backup. Other services report again within seconds.
#[derive(Default)]
pub(super) struct SkippedJobs(BTreeSet<String>);

impl SkippedJobs {
    pub(super) fn add(&mut self, key: &str, fact: &Fact) {
        let (service, _) = split_key(key).expect("it is the key of a fact");
        let description = match fact {
            Fact::Record(record) if record.job.is_some() => format!("the results of the job {service}"),
            Fact::Ping(_) => format!("the ping {key}"),
            Fact::Record(_) | Fact::Report(_) => return,
        };
        if self.0.len() < KEYS_MAX {
            self.0.insert(description);
        }
    }

    pub(super) fn warn(&self) {
        for job in &self.0 {
            warn(&format!("skipping {job}; in a new cluster, that job is not watched until its next run"));
        }
    }
}

/// The key and the fact, if this line of a backup has one.
pub(super) fn parse_fact(line: &[u8]) -> Option<(String, Fact)> {
    memmem::find(line, FOLDER.as_bytes())?;
    let put = Operation::parse_put(line.to_vec()).ok()?;
    let fact = Fact::parse(&put.key, &put.decode_put().ok()?.value)?;
    Some((put.key, fact))
}

/// Whether the cluster has keys with this prefix, apart from reports.
pub(super) fn has_data(client: &mut Client, prefix: &str) -> Result<bool, Error> {
    let mut after = None;
    loop {
        let page = client
            .call()
            .first_page(Listing { after: after.take(), ..Listing::limited(prefix, PAGE_KEYS) })?;
        if page.is_empty() {
            return Ok(false);
        }
        for listed in page {
            if !is_report(client, &listed)? {
                return Ok(true);
            }
            after = Some(listed.key);
        }
    }
}

fn is_report(client: &mut Client, listed: &ListedKey) -> Result<bool, Error> {
    if !listed.key.starts_with(FOLDER) {
        return Ok(listed.ttl.is_some() && Rollout::is_report_key(&listed.key));
    }
    let item = client.call().get(&listed.key)?;
    Ok(item.is_none_or(|item| Fact::parse(&listed.key, &item.value).is_some()))
}
