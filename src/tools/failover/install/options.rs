//! The options of `keva service install` that it does not simply pass to the wrapper.

use std::path::PathBuf;

use clap::Args;

use crate::common::util::holder_name::is_plain;
use crate::tools::failure::Failure;

/// The options that belong to `keva service install` itself.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct InstallOptions {
    /// Run the service as this user, who must exist [default: root]
    #[arg(long, value_name = "USER", value_parser = user_name)]
    pub(super) user: Option<String>,

    /// At boot, start the service before this unit; may be repeated
    #[arg(long, value_name = "UNIT", value_parser = unit_name)]
    pub(super) before: Vec<String>,

    /// With once: when to start the job, such as 04:30, hourly or 'Mon..Fri 04:30'
    #[arg(long, value_name = "TIME", value_parser = calendar_time)]
    pub(super) at: Option<String>,

    /// Print the units, and change nothing; this needs neither root nor a cluster
    #[arg(long)]
    pub(super) print: bool,

    /// The service's access file, which is copied [default: ./NAME.access, else the installed one]
    #[arg(long, value_name = "FILE")]
    pub(super) access_file: Option<PathBuf>,

    /// Nodes to try, in this order [default: those in the access file, else 127.0.0.1:8380]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = endpoint)]
    pub(super) endpoint: Vec<String>,
}

impl InstallOptions {
    /// Merges the options of `install` that precede the wrapper's command line with the `later` ones, which were found
    /// inside it.
    pub(super) fn join(self, later: InstallOptions) -> Result<InstallOptions, Failure> {
        Ok(InstallOptions {
            user: only_one("--user", self.user, later.user)?,
            before: [self.before, later.before].concat(),
            at: only_one("--at", self.at, later.at)?,
            print: self.print || later.print,
            access_file: only_one("--access-file", self.access_file, later.access_file)?,
            endpoint: [self.endpoint, later.endpoint].concat(),
        })
    }

    /// The user who runs the service.
    pub(super) fn user(&self) -> &str {
        self.user.as_deref().unwrap_or("root")
    }

    pub(super) fn runs_as_root(&self) -> bool {
        self.user() == "root"
    }
}

fn only_one<T>(option: &str, first: Option<T>, second: Option<T>) -> Result<Option<T>, Failure> {
    if first.is_some() && second.is_some() {
        return Err(Failure::usage(format!("{option} is given twice; give it only once")));
    }
    Ok(first.or(second))
}

/// Accepts a value that needs no quoting in a unit. It may have the characters of a name, and the `others`.
fn plain_value(text: &str, others: &str, advice: &'static str) -> Result<String, &'static str> {
    let is_valid = text.chars().all(|character| is_plain(character) || others.contains(character));
    if text.is_empty() || text.starts_with('-') || !is_valid {
        return Err(advice);
    }
    Ok(text.to_owned())
}

fn user_name(text: &str) -> Result<String, &'static str> {
    plain_value(text, "@", "write the name of one user, without a group")
}

fn calendar_time(text: &str) -> Result<String, &'static str> {
    plain_value(text, " :*,/~+", "write a time such as 04:30; see man systemd.time")
}

fn endpoint(text: &str) -> Result<String, &'static str> {
    plain_value(text.trim(), ":/[]%", "write nodes such as host1:8380,host2:8380")
}

fn unit_name(text: &str) -> Result<String, &'static str> {
    let name = plain_value(text, ":@", "write the name of one unit, such as nginx")?;
    let has_type = [".service", ".target", ".mount"].iter().any(|suffix| name.ends_with(suffix));
    if has_type { Ok(name) } else { Ok(name + ".service") }
}
