"""What only one host may have at a time. Most have the name of their unit."""

ADDRESS = "keva-address"
ADDRESS_6 = "keva-address-ipv6"
PREFERRED = "keva-preferred"
COPIED = "floating-address"
KEEPALIVED = "keepalived"
WORKER = "keva-worker"
CONTAINER = "keva-container"
# As a subject, it is the group's address.
GROUP = "keva-mqtt"
DISK = "disk"
BROKER = "mosquitto"
GROUP_PARTS = (GROUP, DISK, BROKER)
# The service for Compose, its containers, and the other parts of its group. Only their scenarios have them.
STACK = "stack"
STACK_DB = "stack-db"
STACK_WEB = "stack-web"
STACK_ADDRESS = "stack-address"
STACK_MOUNT = "stack-mount"

# The unit ADDRESS adds both.
FAMILIES = (ADDRESS, ADDRESS_6)
# As in setup.sh.
ADDRESSES = {
    ADDRESS: "192.0.2.100",
    ADDRESS_6: "2001:db8::100",
    PREFERRED: "192.0.2.101",
    COPIED: "192.0.2.102",
    GROUP: "192.0.2.103",
    STACK_ADDRESS: "192.0.2.104",
    KEEPALIVED: "192.0.2.200",
}
# The lock of each unit.
KEYS = {
    ADDRESS: "address/lock",
    PREFERRED: "address/preferred",
    COPIED: "address/copied",
    WORKER: "worker/lock",
    CONTAINER: "container/lock",
    GROUP: "mqtt/lock",
}
# What Keva keeps on one host.
EXCLUSIVE = (ADDRESS_6, *KEYS, DISK, BROKER)


def service_of(unit: str) -> str:
    """The name that `keva service install` was given for a unit."""
    return unit.removeprefix("keva-")
