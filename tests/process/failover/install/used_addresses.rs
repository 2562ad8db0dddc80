//! `install` asks the network whether another machine has a floating address.

use support::caller::Running;
use support::cluster::wait_until;

use super::host::BootedHost;

/// Connects `eth0` to another machine, which has the addresses that end in 100. `/other` has its network namespace.
const ADD_NEIGHBOUR: &str = "touch /other; unshare --net=/other true
    ip link add eth0 up type veth peer cable address 02:00:00:00:00:0a netns /other
    ip address add 192.0.2.11/24 dev eth0; ip address add 2001:db8::11/64 dev eth0 nodad
    nsenter --net=/other sh -ec 'ip link set cable up
        ip address add 192.0.2.100/24 dev cable; ip address add 2001:db8::100/64 dev cable nodad'";

fn start_with_neighbour() -> Option<BootedHost> {
    let host = BootedHost::start()?;
    host.run(ADD_NEIGHBOUR);
    let is_up = "ip link show eth0 | grep 'state UP'; nsenter --net=/other ip -6 address | grep fe80";
    wait_until("the link is up", || host.outcome(is_up).0 == 0);
    Some(host)
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn the_address_of_another_machine_is_refused_unless_it_is_forced() {
    let Some(host) = start_with_neighbour() else { return };
    let before = host.files();
    for address in ["192.0.2.100", "2001:db8::100"] {
        let (code, _, errors) =
            host.outcome(&format!("keva service install web --ttl 1h --address {address}"));
        let finding = format!("the machine 02:00:00:00:00:0a on eth0 already answers for {address};");
        assert!(code == 2 && errors.contains(&finding), "{errors}");
    }
    assert_eq!(host.files(), before);
    host.run("keva service install web --ttl 1h --address 192.0.2.100 --force");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn unused_addresses_beside_another_machine_are_accepted() {
    let Some(host) = start_with_neighbour() else { return };
    // The second one has the multicast group of the neighbour's address.
    host.run("keva service install web --ttl 1h --address 192.0.2.101 --address 2001:db8::1:0:100");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn the_holder_of_the_lock_may_answer() {
    let Some(host) = start_with_neighbour() else { return };
    host.run("keva put web/lock other --ttl 1h; keva service install web --ttl 1h --address 192.0.2.100");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_host_that_takes_the_lock_during_the_probe_may_answer() {
    let Some(host) = start_with_neighbour() else { return };
    // Only the probe binds a socket. strace stops `install` there, after its first read of the lock.
    let script = "strace -o /trace -e trace=bind -e inject=bind:signal=STOP:when=1 \
                  sh -c 'echo $$ >/install.pid; exec keva service install web --ttl 1h --address 192.0.2.100'";
    let mut installation = Running(host.shell(script).spawn().expect("it starts"));
    wait_until("the probe begins", || host.outcome("grep 'stopped by SIGSTOP' /trace").0 == 0);

    host.run("grep AF_PACKET /trace; keva put web/lock other --ttl 1h; kill -s CONT $(cat /install.pid)");
    assert!(installation.0.wait().expect("it ends").success());
}
