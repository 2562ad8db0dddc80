"""The limits and times that several modules share."""

SILENCE_SECONDS = 7
HEDGE_SECONDS = 0.5  # After this time, a read or a renewal also asks the next node.
PAUSE_SECONDS = 0.1
LONG_PAUSE_SECONDS = 1.0
TICK_SECONDS = 0.05  # A timer stands still during a suspend, so each wait looks at the clock this often.
TRY_NEXT = (0, 408, 502, 503, 504, 507)  # 0 stands for no answer.
GRACE_SECONDS = 0.25  # A node gives up at the call's deadline, and its reason may arrive within this time.
CALLS_AT_ONCE_MAX = 20  # Further calls of a client queue, except those of locks, waits and watches.
WAIT_SECONDS_MAX = 300  # The longest wait that a node allows.
RELEASE_SECONDS = 5
TTL_SECONDS_MIN = 1
LOCK_THREAD = "keva lock"
REQUEST_THREAD = "keva request"
READ_BYTES = 1 << 16
DEFAULT_PORT = 8380
