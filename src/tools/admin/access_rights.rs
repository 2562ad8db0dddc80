//! The rights of stored tokens: `keva access change`, and how commands describe rights.

use clap::Args;

use crate::client::access::{KnownToken, NewLimits, NewToken};
use crate::common::config::check::check_token_name;
use crate::common::config::{ROOT, Rights};
use crate::common::secrets::Token;
use crate::tools::admin::access_limits::LimitOptions;
use crate::tools::admin::access_login::Credentials;
use crate::tools::admin::token::RightsOptions;
use crate::tools::failure::Failure;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::names::suggestion;
use crate::tools::options::ClientOptions;
use crate::tools::terminal::output::print_line;
use crate::tools::terminal::table::quoted;

/// The arguments of `keva access change`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct RightsChange {
    /// The token's name
    name: String,

    #[command(flatten)]
    rights: RightsOptions,

    /// Take all rights to keys away; the token can then use only keva status and /metrics
    #[arg(long, conflicts_with_all = ["read", "write"])]
    no_keys: bool,

    #[command(flatten)]
    limits: LimitOptions,

    #[command(flatten)]
    force: Force,
}

impl RightsChange {
    pub(super) fn run(&self, credentials: Credentials, options: &ClientOptions) -> Result<(), Failure> {
        let name = &self.name;
        check_token_name(name).map_err(Failure::usage)?;
        self.limits.refuse_for_root(name)?;
        if name == ROOT {
            return Err(Failure::usage("root always has all rights"));
        }
        let names_rights = !self.rights.is_empty() || self.no_keys;
        if !names_rights && self.limits.is_empty() {
            return Err(Failure::usage(
                "give all the new rights with --read and --write, or give --no-keys, --quota or --expires",
            ));
        }

        let mut session = credentials.log_in(options)?;
        let known = stored_token(&session.tokens, name)?;
        let rights = if names_rights {
            NewRights { read: &self.rights.read, write: &self.rights.write }
        } else {
            NewRights { read: &known.read, write: &known.write }
        };
        let description =
            describe(name, rights.read, rights.write) + &self.limits.describe_result(Some(&known.limits));
        if !rights.differ_from(known) && self.limits.is_empty() {
            return print_line(format!("kept the token {name}, which {description}"));
        }

        self.force.refuse(rights.suspicions(Some(known)))?;
        self.limits.check_level(&mut session.client)?;
        session.client.call().change_token(
            name,
            rights.if_changed(known).as_ref(),
            self.limits.new_limits(),
        )?;
        self.limits.warn_if_exceeded(&mut session.client, name);
        print_line(format!("changed the token {name}, which {description}"))
    }
}

/// The token with this name, if the cluster stores it.
fn stored_token<'a>(tokens: &'a [KnownToken], name: &str) -> Result<&'a KnownToken, Failure> {
    let has_name = |token: &&KnownToken| token.name == name;
    if let Some(stored) = tokens.iter().filter(has_name).find(|token| token.source == "cluster") {
        return Ok(stored);
    }
    if tokens.iter().any(|token| has_name(&token)) {
        return Err(Failure::failed(format!(
            "the token {name} is in keva.toml; change its [[token]] table on every node, and restart the nodes"
        )));
    }

    let meant = suggestion(name, tokens.iter().map(|token| token.name.as_str()));
    let advice = if meant.is_empty() {
        "; if it has expired, add it again with its rights and limits"
    } else {
        &meant
    };
    Err(Failure::no(format!("there is no token {name}{advice}")))
}

/// The rights that a command gives a token.
#[derive(Clone, Copy)]
pub(super) struct NewRights<'a> {
    pub(super) read: &'a [String],
    pub(super) write: &'a [String],
}

impl<'a> NewRights<'a> {
    pub(super) fn given_to(self, token: &Token, limits: NewLimits) -> NewToken<'a> {
        NewToken {
            sha256: token.hash().to_string(),
            read: self.read,
            write: self.write,
            limits,
            replaces: false,
        }
    }

    /// These rights, unless the token has them already.
    pub(super) fn if_changed(self, known: &KnownToken) -> Option<Rights> {
        if self.differ_from(known) {
            Some(Rights { read: self.read.to_vec(), write: self.write.to_vec() })
        } else {
            None
        }
    }

    pub(super) fn differ_from(self, known: &KnownToken) -> bool {
        known.read != self.read || known.write != self.write
    }

    /// Describes the likely mistakes in giving these rights to a token, which is `known` if it exists.
    pub(super) fn suspicions(self, known: Option<&KnownToken>) -> Vec<String> {
        let new = RightsOptions { read: self.read.to_vec(), write: self.write.to_vec() };
        let Some(known) = known else { return new.suspicions(&RightsOptions::default()) };
        let granted = RightsOptions { read: known.read.clone(), write: known.write.clone() };
        let mut suspicions = new.suspicions(&granted);

        // A command that only takes rights away is meant that way. One that also gives some may be meant to add them.
        let old = NewRights { read: &known.read, write: &known.write };
        if let Some(lost) = self.lacks_of(old)
            && old.lacks_of(self).is_some()
        {
            suspicions.push(format!(
                "the token {} would lose its right to {lost}; to keep a right, repeat its option",
                known.name
            ));
        }
        suspicions
    }

    /// Describes the rights of `other` that these rights lack. The right to write includes reading.
    fn lacks_of(self, other: NewRights<'_>) -> Option<String> {
        let readable = [self.read, self.write].concat();
        let lost_read = uncovered(other.read, &readable);
        let lost_write = uncovered(other.write, self.write);

        let mut lost = Vec::new();
        if !lost_read.is_empty() {
            lost.push(format!("read {}", prefixes(&lost_read)));
        }
        if !lost_write.is_empty() {
            lost.push(format!("write {}", prefixes(&lost_write)));
        }
        if lost.is_empty() { None } else { Some(lost.join(" and ")) }
    }
}

/// The prefixes among `old` that no prefix of `new` includes.
fn uncovered(old: &[String], new: &[String]) -> Vec<String> {
    let is_covered = |prefix: &str| new.iter().any(|wider| prefix.starts_with(wider.as_str()));
    old.iter().filter(|prefix| !is_covered(prefix)).cloned().collect()
}

/// Says what a token may do.
pub(super) fn describe(name: &str, read: &[String], write: &[String]) -> String {
    if name == ROOT {
        return "has all rights".into();
    }

    match (read, write) {
        ([], []) => "may use only keva status and /metrics".into(),
        (_, []) => format!("may read {}", prefixes(read)),
        ([], _) => format!("may write {}", prefixes(write)),
        _ => format!("may read {} and write {}", prefixes(read), prefixes(write)),
    }
}

pub(super) fn prefixes(list: &[String]) -> String {
    if list.is_empty() {
        return String::from("-");
    }

    let show = |prefix: &String| if prefix.is_empty() { String::from("(all keys)") } else { quoted(prefix) };
    list.iter().map(show).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_cannot_be_misread() {
        let list = ["app/", "", "-", "a, b", "(all keys)", "\x1b[2J\n"].map(String::from);
        assert_eq!(prefixes(&list), r#"app/, (all keys), "-", "a, b", "(all keys)", "\u{1b}[2J\n""#);
    }
}
