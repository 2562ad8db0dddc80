// The forms of the keys and values that Keva's own commands write.

export const ROLLOUT_FOLDER = "rollout/";
/** The stop of a rollout, and the report or the record of one of its hosts. */
export const ROLLOUT_KEY = /^rollout\/(.*\/)?(stop|(hosts|expected)\/[^/]*:[^/]*)$/s;
export const MARK_TYPE_START = "application/x-keva-mark;";
/** The value of a lock begins with the name of its process. */
export const HELD_VALUE = /^[^/: ]*:\d+:[\da-f]{32}(?: |$)/i;
