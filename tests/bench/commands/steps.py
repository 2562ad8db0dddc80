"""What a trial prepares before the timed work."""

import json
import subprocess

from .actions import Command
from .model import FAR_FOLDER, NEAR_FOLDER, Step, Trial
from .processes import running
from .stores import Etcd


def old_keys(trial: Trial) -> None:
    revision = trial.store.write(trial.keys, trial.old_value)
    trial.notes["old_revision"] = revision
    trial.notes["first_new_revision"] = revision + 1


def new_keys(trial: Trial) -> None:
    trial.notes["new_revision"] = trial.store.write(trial.keys, trial.new_value)


def equal_folders(trial: Trial) -> None:
    for folder in ("old/", "new/"):
        trial.store.write([trial.prefix + folder + path for path in trial.paths], trial.new_value)


def service_reports(trial: Trial) -> None:
    trial.store.write([f"_services/job{number}/host" for number in range(trial.count)], "26h 0")


def etcd_lease(trial: Trial) -> None:
    assert isinstance(trial.store, Etcd)
    trial.notes["lease"] = f"{int(trial.store.call('lease/grant', {'TTL': 3600})['ID']):x}"


def value_file(trial: Trial) -> None:
    (trial.directory / "input").write_text(trial.new_value)


def json_file(trial: Trial) -> None:
    (trial.directory / "input").write_text(json.dumps(dict.fromkeys(trial.keys, trial.new_value)))


def yaml_file(trial: Trial) -> None:
    (trial.directory / "input").write_text("".join(f"{key}: {trial.new_value}\n" for key in trial.keys))


def transaction_file(trial: Trial) -> None:
    steps = [{"put": key, "value": trial.new_value} for key in trial.keys]
    (trial.directory / "input").write_text(json.dumps({"then": steps}))


def etcd_transaction_file(trial: Trial) -> None:
    """An empty line ends each of the three lists: the conditions, then, and else."""
    steps = "".join(f"put {key} {trial.new_value}\n" for key in trial.keys)
    (trial.directory / "input").write_text(f"\n{steps}\n\n")


def backup_file(trial: Trial) -> None:
    trial.empty_store.write(trial.keys, trial.new_value)
    trial.empty_store.command("backup", str(trial.directory / "input"))
    # A first restore also raises the cluster's revision to that of the backup, which depends on earlier rows.
    after("keva restore input --merge")(trial)
    for store in {trial.empty_store, trial.store}:
        store.delete(NEAR_FOLDER)
        store.delete(FAR_FOLDER)


def files(folder: str) -> Step:
    """A file with the new value for each key."""

    def write(trial: Trial) -> None:
        for path in trial.paths:
            file = trial.directory / folder / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(trial.new_value)

    return write


def idle_processes(trial: Trial) -> None:
    for _ in range(trial.count):
        trial.stack.enter_context(running(["sleep", "600"], trial.directory))


def after(line: str) -> Step:
    """A command that must have succeeded before."""

    def run(trial: Trial) -> None:
        Command(line).run(trial.direct())

    return run


def beside(line: str) -> Step:
    """A command that runs until the end of the trial."""

    def start(trial: Trial) -> None:
        variables = trial.store.variables(trial.store.leader_port)
        process = running(trial.words(line), trial.directory, variables, stderr=subprocess.DEVNULL)
        trial.stack.enter_context(process)

    return start
