//! The quota and the end of a stored token: their options, and how commands describe them.

use std::time::Duration;

use clap::Args;

use crate::client::Client;
use crate::client::access::{Limit, NewLimits};
use crate::common::config::ROOT;
use crate::common::config::units::{parse_quota, parse_token_ttl_ms, rough_bytes, show_bytes};
use crate::common::token_usage::LimitStatus;
use crate::tools::duration::rough_text;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// The options for the limits of a token. A limit that is not named stays as it is.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct LimitOptions {
    /// The most memory for the keys that the token may write, such as 20MiB, or "none"; small locks may exceed it
    #[arg(long, value_name = "SIZE", value_parser = quota, allow_hyphen_values = true)]
    quota: Option<Limit>,

    /// How long the token is valid from now, such as 90d, or "never"
    #[arg(long, value_name = "TIME", value_parser = expires, allow_hyphen_values = true)]
    expires: Option<Limit>,
}

fn quota(text: &str) -> Result<Limit, String> {
    if text == "none" {
        return Ok(Limit::Unset);
    }
    parse_quota(text).map(Limit::Set).map_err(|advice| format!("{advice}, or none"))
}

fn expires(text: &str) -> Result<Limit, String> {
    if text == "never" {
        return Ok(Limit::Unset);
    }
    parse_token_ttl_ms(text).map(Limit::Set).map_err(|advice| format!("{advice}, or never"))
}

impl LimitOptions {
    pub(super) fn is_empty(&self) -> bool {
        self.quota.is_none() && self.expires.is_none()
    }

    pub(super) fn new_limits(&self) -> NewLimits {
        NewLimits { quota: self.quota, ttl_ms: self.expires }
    }

    pub(super) fn refuse_for_root(&self, name: &str) -> Result<(), Failure> {
        if name == ROOT && !self.is_empty() {
            return Err(Failure::usage("root has neither a quota nor an end; omit --quota and --expires"));
        }
        Ok(())
    }

    /// Fails if limits are given, and the cluster cannot store them.
    pub(super) fn check_level(&self, client: &mut Client) -> Result<(), Failure> {
        if self.is_empty() { Ok(()) } else { Ok(client.call().check_limits_level()?) }
    }

    /// Warns if this command has given the token `name` a quota that its keys exceed already. The quota is set, so a failure to
    /// find that out is none of the command.
    pub(super) fn warn_if_exceeded(&self, client: &mut Client, name: &str) {
        if let Some(Limit::Set(quota)) = self.quota
            && let Ok(list) = client.call().tokens()
            && let Some(token) = list.tokens.iter().find(|token| token.name == name)
            && let Some(used) = token.limits.used.filter(|used| *used > quota)
        {
            warn(&format!(
                "the keys of {name} use {} already, so it can add nothing, and may get no lock; delete keys, or raise the quota",
                rough_bytes(used)
            ));
        }
    }

    /// Describes the limits that a token with the `old` ones has after this command, as in `; its quota is 20MiB`.
    pub(super) fn describe_result(&self, old: Option<&LimitStatus>) -> String {
        let mut text = String::new();
        if let Some(bytes) = self.quota.map_or(old.and_then(|old| old.quota), Limit::value) {
            text += &format!("; its quota is {}", show_bytes(bytes));
        }
        let new_ttl = |limit: Limit| limit.value().map(|ttl_ms| ttl_ms.div_ceil(1000));
        if let Some(ttl) = self.expires.map_or(old.and_then(|old| old.ttl), new_ttl) {
            text += &format!("; it expires in {}", rough_text(Duration::from_secs(ttl)));
        }
        text
    }
}

/// Describes a quota with its use, as in `1.5MiB of 20MiB`.
pub(super) fn describe_quota(limits: &LimitStatus) -> Option<String> {
    let used = limits.used.map_or(String::from("(counting)"), rough_bytes);
    Some(format!("{used} of {}", show_bytes(limits.quota?)))
}

/// Describes a token's end, as in `2027-04-09T08:00:00Z (in 89 days)`.
pub(super) fn describe_end(limits: &LimitStatus) -> Option<String> {
    let left = rough_text(Duration::from_secs(limits.ttl?));
    Some(format!("{} (in {left})", quoted(limits.expires.as_deref()?)))
}
