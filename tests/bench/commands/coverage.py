"""Makes sure that each command in `keva --help` has a row, or a reason why it has none."""

import re

from harness.commands import Failure, run

from .cases import COMMAND_CASES

WITHOUT_ROW = {
    "They change the systemd units of this host": ["service install", "service uninstall"],
    "They wait for services on several hosts": ["service move", "drain", "undrain"],
    "They change a cluster permanently": ["remove", "upgrade"],
    "They work on a stopped node": ["init", "check", "recover"],
    "They ask no node": [
        "secret",
        "token",
        "ca",
        "access show",
        "check-config",
        "help",
        "manual",
        "completions",
    ],
    "They write one key, and read what services reads": ["service pause", "service resume"],
    "It sends two short requests, as status does": ["whoami"],
    "It runs for a given time": ["bench"],
}

# A command, its aliases, and the start of its description.
COMMAND_LINE = re.compile(r"^  ([a-z][a-z-]*)(?:, [a-z-]+)*  +[A-Z]", re.MULTILINE)


def commands_in_help() -> list[str]:
    """A command with subcommands is replaced by them."""
    commands = []
    for command in COMMAND_LINE.findall(run("keva", "--help").partition("\nOptions")[0]):
        section = run("keva", command, "-h").partition("\nCommands:\n")[2].partition("\n\n")[0]
        commands += [f"{command} {name}" for name in COMMAND_LINE.findall(section)] or [command]
    return commands


def is_named(row: str, name: str) -> bool:
    """Whether the name is the row's, or its first words."""
    return f"{row} ".startswith(f"{name} ")


def check_coverage() -> None:
    commands = commands_in_help()
    listed = {command for group in WITHOUT_ROW.values() for command in group}
    timed = {command for command in commands if any(is_named(case.name, command) for case in COMMAND_CASES)}
    if missing := set(commands) - timed - listed:
        raise Failure(
            f"no row for {', '.join(sorted(missing))}: add one to cases.py, or a reason to coverage.py"
        )
    if unknown := listed - set(commands):
        raise Failure(f"keva --help lacks {', '.join(sorted(unknown))}: correct the list in coverage.py")
