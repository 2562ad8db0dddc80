"""The rows for the commands of keva. A row's name begins with its command, as `keva --help` has it."""

from collections.abc import Sequence

from . import checks, steps
from .actions import Call, Command, PulledChange
from .model import ETCDCTL_TARGET, FIXED, Baseline, Case, Check, Input, Job, Server, Step
from .steps import after, beside, files, new_keys, old_keys

VALUE = Input(10_000, "bytes")
MANY_KEYS = Input(100, "keys")
CHANGED_KEYS = Input(20, "keys")
# A hundred times as many must fit into one transaction.
FEW_KEYS = Input(9, "keys")
FILES = Input(10, "files")
FOLDER = Input(10, "keys", growth=100)
FOLDER_TARGET = 2.0


def scattered(keys: Input) -> Input:
    return keys._replace(is_scattered=True)


def job(given: Sequence[Step], line: str, check: Check, server: Server = Server.KEVA) -> Job:
    """The line can end with `< FILE`."""
    line, _, stdin = line.partition(" < ")
    command = Command(line, stdin or "/dev/null", is_watch=line.split()[1] == "watch")
    return Job(given, command, check, server)


def etcdctl(given: Sequence[Step], arguments: str, check: Check) -> Baseline:
    name = f"etcdctl {arguments.split()[0]}"
    return Baseline(name, job(given, f"etcdctl {arguments}", check, Server.ETCD), ETCDCTL_TARGET)


def local(name: str, given: Sequence[Step], line: str, check: Check) -> Baseline:
    return Baseline(name, job(given, line, check, Server.NONE))


def as_root(given: Sequence[Step], line: str, check: Check) -> Job:
    return job(given, line, check, Server.KEVA_WITH_SECRET)


CHANGED = [old_keys, new_keys]
BOTH_FOLDERS = [files("source"), files("copy")]
HAS_RUN = checks.prints("has run")
ADD_TOKEN = after("keva access add {name} --read app/")
ADD_ETCD_USER = after("etcdctl user add {name} --no-password")
IMPORT_PREVIEW = "keva import input --overwrite --dry-run"

# The jobs that are also the baseline of another.
PUT = job([steps.value_file], "keva put {key} < input", checks.has_new_values)
GET_PREFIX = job([new_keys], "keva get --prefix {prefix}", checks.prints_new_values)
KEYS = job([new_keys], "keva keys {prefix}", checks.prints_keys)
TXN = job([steps.transaction_file], "keva txn < input", checks.has_new_values)
WATCH = job(CHANGED, "keva watch --prefix {prefix} --since {old_revision}", checks.prints_changes)
HISTORY = job(CHANGED, "keva history --prefix {prefix}", checks.prints_keys)
UNDO_REVISION = job(CHANGED, "keva undo --rev {new_revision}", checks.has_old_values)
IMPORT = job([steps.json_file], "keva import input", checks.has_new_values)
LOCK = job([], "keva lock {key} -- echo has run", HAS_RUN)

ETCDCTL_GET_PREFIX = etcdctl([new_keys], "get --prefix {prefix}", checks.prints_new_values)
ETCDCTL_LOCK = etcdctl([], "lock {key} echo has run", HAS_RUN)
RSYNC_UNCHANGED = local("rsync -c", BOTH_FOLDERS, "rsync -rc source/ copy", checks.has_copied_files)

KEY_CASES = [
    Case(
        "get",
        VALUE,
        job([new_keys], "keva get {key}", checks.prints_new_values),
        etcdctl([new_keys], "get {key}", checks.prints_new_values),
    ),
    Case("get --prefix", MANY_KEYS, GET_PREFIX, ETCDCTL_GET_PREFIX),
    Case(
        "get --at",
        VALUE,
        job(CHANGED, "keva get {key} --at {old_revision}", checks.prints_old_values),
        etcdctl(CHANGED, "get {key} --rev {old_revision}", checks.prints_old_values),
    ),
    Case(
        "get --prefix --at",
        CHANGED_KEYS,
        job(CHANGED, "keva get --prefix {prefix} --at {old_revision}", checks.prints_old_values),
        etcdctl(CHANGED, "get --prefix {prefix} --rev {old_revision}", checks.prints_old_values),
    ),
    Case("put", VALUE, PUT, etcdctl([steps.value_file], "put {key} < input", checks.has_new_values)),
    Case(
        "delete",
        VALUE,
        job([old_keys], "keva delete {key}", checks.has_no_keys),
        etcdctl([old_keys], "del {key}", checks.has_no_keys),
    ),
    Case(
        "delete --prefix",
        MANY_KEYS,
        job([old_keys], "keva delete --prefix {prefix}", checks.has_no_keys),
        etcdctl([old_keys], "del --prefix {prefix}", checks.has_no_keys),
    ),
    Case(
        "keys", MANY_KEYS, KEYS, etcdctl([new_keys], "get --prefix {prefix} --keys-only", checks.prints_keys)
    ),
    Case(
        "keys --folders",
        MANY_KEYS,
        job([new_keys], "keva keys --folders {prefix}", checks.prints_folders),
        Baseline("keva keys", KEYS),
    ),
    Case(
        "watch",
        CHANGED_KEYS,
        WATCH,
        etcdctl(CHANGED, "watch --prefix {prefix} --rev {first_new_revision}", checks.prints_changes),
    ),
    Case(
        "edit",
        VALUE,
        job([old_keys], "keva edit {key} -- tr x y", checks.has_new_values),
        Baseline("keva put", PUT),
    ),
    Case(
        "rename",
        FEW_KEYS,
        job([old_keys], "keva rename {prefix} {far_prefix}", checks.has_moved_keys),
        Baseline("keva txn", TXN),
    ),
    Case("history", CHANGED_KEYS, HISTORY, Baseline("keva get --prefix", GET_PREFIX)),
    Case(
        "history --diff",
        CHANGED_KEYS,
        job(CHANGED, "keva history --prefix {prefix} --diff", checks.prints_new_values),
        Baseline("without --diff", HISTORY),
    ),
    Case("undo", VALUE, job(CHANGED, "keva undo {key}", checks.has_old_values), Baseline("keva put", PUT)),
    Case("undo --rev", scattered(FEW_KEYS), UNDO_REVISION, Baseline("keva txn", TXN)),
    Case(
        "undo --to-rev",
        FEW_KEYS,
        job(CHANGED, "keva undo --prefix {prefix} --to-rev {old_revision}", checks.has_old_values),
        Baseline("keva undo --rev", UNDO_REVISION),
    ),
    Case(
        "renew",
        FIXED,
        job([after("keva put {key} 1 --ttl 1m")], "keva renew {key} --ttl 1h", checks.lives_for_an_hour),
        etcdctl([steps.etcd_lease], "lease keep-alive --once {lease}", checks.prints("keepalived")),
    ),
    Case(
        "txn",
        scattered(FEW_KEYS),
        TXN,
        etcdctl([steps.etcd_transaction_file], "txn < input", checks.has_new_values),
    ),
]

ALL_VALUES = checks.prints_new_values
COMPARED = [steps.equal_folders]
AS_GET = Baseline("keva get --prefix", GET_PREFIX, FOLDER_TARGET)
AS_IMPORT = Baseline("keva import", IMPORT, FOLDER_TARGET)
# It reads both sides of a diff.
GET_BOTH = job(COMPARED, "keva get --prefix {prefix}", checks.prints_for_each('"}\n', times=2))

FOLDER_CASES = [
    Case(
        "diff",
        FOLDER,
        job(COMPARED, "keva diff {prefix}old/ {prefix}new/", checks.prints_nothing),
        Baseline("keva get --prefix", GET_BOTH, FOLDER_TARGET),
    ),
    Case(
        "copy", FOLDER, job([new_keys], "keva copy {prefix} {far_prefix}", checks.has_copied_keys), AS_IMPORT
    ),
    *(
        Case(
            f"export {name}",
            FOLDER,
            job([new_keys], f"keva export {{prefix}} --format {name}", ALL_VALUES),
            AS_GET,
        )
        for name in ("json", "yaml")
    ),
    Case(
        "import yaml",
        FOLDER,
        job([steps.yaml_file], "keva import input --format yaml", checks.has_new_values),
        AS_IMPORT,
    ),
    Case(
        "edit (folder)",
        FOLDER,
        job([old_keys], "env VISUAL='sed -i /^d/y/x/y/' keva edit {prefix}", checks.has_new_values),
        AS_IMPORT,
    ),
    Case("tree", FOLDER, job([new_keys], "keva tree {prefix}", checks.prints_for_each("── k")), AS_GET),
    Case("grep", FOLDER, job([new_keys], "keva grep yyy {prefix}", ALL_VALUES), AS_GET),
]

APPLICATION_CASES = [
    Case(
        "env",
        Input(10, "keys"),
        job([new_keys], "keva env {prefix} -- printenv", checks.prints_new_values),
        Baseline("keva get --prefix", GET_PREFIX),
    ),
    Case(
        "pull (first)",
        FILES,
        job([new_keys], "keva pull {prefix} copy", checks.has_copied_files),
        local("cp -r", [files("source")], "cp -r source copy", checks.has_copied_files),
    ),
    Case(
        "pull (unchanged)",
        FILES,
        job([new_keys, files("copy")], "keva pull {prefix} copy", checks.prints("{count} unchanged")),
        RSYNC_UNCHANGED,
    ),
    Case(
        "pull --watch (1 change)",
        FILES,
        Job(
            [new_keys, files("copy")],
            PulledChange("keva pull {prefix} copy --watch --settle 1ms -- echo reloaded"),
            checks.prints_one_new_value,
        ),
        local(
            "find", [files("copy")], "find copy -type f -printf '%s %C@ %p\\n'", checks.prints_for_each("\n")
        ),
    ),
    Case(
        "push (first)",
        FILES,
        job([files("source")], "keva push source {prefix}", checks.has_new_values),
        local("rsync -c", [files("source")], "rsync -rc source/ copy", checks.has_copied_files),
    ),
    Case(
        "push (unchanged)",
        FILES,
        job([new_keys, files("source")], "keva push source {prefix}", checks.prints("{count} unchanged")),
        RSYNC_UNCHANGED,
    ),
    Case(
        "rollout (complete)",
        FILES,
        job(
            [
                new_keys,
                files("copy"),
                beside("keva pull {prefix} copy --watch --rollout -- true"),
                after("keva rollout {prefix}"),
            ],
            "keva rollout {prefix}",
            checks.prints("current"),
        ),
        Baseline("keva get --prefix", GET_PREFIX),
    ),
    Case(
        "import",
        scattered(MANY_KEYS),
        IMPORT,
        Baseline("http.client", Job([], Call("http", "transaction"), checks.has_new_values)),
    ),
    Case(
        "import --diff",
        CHANGED_KEYS,
        job([old_keys, steps.json_file], f"{IMPORT_PREVIEW} --diff", checks.prints_old_values),
        Baseline("without --diff", job([old_keys, steps.json_file], IMPORT_PREVIEW, checks.prints_keys)),
    ),
    Case("lock", FIXED, LOCK, ETCDCTL_LOCK),
    Case(
        "lock (many processes)",
        Input(10, "processes"),
        LOCK._replace(steps=[steps.idle_processes]),
        ETCDCTL_LOCK,
    ),
    Case(
        "lock --service",
        FIXED,
        job([], "keva lock {key} --service {name} -- echo has run", HAS_RUN),
        Baseline("without --service", LOCK),
    ),
    Case("once", FIXED, job([], "keva once {key} -- echo has run", HAS_RUN), Baseline("keva lock", LOCK)),
    Case("hold", FIXED, job([], "keva hold {key} 1 -- echo has run", HAS_RUN), Baseline("keva lock", LOCK)),
]

CLUSTER_CASES = [
    Case(
        "services",
        Input(5, "services"),
        job([steps.service_reports], "keva services --strict", checks.prints_for_each(" ping ")),
        Baseline("keva get --prefix", GET_PREFIX),
    ),
    Case(
        "status",
        FIXED,
        job([], "keva status", checks.prints("healthy")),
        etcdctl([], "endpoint status --cluster", checks.prints("true")),
    ),
    Case(
        "access list",
        FIXED,
        as_root([ADD_TOKEN], "keva access list", checks.prints("{name}")),
        etcdctl([ADD_ETCD_USER], "user list", checks.prints("{name}")),
    ),
    Case(
        "access add",
        FIXED,
        as_root([], "keva access add {name} --read app/", checks.shown_by("keva access list", "{name}")),
        etcdctl([], "user add {name} --no-password", checks.shown_by("etcdctl user list", "{name}")),
    ),
    Case(
        "access change",
        FIXED,
        as_root(
            [ADD_TOKEN],
            "keva access change {name} --read app/ --write {prefix}",
            checks.shown_by("keva access list", "{prefix}"),
        ),
        etcdctl(
            [after("etcdctl role add {name}")],
            "role grant-permission {name} --prefix readwrite {prefix}",
            checks.shown_by("etcdctl role get {name}", "{prefix}"),
        ),
    ),
    Case(
        "access remove",
        FIXED,
        as_root(
            [ADD_TOKEN],
            "keva access remove {name}",
            checks.not_shown_by("keva access list --no-usage", "{name}"),
        ),
        etcdctl([ADD_ETCD_USER], "user delete {name}", checks.not_shown_by("etcdctl user list", "{name}")),
    ),
    Case(
        "backup",
        MANY_KEYS,
        job([new_keys], "keva backup saved", checks.has_saved_values),
        etcdctl([new_keys], "snapshot save saved", checks.has_saved_values),
        reads_whole_store=True,
    ),
    Case(
        "restore",
        scattered(MANY_KEYS),
        job([steps.backup_file], "keva restore input --merge", checks.has_new_values),
        Baseline("keva import", IMPORT),
    ),
]

COMMAND_CASES = [*KEY_CASES, *FOLDER_CASES, *APPLICATION_CASES, *CLUSTER_CASES]
