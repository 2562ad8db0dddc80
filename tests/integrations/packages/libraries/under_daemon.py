"""Uses the client before and after python-daemon closes all descriptors.

With the argument "detached", the daemon forks. With "attached" it does not, as under a service manager.
"""

import contextlib
import gc
import importlib
import resource
import sys
import uuid
from pathlib import Path

from keva import Keva

FILES = 16  # They take the numbers of all earlier connections.

# The library tries to close each possible descriptor.
resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))
daemon = importlib.import_module("daemon")
detaches = sys.argv[1] == "detached"
key = uuid.uuid4().hex
log = Path(key).resolve()
keva = Keva.from_environment()
flags = keva.mapping(key) if detaches else None
keva.put(key, "before")

with contextlib.ExitStack() as stack:
    stack.enter_context(daemon.DaemonContext(detach_process=detaches, stdout=sys.stdout, stderr=sys.stderr))
    files = [stack.enter_context(log.open("ab", buffering=0)) for _ in range(FILES)]
    with keva.lock(key + "-lock"):
        revision = keva.put(key, "after")
    if flags is None:
        flags = keva.mapping(key)
    while (seen := flags.revision) < revision:
        flags.wait_for_change(seen)
    gc.collect()
    for file in files:
        file.write(flags[""])

assert log.read_text() == "after" * FILES
print("done")
