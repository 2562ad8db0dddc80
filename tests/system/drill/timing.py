"""Judges the measured times."""

from statistics import median

from subjects import FAMILIES

# The seconds, by phase, fault and subject.
Times = dict[tuple[str, str, str], list[float]]

# For the addresses of both families, by fault.
MEDIAN_SECONDS_MAX = {
    "active-power": 3.2,
    "active-partition": 3.2,
    "active-cable": 1.5,
    "active-stop": 0.3,
    "move-address": 0.3,
}
MEDIAN_SAMPLES_MIN = 3
# For each single measurement, by fault. A lock that was not released would last about two seconds more.
SECONDS_MAX = {"active-stop": 1.0, "active-reboot": 1.5, "delete-address": 1.0}
BLACKOUT_SECONDS_MAX = 5.0
# The time within which a group notices the crash of a unit.
NOTICE_SECONDS_MAX = 10.0


def find_excess(name: str, subject: str, times: list[float]) -> str | None:
    if name == "blackout" and max(times) > BLACKOUT_SECONDS_MAX:
        return f"the limit is {BLACKOUT_SECONDS_MAX} s"
    if subject == "noticed" and max(times) > NOTICE_SECONDS_MAX:
        return f"the limit is {NOTICE_SECONDS_MAX} s"
    if subject not in FAMILIES:
        return None
    if name in SECONDS_MAX and max(times) > SECONDS_MAX[name]:
        return f"the limit is {SECONDS_MAX[name]} s"
    limit = MEDIAN_SECONDS_MAX.get(name)
    if limit and len(times) >= MEDIAN_SAMPLES_MIN and median(times) > limit:
        return f"the limit of the median is {limit} s"
    return None


def judge_times(all_times: Times) -> list[str]:
    """Prints all times, and judges those of the rounds. A random fault can follow one that slows it down."""
    problems = []
    for (phase, name, subject), times in sorted(all_times.items()):
        line = f"{phase}, {name}, {subject}: median {median(times):.2f} s of {len(times)}"
        line += f" ({min(times):.2f} to {max(times):.2f})"
        print(line)
        excess = find_excess(name, subject, times)
        if phase == "rounds" and excess:
            problems.append(f"{line}; {excess}")
    return problems
