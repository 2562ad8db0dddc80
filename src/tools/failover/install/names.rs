//! The names of a service's units and files.

use std::fmt;
use std::path::PathBuf;

use crate::tools::reporting::service_name;

/// The name of a service that can be installed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ServiceName(String);

impl ServiceName {
    pub(super) fn parse(text: &str) -> Result<ServiceName, &'static str> {
        if !text.starts_with(char::is_alphanumeric) {
            return Err("the name of an installed service begins with a letter or a digit");
        }
        if text.ends_with(".service") {
            return Err("write the name that keva services shows, and not that of a unit");
        }
        service_name(text).map(ServiceName)
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn unit(&self) -> String {
        format!("keva-{self}.service")
    }

    pub(super) fn timer(&self) -> String {
        format!("keva-{self}.timer")
    }

    /// The installed access file. It is not in `/etc/keva`, because the node's user could replace it there.
    pub(super) fn access_path(&self) -> PathBuf {
        format!("/etc/keva-{self}.access").into()
    }
}

impl fmt::Display for ServiceName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}
