"""Compares two answers."""

import difflib
import json


def compare(old: list[str], new: list[str], new_fields: set[str]) -> list[str]:
    """The diff of two answers, apart from the JSON fields that it adds to `new_fields`."""
    if old == new:
        return []
    has_same_status = old[0].partition("\n")[0] == new[0].partition("\n")[0]
    if len(old) != len(new) or not has_same_status:
        return diff_of("\n".join(old), "\n".join(new))

    diff = []
    for old_part, new_part in zip(old, new, strict=True):
        diff += diff_of(*without_new_fields(old_part, new_part, new_fields))
    return diff


def diff_of(old: str, new: str) -> list[str]:
    if old == new:
        return []
    old_lines = old.split("\n")
    new_lines = new.split("\n")
    # With autojunk, frequent lines would count as changed.
    matcher = difflib.SequenceMatcher(None, old_lines, new_lines, autojunk=False)

    diff = []
    for group in matcher.get_grouped_opcodes(2):
        diff.append(f"@@ line {group[0][1] + 1}")
        for kind, old_start, old_end, new_start, new_end in group:
            if kind == "equal":
                diff += [f" {line}" for line in old_lines[old_start:old_end]]
            else:
                diff += [f"-{line}" for line in old_lines[old_start:old_end]]
                diff += [f"+{line}" for line in new_lines[new_start:new_end]]
    return diff


def without_new_fields(old: str, new: str, new_fields: set[str]) -> tuple[str, str]:
    """Takes JSON, JSON lines, events or any text. Only JSON that has a new field loses its layout."""
    start = "data: " if old.startswith("data: ") and new.startswith("data: ") else ""
    try:
        old_value = json.loads(old.removeprefix(start))
        new_value = json.loads(new.removeprefix(start))
    except ValueError:
        old_lines = old.split("\n")
        new_lines = new.split("\n")
        if len(old_lines) != len(new_lines) or len(old_lines) == 1:
            return old, new
        pairs = [without_new_fields(*pair, new_fields) for pair in zip(old_lines, new_lines, strict=True)]
        return "\n".join(pair[0] for pair in pairs), "\n".join(pair[1] for pair in pairs)

    removed = remove_new_fields(old_value, new_value, "")
    if not removed:
        return old, new
    new_fields.update(removed)
    return json.dumps(old_value, indent=2), json.dumps(new_value, indent=2)


def remove_new_fields(old: object, new: object, path: str) -> list[str]:
    removed = []
    if isinstance(old, dict) and isinstance(new, dict):
        for name in list(new):
            if name in old:
                removed += remove_new_fields(old[name], new[name], f"{path}.{name}")
            else:
                del new[name]
                removed.append(f"{path}.{name}")
    elif isinstance(old, list) and isinstance(new, list):
        for old_element, new_element in zip(old, new, strict=False):
            removed += remove_new_fields(old_element, new_element, f"{path}[]")
    return removed
