"""What only one host may have at a time. Each has the name of its unit, except for the IPv6 address."""

ADDRESS = "floating-address"
ADDRESS_6 = "floating-address-ipv6"
PREFERRED = "preferred-address"
SCRIPT = "floating-address-script"
KEEPALIVED = "keepalived"
WORKER = "worker"
CONTAINER = "container"
PACKAGED = "packaged"

# The unit ADDRESS adds both.
FAMILIES = (ADDRESS, ADDRESS_6)
# As in setup.sh.
ADDRESSES = {
    ADDRESS: "192.0.2.100",
    ADDRESS_6: "2001:db8::100",
    PREFERRED: "192.0.2.101",
    SCRIPT: "192.0.2.102",
    KEEPALIVED: "192.0.2.200",
}
# The lock of each unit.
KEYS = {
    ADDRESS: "address/lock",
    PREFERRED: "address/preferred",
    SCRIPT: "address/script",
    WORKER: "worker/lock",
    CONTAINER: "container/lock",
    PACKAGED: "packaged/lock",
}
# What Keva keeps on one host.
EXCLUSIVE = (ADDRESS_6, *KEYS)
