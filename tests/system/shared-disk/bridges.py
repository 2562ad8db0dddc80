"""A floating address on a bridge, as on Proxmox. It needs real ports, which namespaces do not have."""

from collections.abc import Callable

from guests import Guest
from pair import Pair, await_condition

ADDRESS = "203.0.113.100"
UNIT = "bridged-address"
# The ports that the guest gets. They lead nowhere, so the group's own network is not affected.
PORTS = ("eth2", "eth3")
# The other ports stand for a container and a virtual machine. The first keeps the carrier of the bridge up.
ADD_BRIDGE = """modprobe tun; ip link add vmbr0 up type bridge
    ip link add container up master vmbr0 type veth peer inside; ip link set inside up
    ip tuntap add machine mode tap; ip link set machine up master vmbr0"""
ADD_BOND = """ip link add bond0 type bond mode active-backup miimon 100
    ip link set eth2 master bond0; ip link set eth3 master bond0; ip link set bond0 up"""
ADD_VLAN = "ip link add link {0} name {0}.7 up type vlan id 7"
REMOVE_ALL = """for link in eth2.7 bond0 vmbr0 container machine; do ip link delete $link || true; done
    ip link set eth2 down; ip link set eth3 down"""
# For each layout: how it is connected to the bridge, the interface of the address, and its ports.
LAYOUTS = {
    "a port": ("ip link set eth2 up master vmbr0", "vmbr0", PORTS[:1]),
    "a VLAN on a port": (
        f"ip link set eth2 up; {ADD_VLAN.format('eth2')}; ip link set eth2.7 master vmbr0",
        "vmbr0",
        PORTS[:1],
    ),
    "a bond": (f"{ADD_BOND}; ip link set bond0 master vmbr0", "vmbr0", PORTS),
    "a VLAN on a bond": (
        f"{ADD_BOND}; {ADD_VLAN.format('bond0')}; ip link set bond0.7 master vmbr0",
        "vmbr0",
        PORTS,
    ),
    "a VLAN on the bridge": (
        f"ip link set eth2 up master vmbr0; {ADD_VLAN.format('vmbr0')}",
        "vmbr0.7",
        PORTS[:1],
    ),
}


def add_ports(host: Guest) -> None:
    for port in PORTS:
        host.tell_emulator("netdev_add", type="tap", id=port, script="no", downscript="no")
        host.tell_emulator("device_add", driver="virtio-net-pci", id=f"{port}-card", netdev=port, romfile="")
        await_success(host, f"ip link show {port}")


def await_success(host: Guest, script: str) -> None:
    await_condition(f"{script} succeeds on {host.name}", lambda: host.attempt(script)[0] == 0)


def check_layout(host: Guest, layout: str) -> None:
    """The address stays until the last cable is out, and returns with any one cable."""
    connect, interface, ports = LAYOUTS[layout]
    has_address = f"ip address show {interface} | grep {ADDRESS}"
    host.run(f"{ADD_BRIDGE}; {connect}; ip address add 203.0.113.11/24 dev {interface}")
    lock = f"keva lock bridge/lock --access-file $PWD/bridge.access --ttl 1h --address {ADDRESS}"
    host.run(f"systemd-run --unit {UNIT} {lock}")
    await_success(host, has_address)

    for port in ports:
        host.tell_emulator("set_link", name=port, up=False)
    await_success(host, f"! {has_address}")
    host.run(f"ip link show {interface} | grep LOWER_UP")

    host.tell_emulator("set_link", name=ports[-1], up=True)
    await_success(host, has_address)
    host.tell_emulator("set_link", name=ports[0], up=True)
    host.run(f"systemctl stop {UNIT}; {REMOVE_ALL}")


def pull_cables_of_bridges(pair: Pair) -> None:
    pair.add_token("bridge")
    add_ports(pair.second)
    for layout in LAYOUTS:
        check_layout(pair.second, layout)


BRIDGES: dict[str, Callable[[Pair], None]] = {"bridge": pull_cables_of_bridges}
