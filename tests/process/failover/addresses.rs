//! `keva lock --address` on real interfaces. Most locks here last for hours, so an address that moves was released.

mod lan;
mod moves;

use rustix::process::Signal;

use self::lan::{Lan, Logged, Machine};
use support::cluster::{report, wait_until};

const V4: &str = "192.0.2.100";
const V6: &str = "2001:db8::100";
const BOTH: &str = "lock seat --ttl 10h --address 192.0.2.100 --address 2001:db8::100";
const SHORT: &str = "lock seat --address 192.0.2.100 --address 2001:db8::100";

fn await_both(host: &Machine) {
    host.await_address(V4);
    host.await_address(V6);
}

fn has_none(host: &Machine) -> bool {
    !host.has(V4) && !host.has(V6)
}

/// host1 holds, and host2 waits.
fn start_pair(lan: &Lan, arguments: &str) -> [(Machine, Logged); 2] {
    let first = lan.add_host(1);
    let second = lan.add_host(2);
    let holder = first.keva("first", arguments);
    await_both(&first);
    let standby = second.keva("second", arguments);
    lan.await_waiter("host2");
    [(first, holder), (second, standby)]
}

#[test]
fn both_families_move_together_and_hosts_keep_their_own() {
    let Some(lan) = Lan::start() else { return };
    let first = lan.add_host(1);
    let second = lan.add_host(2);
    let settings = [first.settings(), second.settings()];
    let mut holder = first.keva("first", BOTH);
    await_both(&first);
    let mut standby = second.keva("second", BOTH);
    lan.await_waiter("host2");
    assert!(has_none(&second));
    let sources = first.run("ip route get 192.0.2.1; ip route get 2001:db8::1");
    assert!(sources.contains("src 192.0.2.11 ") && sources.contains("src 2001:db8::11 "), "{sources}");

    holder.process.send(Signal::TERM);
    await_both(&second);
    assert!(has_none(&first));
    assert_eq!(holder.exit_code(), None);
    assert!(
        holder.text().contains("keva was asked to stop\nkeva: removed 192.0.2.100\n"),
        "{}",
        holder.text()
    );

    standby.process.send(Signal::TERM);
    assert_eq!(standby.exit_code(), None);
    assert_eq!([first.settings(), second.settings()], settings);
    assert_eq!(lan.holder(), "");
}

#[test]
fn announcements_correct_the_neighbours_again_and_again() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    let _holder = host.keva("first", BOTH);
    for (forwarding, flag) in [(0, ""), (1, " router")] {
        host.run(&format!("echo {forwarding} > /proc/sys/net/ipv6/conf/eth0/forwarding"));
        for (address, flag) in [(V4, ""), (V6, flag)] {
            lan.switch
                .run(&format!("ip neighbour replace {address} lladdr 02:00:00:00:00:99 dev users nud stale"));
            let right = format!("lladdr 02:00:00:00:00:01{flag} STALE");
            wait_until(&right, || lan.switch.run(&format!("ip neighbour show {address}")).contains(&right));
        }
    }
}

#[test]
fn a_host_without_a_carrier_neither_holds_nor_waits() {
    let Some(lan) = Lan::start() else { return };
    let [(first, holder), (second, standby)] = start_pair(&lan, BOTH);
    lan.switch.run("ip link set users1 down");
    await_both(&second);
    assert!(has_none(&first));
    assert!(holder.text().contains("giving up the lock \"seat\": eth0 has no carrier"), "{}", holder.text());

    lan.switch.run("ip link set users1 up");
    lan.await_waiter("host1");
    first.run("ip link set eth0 down");
    holder.await_line("left the queue");
    assert_eq!(lan.line(), "");
    assert!(!standby.text().contains("giving up"), "nothing fails back");
}

#[test]
fn an_address_that_another_program_removes_comes_back() {
    let Some(lan) = Lan::start() else { return };
    let [(first, holder), _standby] = start_pair(&lan, BOTH);
    let value = lan.holder();
    for _ in 0..3 {
        first.run(&format!("ip address delete {V4}/32 dev eth0; ip address delete {V6}/128 dev eth0"));
        await_both(&first);
    }
    holder.await_line("192.0.2.100 was gone from eth0; added it again");
    assert_eq!(lan.holder(), value);
}

#[test]
fn an_address_of_the_host_is_never_touched() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    host.run(
        "ip address add 192.0.2.50/32 dev lo; ip address add 2001:db8::50/128 dev eth0 nodad preferred_lft 0",
    );
    let settings = host.settings();
    for address in ["192.0.2.11", "2001:db8::11", "192.0.2.50", "2001:db8::50"] {
        let arguments = format!("lock seat --address {address}");
        host.keva("refused", &arguments).check_failure("keva has not added it");
    }
    host.keva("refused", "lock seat --address 192.0.2.255").check_failure("the broadcast address");
    assert_eq!(host.settings(), settings);

    // The holder's address becomes the host's own.
    let mut holder = host.keva("first", BOTH);
    await_both(&host);
    host.run(&format!("ip address add {V4}/24 dev eth0"));
    holder.check_failure("this host has the address 192.0.2.100 already");
    let left = host.run(&format!("ip -o address show to {V4}"));
    assert!(
        left.lines().count() == 1 && left.contains("/24") && left.contains("valid_lft forever"),
        "{left}"
    );
    assert!(!host.has(V6));
    assert_eq!(lan.holder(), "");
}

#[test]
fn the_address_of_a_node_gets_a_warning_but_that_of_an_endpoint_does_not() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    // With the lock, the host would cut itself off from the only node.
    lan.switch.run("$KEVA put seat taken");
    let arguments = format!("{BOTH} --address 198.51.100.1 --endpoint $KEVA_ENDPOINT,{V4}:8380");
    let standby = host.keva("first", &arguments);
    standby.await_line("198.51.100.1 is the address of the node ");
    assert_eq!(standby.text().matches("is the address of").count(), 1, "{}", standby.text());
    lan.await_waiter("host1");
}

#[test]
fn the_next_process_removes_what_a_killed_one_has_left() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    let mut killed = host.keva("killed", BOTH);
    await_both(&host);
    killed.process.send(Signal::KILL);
    killed.exit_code();
    assert!(host.has(V4) && host.has(V6));

    let next = host.keva("next", &format!("{BOTH} --endpoint 127.0.0.1:1"));
    next.await_line("removed 2001:db8::100, which an earlier keva had left");
    assert!(has_none(&host));
}

#[test]
fn the_kernel_removes_the_addresses_of_a_suspended_process() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    let holder = host.keva("first", SHORT);
    await_both(&host);
    holder.process.send(Signal::STOP);
    wait_until("the addresses expire", || has_none(&host));
    wait_until("the lock expires", || lan.holder().is_empty());

    holder.process.send(Signal::CONT);
    holder.await_line("lost the lock");
    await_both(&host);
}

#[test]
fn a_host_that_is_cut_off_has_no_address_until_it_returns() {
    let Some(mut lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    lan.cluster.node(0).pause();
    let holder = host.keva("first", &format!("{SHORT} --timeout 1s"));
    holder.await_line("no node answers");
    lan.cluster.node(0).resume();
    await_both(&host);

    lan.switch.run("ip link set nodes1 nomaster");
    holder.await_line("lost the lock");
    assert!(!holder.text().contains("disks"), "{}", holder.text());
    wait_until("the addresses go", || has_none(&host));
    lan.switch.run("ip link set nodes1 master nodes");
    await_both(&host);
}

#[test]
fn a_stolen_lock_takes_the_addresses_along() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    let mut holder = host.keva("first", BOTH);
    await_both(&host);
    lan.switch.run("$KEVA put seat thief");
    lan.await_waiter("host1");
    assert!(has_none(&host));
    assert!(holder.text().contains("another client deleted or overwrote the key"), "{}", holder.text());
    holder.process.send(Signal::TERM);
    holder.exit_code();

    // The next holder does not wait for a command that takes its time.
    lan.switch.run("$KEVA rm seat");
    let script = "trap \"\" TERM; echo $$ > pid; while test -e pid; do sleep 0.05; done";
    let mut slow = host.keva("slow", &format!("{BOTH} -- sh -c '{script}'"));
    wait_until("the command runs", || !lan.switch.run("cat pid || true").is_empty());
    lan.switch.run("$KEVA put seat thief");
    wait_until("the addresses go", || has_none(&host));
    lan.switch.run("kill -0 $(cat pid); rm pid");
    slow.check_failure("lost the lock");
}

#[test]
fn a_sick_host_neither_holds_nor_waits() {
    let Some(lan) = Lan::start() else { return };
    let arguments = format!("{BOTH} --check 'test ! -e sick-$(hostname)' --check-interval 100ms");
    let [(first, holder), (second, standby)] = start_pair(&lan, &arguments);
    lan.switch.run("touch sick-host2");
    standby.await_line("left the queue");
    assert!(standby.text().contains("must work without the address"), "{}", standby.text());

    lan.switch.run("touch sick-host1");
    wait_until("the release", || lan.holder().is_empty());
    assert!(has_none(&first) && holder.text().contains("the check has failed"), "{}", holder.text());
    assert!(!standby.text().contains("got the lock"), "{}", standby.text());

    lan.switch.run("rm sick-host2");
    await_both(&second);
}

#[test]
fn a_command_runs_only_while_its_host_has_the_addresses() {
    let Some(lan) = Lan::start() else { return };
    let script =
        "note() { ip -o address | grep -c \"[.:]100/\" >> $(hostname); }; trap \"note; exit\" TERM; note
                  while :; do sleep 0.05; done";
    let [(first, mut holder), (second, _standby)] = start_pair(&lan, &format!("{BOTH} -- sh -c '{script}'"));
    let notes = |name: &str| lan.switch.run(&format!("cat {name} || true"));
    wait_until("the first command runs", || notes("host1") == "2\n");

    lan.switch.run("ip link set users1 down");
    holder.check_failure("eth0 has no carrier; stopped the command, and gave up the lock");
    assert_eq!(notes("host1"), "2\n2\n");
    wait_until("the second command runs", || notes("host2") == "2\n");
    assert!(has_none(&first) && second.has(V4));
}

#[test]
fn a_command_that_cannot_start_leaves_nothing_behind() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    assert_eq!(host.keva("first", &format!("{BOTH} -- ./missing")).exit_code(), Some(127));
    assert!(has_none(&host));
    assert_eq!(lan.holder(), "");
}

#[test]
fn the_addresses_return_to_the_preferred_host_in_one_move() {
    let Some(lan) = Lan::start() else { return };
    let arguments = format!("{BOTH} --prefer host3 --prefer-after 100ms");
    let [(_first, holder), (_second, standby)] = start_pair(&lan, &arguments);
    let third = lan.add_host(3);
    let preferred = third.keva("third", &arguments);
    await_both(&third);

    assert!(lan.holder().starts_with("host3+preferred:"));
    assert!(preferred.text().contains("this host, host3, is the preferred one"), "{}", preferred.text());
    assert!(holder.text().contains("the preferred host waits for it"), "{}", holder.text());
    assert!(
        standby.text().contains("got the lock") && !standby.text().contains("added"),
        "{}",
        standby.text()
    );
}

#[test]
fn a_preferred_host_that_has_just_started_waits_its_turn() {
    let Some(lan) = Lan::start() else { return };
    let arguments = format!("{BOTH} --prefer host3 --prefer-after 10h");
    let [(_first, holder), (second, _standby)] = start_pair(&lan, &arguments);
    let third = lan.add_host(3);
    let preferred = third.keva("third", &arguments);
    preferred.await_line("waiting for it at place 2");

    holder.process.send(Signal::TERM);
    await_both(&second);
    assert!(lan.line().contains("host3") && !lan.line().contains("preferred"), "{}", lan.line());
}

#[test]
fn a_holder_without_the_options_keeps_its_turn() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    let plain = lan.switch.keva("plain", "lock seat --ttl 10h -- sleep 600");
    wait_until("the grant", || !lan.holder().is_empty());
    let _preferred = host.keva("first", &format!("{BOTH} --prefer host1 --prefer-after 100ms"));
    lan.await_waiter("preferred");
    assert!(has_none(&host));

    plain.process.send(Signal::TERM);
    await_both(&host);
}

#[test]
fn the_interface_is_found_or_named() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    let holder = host.keva("waits", "lock other --ttl 10h --address 203.0.113.100");
    holder.await_line("no Ethernet interface has a subnet with 203.0.113.100");
    host.run("ip address add 203.0.113.11/24 dev eth1");
    holder.await_line("added 203.0.113.100 to eth1");

    host.run("ip address add 192.0.2.21/24 dev eth1");
    host.keva("twice", BOTH).check_failure("choose one with --interface");
    let mut mistyped = host.keva("typo", &format!("{BOTH} --interface eht0 --wait 0s"));
    assert_eq!(mistyped.exit_code(), Some(124));
    assert!(mistyped.text().contains("there is no interface \"eht0\""), "{}", mistyped.text());
    let named = host.keva("named", &format!("{BOTH} --interface eth1"));
    named.await_line("added 2001:db8::100 to eth1");
}

#[test]
fn among_several_interfaces_only_those_with_a_carrier_count() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    for number in [2, 3] {
        host.run(&format!(
            "ip link add eth{number} up type veth peer name cable{number}
             ip address add 203.0.113.{number}/24 dev eth{number}"
        ));
    }
    let holder = host.keva("first", "lock seat --ttl 10h --address 203.0.113.100");
    holder.await_line("eth2 has no carrier");
    host.run("ip link set cable3 up");
    holder.await_line("added 203.0.113.100 to eth3");

    // The repair shows which interface the holder chooses while both have a carrier.
    host.run("ip link set cable2 up");
    wait_until("eth2 has a carrier", || host.run("ip link show eth2").contains("state UP"));
    host.run("ip address delete 203.0.113.100/32 dev eth3");
    holder.await_line("203.0.113.100 was gone from eth3; added it again");
}

#[test]
fn an_interface_with_routes_but_no_address_keeps_its_routes() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    host.run("ip -4 address flush dev eth0; ip route add 203.0.113.0/24 dev eth0");
    let settings = host.settings();
    let mut waiting = host.keva("first", &format!("{BOTH} --interface eth0 --wait 0s -- true"));
    assert_eq!(waiting.exit_code(), Some(124));
    assert!(waiting.text().contains("eth0 needs an IPv4 address of its own"), "{}", waiting.text());
    assert_eq!(host.settings(), settings);
}

#[test]
fn the_first_check_comes_before_the_wait() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    let _holder = host.keva("first", &format!("{BOTH} --check 'sleep 0.2' --wait 0s"));
    await_both(&host);
}

#[test]
fn a_host_that_cannot_add_an_address_keeps_none() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    host.run("echo 1 > /proc/sys/net/ipv6/conf/eth0/disable_ipv6");
    host.keva("first", &format!("{BOTH} --interface eth0")).check_failure("cannot add 2001:db8::100 to eth0");
    assert!(has_none(&host));
    assert_eq!(lan.holder(), "");
}

#[test]
fn two_capabilities_are_needed_and_not_passed_on() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    let run_with = |capabilities: &str| {
        host.run(&format!(
            "setpriv --securebits +noroot --inh-caps {capabilities} --ambient-caps {capabilities} \
             $KEVA {BOTH} -- grep CapEff /proc/self/status 2>&1 || true"
        ))
    };
    for one in ["+net_admin", "+net_raw"] {
        let output = run_with(one);
        assert!(output.starts_with("keva: --address needs the capabilities"), "{output}");
    }

    let output = run_with("+net_admin,+net_raw,+net_bind_service");
    assert!(
        output.contains("added 2001:db8::100") && output.contains("CapEff:\t0000000000000400\n"),
        "{output}"
    );
}

/// Moves the addresses of `eth0` to the bridge `br0`, whose ports are `eth0` and the cable of a guest.
const ADD_BRIDGE: &str = "ip link add br0 up type bridge; ip link set eth0 master br0
    ip link add guest up master br0 type veth peer inside; ip link set inside up
    ip address flush dev eth0; ip address add 192.0.2.11/24 dev br0";

#[test]
fn a_bridge_with_only_virtual_ports_has_its_own_carrier() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    host.run(ADD_BRIDGE);
    host.run("ip link set eth0 down");
    let _holder = host.keva("first", "lock seat --ttl 10h --address 192.0.2.100");
    host.await_address(V4);
}

#[test]
fn a_bridge_has_the_carrier_of_its_physical_port() {
    let Some(lan) = Lan::start() else { return };
    let host = lan.add_host(1);
    host.run(ADD_BRIDGE);
    // A tunnel counts as a physical port. tests/system/shared-disk has real ones.
    if !host.run("ip link add port up master br0 type vxlan id 1 dstport 4789 2>&1 || true").is_empty() {
        report("\n!!!! SKIPPED a bridge with a physical port: it needs VXLAN !!!!\n");
        return;
    }
    let holder = host.keva("first", "lock seat --ttl 10h --address 192.0.2.100");
    host.await_address(V4);

    host.run("ip link set port down");
    holder.await_line("br0 has no carrier");
    wait_until("the address is gone", || !host.has(V4));
    host.run("ip link show br0 | grep LOWER_UP; ip link set port up");
    host.await_address(V4);
}
