// The limits and times that several modules share.

export const SILENCE_MS = 7000;
export const HEDGE_MS = 500; // After this time, a read or a renewal also asks the next node.
export const PAUSE_MS = 100;
export const LONG_PAUSE_MS = 1000;
export const TICK_MS = 50; // A timer stands still during a suspend, so each wait looks at the clock this often.
export const TRY_NEXT = [0, 408, 502, 503, 504, 507]; // 0 stands for no answer.
export const GRACE_MS = 250; // A node gives up at the call's deadline, and its reason may arrive within this time.
export const WAIT_MS_MAX = 300_000; // The longest wait that a node allows.
export const RELEASE_MS = 5000;
export const TTL_SECONDS_MIN = 1;
export const DEFAULT_PORT = 8380;
export const KEYS_PATH = "/v1/storage/keys";
