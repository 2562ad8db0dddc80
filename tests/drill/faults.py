"""The faults. Each one repairs the hardware that it has broken, and starts only units that it has stopped."""

import random
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from hosts import Failure, Host, ip, wait_for
from observer import ADDRESSES
from services import ADDRESS, BLOG_PORT, KEEPALIVED, NGINX_PORT, WORKER, Services
from verdict import Holders

# The lengths of faults: around an election, around the address's time to live, and beyond the worker's.
LENGTHS = [(0.1, 1.5), (1.5, 4.5), (4.5, 12.0)]
# Before a timed fault: standbys join the line, and the fault falls anywhere between two heartbeats.
SETTLE_SECONDS = (2.0, 3.0)
# Linux cuts the name of a process.
PROCESS_NAME_BYTES_MAX = 15


@dataclass
class Fault:
    services: Services
    dice: random.Random
    # The seconds that were measured, by subject.
    times: dict[str, float] = field(default_factory=dict)

    def victim(self) -> Host:
        services = self.services
        any_host = self.dice.choice(services.hosts)
        return self.dice.choice(
            [services.active(ADDRESS), services.active(WORKER), services.leader(), any_host]
        )

    def pause(self) -> None:
        time.sleep(self.dice.uniform(*self.dice.choice(LENGTHS)))

    def outage(self, begin: Callable[[Host], None], end: Callable[[Host], None], count: int = 1) -> None:
        victim = self.victim()
        others = [host for host in self.services.hosts if host is not victim]
        victims = [victim, *self.dice.sample(others, count - 1)]
        units = [unit for unit in (ADDRESS, WORKER) if self.services.active(unit) is victim]
        since = time.time()
        for host in victims:
            self.services.observer.record(host.name, "fault", begin.__name__)
            begin(host)

        self.pause()
        # The other two hosts must manage without this one.
        if count == 1 and self.dice.choice([True, False]):
            self.services.publish()
            for unit in units:
                self.services.await_takeover(unit, victim, since)

        for host in victims:
            end(host)
        for host in victims:
            host.await_boot()

    def strike(self, unit: str, script: str) -> None:
        host = self.services.active(unit)
        since = time.time()
        host.run(script)
        wait_for(f"{unit} starts again", lambda: self.services.observer.find("takes", unit, since))

    def kill_keva(self, unit: str) -> None:
        self.strike(unit, f"systemctl kill --kill-who=main --signal=KILL {unit}")

    def signal(self, unit: str, signal: str) -> None:
        """Only for the program under the lock, which has the name of its unit."""
        find = f"pgrep --cgroup /system.slice/{unit}.service --exact {unit[:PROCESS_NAME_BYTES_MAX]}"
        self.strike(unit, f"kill -{signal} $({find})")

    def stop(self) -> None:
        host = self.victim()
        unit = self.dice.choice(["keva", "networking", WORKER, "nginx-files", "blog"])
        self.services.observer.record(host.name, "fault", f"stop {unit}")
        host.run(f"systemctl stop {unit}")
        self.services.publish()
        self.pause()
        host.run(f"systemctl start {unit}")

    def is_keepalived_master(self, host: Host) -> bool:
        holders = Holders(KEEPALIVED)
        for event in self.services.observer.events:
            holders.apply(event)
        return holders.hosts == [host.name]

    def gather(self) -> Host:
        """Brings Keva's address and leader to keepalived's preferred host, so that one fault hits all."""
        services = self.services
        host = services.hosts[0]
        settle_seconds = self.dice.uniform(*SETTLE_SECONDS)
        wait_for(f"{host.name} is keepalived's only master", lambda: self.is_keepalived_master(host))
        # After two masters, the fourth host can be left with the wrong one in its ARP cache.
        ip(f"neighbour flush to {ADDRESSES[KEEPALIVED]}")

        def attempt() -> bool:
            services.move(ADDRESS, host)
            services.make_leader(host)
            time.sleep(settle_seconds)
            return {services.active(KEEPALIVED), services.active(ADDRESS), services.leader()} == {host}

        wait_for(f"{host.name} has both addresses and the leader", attempt)
        return host

    def time_takeover(self, begin: Callable[[Host], object], end: Callable[[Host], object]) -> None:
        host = self.gather()
        self.services.observer.record(host.name, "fault", "the time runs")
        since = time.time()
        begin(host)
        for unit in ADDRESSES:
            self.times[unit] = self.services.await_takeover(unit, host, since)
        end(host)
        host.await_boot()

    def time_stop(self) -> None:
        self.time_takeover(
            lambda host: host.run(f"systemctl stop {ADDRESS} {KEEPALIVED}"),
            lambda host: host.run(f"systemctl start {ADDRESS} {KEEPALIVED}"),
        )

    def blackout(self) -> None:
        """All hosts lose power, and one returns alone."""
        hosts = self.dice.sample(self.services.hosts, 3)
        for host in hosts:
            host.power_off()
        first = hosts[0]
        first.power_on()
        for unit, port in (("nginx", NGINX_PORT), ("blog", BLOG_PORT)):
            self.services.await_version(first.address, port)
            served_at = time.monotonic()
            if first.run(f"systemctl show --value --property NRestarts {unit}") != "0":
                raise Failure(f"{unit} did not survive its first start on {first.name}")
            started = first.run(f"systemctl show --value --property InactiveExitTimestampMonotonic {unit}")
            self.times[unit] = served_at - int(started) / 1e6

        self.pause()
        for host in hosts[1:]:
            host.power_on()
            host.await_boot()


TIMED: dict[str, Callable[[Fault], None]] = {
    "active-power": lambda fault: fault.time_takeover(Host.power_off, Host.power_on),
    "active-stop": Fault.time_stop,
    "active-reboot": lambda fault: fault.time_takeover(Host.shut_down, Host.power_on),
    "active-partition": lambda fault: fault.time_takeover(Host.isolate, Host.connect),
    "blackout": Fault.blackout,
}
FAULTS: dict[str, Callable[[Fault], None]] = {
    **TIMED,
    "power": lambda fault: fault.outage(Host.power_off, Host.power_on),
    "power-two": lambda fault: fault.outage(Host.power_off, Host.power_on, 2),
    "cable": lambda fault: fault.outage(Host.pull_cable, Host.connect),
    "partition": lambda fault: fault.outage(Host.isolate, Host.connect),
    "partition-all": lambda fault: fault.outage(Host.isolate, Host.connect, 3),
    "freeze": lambda fault: fault.outage(Host.freeze, Host.wake),
    "freeze-two": lambda fault: fault.outage(Host.freeze, Host.wake, 2),
    "reboot": lambda fault: fault.outage(Host.shut_down, Host.power_on),
    "stop": Fault.stop,
    "upgrade": lambda fault: fault.victim().set_up("package"),
    "kill-address-keva": lambda fault: fault.kill_keva(ADDRESS),
    "kill-worker-keva": lambda fault: fault.kill_keva(WORKER),
    "kill-script": lambda fault: fault.signal(ADDRESS, "KILL"),
    "sick-worker": lambda fault: fault.signal(WORKER, "STOP"),
    "delete-address": lambda fault: fault.strike(ADDRESS, f"ip address flush to {ADDRESSES[ADDRESS]}/32"),
}
