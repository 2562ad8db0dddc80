"""Finds the operations and commands of a program that no case has tried with success."""

import json
import re

METHODS = ("get", "head", "put", "post", "delete", "options", "patch")


def subcommands(help_text: str) -> list[str]:
    section = help_text.partition("Commands:\n")[2].partition("\n\n")[0]
    return re.findall(r"(?m)^  ([a-z-]+)", section)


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
