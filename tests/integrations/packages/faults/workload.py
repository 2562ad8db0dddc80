"""The names and times on which the workers, the trial and the checks agree."""

LOCK = "lock/only"
LOCK_TTL_SECONDS = 3
# A holder records this often that it still works.
WORK_SECONDS = 0.03
# The prefix that the workers watch and map.
PREFIX = "data/"
# Each write to the prefix sets this key to its own number.
STEP_KEY = "data/step"
COUNTERS = "counters/"
# Shorter than the longest faults, so that some additions end without a known outcome.
TIMEOUT_SECONDS = 8
ACCESS_FILE = "worker.access"

# The kinds of workers. The name of a worker is its kind, a dash, and any text.
PYTHON = "python"
ASYNCIO = "asyncio"
NODE_JS = "nodejs"
KEVA_LOCK = "keva"
CLIENTS = (PYTHON, ASYNCIO, NODE_JS)
KINDS = (*CLIENTS, KEVA_LOCK)


def kind_of(worker: str) -> str:
    return worker.partition("-")[0]


def keep_file(worker: str) -> str:
    """While this file exists, the worker does not release the lock. So a fault can hit a holder."""
    return f"workers/{worker}/keep"
