//! Finds the place of a group's wrapper in systemd's order of units, at a boot and at a shutdown.
//!
//! `install` derives that place from the members' `After=`, so it must be repeated when those change. An
//! unlisted unit that starts between two members can stop before its users at a shutdown.

use std::collections::BTreeSet;

use crate::tools::failover::group::rules::GroupFacts;
use crate::tools::failover::systemd::BOOT_TARGET;
use crate::tools::failover::systemd::start_order::StartOrder;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit::kind_of;
use crate::tools::failure::Failure;

/// The units after which the wrapper's unit must start, apart from the members.
#[derive(Default, Debug)]
pub(in crate::tools) struct WrapperOrder {
    /// The services and mounts that must outlast the group at a shutdown, such as Docker.
    pub(in crate::tools) dependencies: BTreeSet<String>,
    /// Whether a member starts only after [`BOOT_TARGET`].
    pub(in crate::tools) is_late: bool,
}

impl WrapperOrder {
    pub(super) fn read(group: &GroupFacts, systemctl: Systemctl<'_>) -> Result<WrapperOrder, Failure> {
        let members: Vec<String> = group.members.iter().map(|member| member.unit.name().to_owned()).collect();
        let order = StartOrder::read(&members, systemctl)?;

        let mut dependencies = BTreeSet::new();
        for member in group.members.iter().filter(|member| member.unit.is_service()) {
            for name in member.unit.list("After") {
                if is_service_or_mount(&name) && !is_in_or_after_group(group, &order, &name) {
                    dependencies.insert(name);
                }
            }
        }
        let is_late = members.iter().any(|member| order.is_after(member, BOOT_TARGET));
        Ok(WrapperOrder { dependencies, is_late })
    }
}

/// Whether a unit belongs to the group, or starts after it. The stop of the group may have to stop such a unit, as when
/// that needs the group's disk. So it must not wait for the wrapper's exit.
///
/// A path through a target does not count. Each mount starts before `local-fs.target`, and so before nearly all services.
fn is_in_or_after_group(group: &GroupFacts, order: &StartOrder, unit: &str) -> bool {
    let wrapper = wrapper_unit(group);
    let mut chain = order.predecessors(unit, is_service_or_mount);
    chain.insert(unit);
    chain.iter().any(|name| group.lists(name) || *name == wrapper)
}

/// Describes each cycle in the boot of a host whose wrapper starts after [`BOOT_TARGET`]. That target waits for the
/// enabled units, so none of those may wait for the wrapper.
pub(super) fn describe_boot_cycles(
    group: &GroupFacts,
    systemctl: Systemctl<'_>,
) -> Result<Vec<String>, Failure> {
    let wrapper = wrapper_unit(group);
    let target = systemctl.show(BOOT_TARGET)?;
    let awaited = target.list("After");
    let mut enabled = [target.list("Wants"), target.list("Requires")].concat();
    enabled.retain(|name| awaited.contains(name));
    enabled.sort();

    let order = StartOrder::read(&enabled, systemctl)?;
    let mut warnings = Vec::new();
    for unit in enabled {
        if unit != wrapper && order.is_after(&unit, &wrapper) {
            warnings.push(format!(
                "{unit} starts after {wrapper} and before {BOOT_TARGET}, but the group starts after that target. So \
                 systemd drops one of them at boot; run systemctl edit {unit}, and add After={BOOT_TARGET} below [Unit]"
            ));
        }
    }
    Ok(warnings)
}

fn wrapper_unit(group: &GroupFacts) -> String {
    format!("keva-{}.service", group.service)
}

fn is_service_or_mount(name: &str) -> bool {
    matches!(kind_of(name), "service" | "mount")
}
