//! Where Keva's own commands and Terraform say that something runs. A token may write such keys beyond its quota.

use crate::common::util::holder_name::is_bookkeeping;

/// The prefix of the keys of all services.
pub const SERVICES_FOLDER: &str = "_services/";
/// The prefix of the keys of all rollouts.
pub(crate) const ROLLOUTS_FOLDER: &str = "rollout/";
/// The prefix of Terraform's states and locks.
pub(crate) const TERRAFORM_FOLDER: &str = "terraform/";
/// The last parts of the names of the keys that lock a state of Terraform.
pub(crate) const TERRAFORM_LOCK_NAMES: &[&str] = &["lock", "lock-id"];

/// Whether a key belongs to a service, a rollout or the run of a job, or is a lock of Terraform.
pub(crate) fn is_status_key(key: &str, value: &[u8]) -> bool {
    let (_, name) = key.rsplit_once('/').unwrap_or_default();
    let is_terraform_lock = key.starts_with(TERRAFORM_FOLDER) && TERRAFORM_LOCK_NAMES.contains(&name);
    let is_report = key.starts_with(SERVICES_FOLDER) || key.starts_with(ROLLOUTS_FOLDER);
    is_report || is_terraform_lock || is_bookkeeping(key, value)
}
