"""Finds the operations and commands of a program that no case has tried with success."""

import json
import re

METHODS = ("get", "head", "put", "post", "delete", "options", "patch")


def subcommands(help_text: str) -> list[str]:
    """The commands stand between the usage and the options, in one list or in groups."""
    section = re.split(r"(?m)^Options", help_text.partition("Usage:")[2])[0]
    commands = re.findall(r"(?m)^  ([a-z-]+)", section)
    if "get" not in commands:
        raise ValueError(f"keva --help lists no commands:\n{help_text}")
    return commands


def untried(openapi: str, help_text: str, successes: set[str]) -> list[str]:
    patterns = {}
    for path, operations in json.loads(openapi)["paths"].items():
        target = re.sub(r"\{\w+\}", "[^? ]+", path)
        for method in operations:
            if method in METHODS:
                patterns[f"{method.upper()} {path}"] = rf"^{method.upper()} {target}([? ]|$)"
    for command in subcommands(help_text):
        patterns[f"keva {command}"] = rf"^keva {command}(?! -h| --help)( |$)"

    return [
        name for name, pattern in patterns.items() if not any(re.match(pattern, case) for case in successes)
    ]
