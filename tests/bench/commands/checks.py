"""Checks that the timed work was done. Each gets the trial and the output."""

from .actions import Command
from .model import FOLDERS, Check, Trial


def stored(trial: Trial) -> dict[str, str]:
    far = trial.store.read(trial.far_prefix) if trial.input.is_scattered else {}
    return trial.store.read(trial.prefix) | far


def has_new_values(trial: Trial, _: str) -> bool:
    return stored(trial) == dict.fromkeys(trial.keys, trial.new_value)


def has_old_values(trial: Trial, _: str) -> bool:
    return stored(trial) == dict.fromkeys(trial.keys, trial.old_value)


def has_one_new_value(trial: Trial, _: str) -> bool:
    return stored(trial).get(trial.keys[0]) == trial.new_value


def has_counted(trial: Trial, _: str) -> bool:
    return stored(trial) == {trial.keys[0]: "1"}


def has_no_keys(trial: Trial, _: str) -> bool:
    return not stored(trial)


def has_moved_keys(trial: Trial, _: str) -> bool:
    return not stored(trial) and len(trial.store.read(trial.far_prefix)) == trial.count


def has_copied_keys(trial: Trial, _: str) -> bool:
    return list(trial.store.read(trial.far_prefix).values()) == [trial.new_value] * trial.count


def lives_for_an_hour(trial: Trial, _: str) -> bool:
    seconds = Command("keva keys --long {key}").run(trial.direct()).output.split()[2]
    return 3000 < float(seconds) <= 3600


def has_copied_files(trial: Trial, _: str) -> bool:
    files = (trial.directory / "copy" / path for path in trial.paths)
    return all(file.is_file() and file.read_text() == trial.new_value for file in files)


def has_saved_values(trial: Trial, _: str) -> bool:
    return (trial.directory / "saved").read_bytes().count(trial.new_value.encode()) >= trial.count


def prints_new_values(trial: Trial, output: str) -> bool:
    return output.count(trial.new_value) == trial.count


def prints_old_values(trial: Trial, output: str) -> bool:
    return output.count(trial.old_value) == trial.count


def prints_one_new_value(trial: Trial, output: str) -> bool:
    return output == trial.new_value


def prints_changes(trial: Trial, output: str) -> bool:
    """A watch that has started from scratch would print the same values."""
    return prints_new_values(trial, output) and '"reset"' not in output


def prints_keys(trial: Trial, output: str) -> bool:
    return set(trial.keys) <= set(output.split())


def prints_folders(trial: Trial, output: str) -> bool:
    counts = [int(line.split()[0]) for line in output.splitlines()]
    return len(counts) == min(FOLDERS, trial.count) and sum(counts) == trial.count


def prints_bytes_read(trial: Trial, output: str) -> bool:
    return int(output) == trial.count * len(trial.new_value)


def prints(text: str) -> Check:
    return lambda trial, output: trial.expand(text) in output


def prints_for_each(text: str, times: int = 1) -> Check:
    return lambda trial, output: output.count(text) == times * trial.count


def prints_nothing(_: Trial, output: str) -> bool:
    return not output


def shown_by(line: str, text: str) -> Check:
    """Another command prints the text afterwards."""
    return lambda trial, _: trial.expand(text) in Command(line).run(trial.direct()).output


def not_shown_by(line: str, text: str) -> Check:
    return lambda trial, output: not shown_by(line, text)(trial, output)
