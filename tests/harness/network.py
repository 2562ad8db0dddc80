"""Builds a network of namespaces. The caller is process 1 of new namespaces for network and mounts."""

from pathlib import Path

from harness.commands import run


def ip(arguments: str) -> str:
    return run("ip", *arguments.split())


def make_network() -> None:
    run(Path(__file__).with_name("require_own_network.sh"))
    # For the names of the network namespaces.
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    ip("link set lo up")


def add_host(host: str) -> list[str]:
    """Returns the words that run a command there."""
    ip(f"netns add {host}")
    ip(f"netns set {host} auto")
    return ["nsenter", f"--net=/run/netns/{host}"]


def add_cable(host: str, host_end: str, own_end: str) -> None:
    ip(f"-netns {host} link add {host_end} type veth peer name {own_end} netns 1")
