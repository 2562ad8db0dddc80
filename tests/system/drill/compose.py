"""Scenarios for the help's unit for Docker Compose."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from faults import Fault
from harness.commands import Failure, wait_for
from hosts import Host
from services import SLOW_POLL_SECONDS, Services
from subjects import STACK, STACK_ADDRESS, STACK_DB, STACK_MOUNT, STACK_WEB
from verdict import judge_holders

MOVES = 10
# In the order in which they must stop.
CONTAINERS = (STACK_WEB, STACK_DB)


def has_mount(host: Host) -> bool:
    """Only the group's tmpfs counts. Docker's volume binds /data too, and a crash of dockerd leaves that."""
    return "tmpfs /data tmpfs " in Path(f"/proc/{host.init}/mounts").read_text()


def await_calm(services: Services) -> Host:
    """Returns the active host when its containers run, and both standbys are ready."""
    services.keva("services", STACK, "--strict", "--wait", "100s")
    for container in CONTAINERS:
        services.await_holder(container)
    return services.active(STACK_DB)


@contextmanager
def installed(fault: Fault, step: str, *other_parts: str) -> Iterator[None]:
    """Installs the service. Afterwards, checks that each of its parts was on one host at a time."""
    services = fault.services
    for host in services.hosts:
        host.set_up(step)
    yield

    active = await_calm(services)
    print()
    for part in (*CONTAINERS, *other_parts):
        fault.problems.extend(judge_holders(list(services.observer.events), part))
        if services.holders(part) != [active.name]:
            fault.problems.append(f"{active.name} is active, but {part} is on {services.holders(part)}")
    for host in (*services.others(active), active):
        host.run(f"keva service uninstall {STACK}")


@contextmanager
def leaving(fault: Fault, cause: str) -> Iterator[Host]:
    """Yields the active host, and then waits for the takeover."""
    host = await_calm(fault.services)
    since = time.time()
    yield host
    fault.times[f"after {cause}"] = fault.services.await_takeover(STACK_DB, host, since)


@contextmanager
def stopping(fault: Fault, host: Host, *containers: str) -> Iterator[None]:
    """Checks that these containers get the time that they need to stop, and that they stop in this order."""
    stops = fault.services.directory / "shared/stack-stops"
    stops.write_text("")
    yield
    expected = [f"{host.name} {container}" for container in containers]
    finished = [line for line in stops.read_text().splitlines() if line in expected]
    if finished != expected:
        raise Failure(f"the containers that finished their stops are {finished}, instead of {expected}")


def move(fault: Fault) -> None:
    services = fault.services
    host = await_calm(services)
    with stopping(fault, host, *CONTAINERS), leaving(fault, "a move"):
        services.keva("service", "move", STACK, fault.dice.choice(services.others(host)).name)


def crash_docker(fault: Fault) -> None:
    """The service may stay on its host, but needs a new container."""
    services = fault.services
    host = await_calm(services)
    since = time.time()
    host.run("systemctl kill --kill-who=main --signal=KILL docker")
    fault.times["after a crash of dockerd"] = services.await_event("takes", STACK_DB, since).at - since


def pass_through_faults(fault: Fault) -> None:
    move(fault)
    with leaving(fault, "a kill") as host:
        host.run(f"systemctl kill --kill-who=main --signal=KILL keva-{STACK}")
    with leaving(fault, "a partition") as host:
        host.isolate()
    host.connect()
    wait_for("the cluster is healthy", fault.services.is_healthy, SLOW_POLL_SECONDS)
    with leaving(fault, "a power cut") as host:
        host.power_off()
    host.power_on()
    host.await_boot()
    crash_docker(fault)


def await_state(services: Services, host: Host, *states: str) -> None:
    def has_state() -> bool:
        (service,) = json.loads(services.keva("services", STACK, "--json"))["services"]
        return any(each["name"] == host.name and each["state"] in states for each in service["hosts"])

    wait_for(f"{host.name} is {' or '.join(states)} for {STACK}", has_state, SLOW_POLL_SECONDS)


def spoil_file(fault: Fault) -> None:
    """The help's --ready notices a restart policy, `attach: false`, a missing image, and a missing file."""
    services = fault.services
    standby = services.others(await_calm(services))[0]
    for setting in ("restart unless-stopped", "attach false", "image missing"):
        standby.set_up(f"compose_file {setting}")
        await_state(services, standby, "sick")
        standby.set_up("compose_file")
        await_state(services, standby, "ready")
    standby.run("rm /opt/stack/compose.yml")
    await_state(services, standby, "sick")
    standby.set_up("compose_file")


def run_alone(fault: Fault) -> None:
    with installed(fault, "compose"):
        spoil_file(fault)
        pass_through_faults(fault)


def run_in_group(fault: Fault) -> None:
    for host in fault.services.hosts:
        fault.services.observer.sensors[host.name, STACK_MOUNT] = partial(has_mount, host)
    with installed(fault, "compose_group", STACK_ADDRESS, STACK_MOUNT):
        pass_through_faults(fault)


def crash_container(fault: Fault) -> None:
    with installed(fault, "compose"):
        host = await_calm(fault.services)
        with stopping(fault, host, STACK_DB), leaving(fault, "a crash of a container"):
            host.run("docker kill $(docker ps -qf label=com.docker.compose.service=web)")
        # After a crash soon after the start, the host stays sick until its unit is restarted.
        await_state(fault.services, host, "sick", "ready")
        host.run(f"systemctl restart keva-{STACK}")


def move_often(fault: Fault) -> None:
    with installed(fault, "compose"):
        for _ in range(MOVES):
            move(fault)


def move_early(fault: Fault) -> None:
    """Restarts Keva's unit as soon as the containers run. `keva service move` would come seconds later."""
    services = fault.services
    with installed(fault, "compose"):
        await_calm(services)
        # Only the first move does not follow a start.
        for _ in range(1 + MOVES):
            host = services.active(STACK_DB)
            since = time.time()
            with stopping(fault, host, *CONTAINERS):
                host.run(f"systemctl restart --no-block keva-{STACK}")
                for container in CONTAINERS:
                    services.await_takeover(container, host, since)
