"""The command under `keva lock`. It records that it works until it is done, or is told to stop."""

import os
import random
import signal
import sys
import time

from records import Recorder
from workload import WORK_SECONDS, keep_file


def main() -> None:
    worker = sys.argv[1]
    recorder = Recorder(worker)
    hold = {"hold": recorder.process, "fencing_number": int(os.environ["KEVA_LOCK_REVISION"])}
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    done_at = time.monotonic() + random.uniform(0.1, 0.5)
    while time.monotonic() < done_at or os.path.exists(keep_file(worker)):
        # Taken before the question, so that a delay cannot make the work seem later than it was allowed.
        now = time.monotonic()
        if signal.SIGTERM in signal.sigpending():
            recorder.record("lost", **hold)
            return
        recorder.record("work", time=now, is_held=False, **hold)
        time.sleep(WORK_SECONDS)


if __name__ == "__main__":
    main()
