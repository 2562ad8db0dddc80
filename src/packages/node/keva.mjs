// keva.mjs: a client for Keva, with fail-over, watches and locks. Its manual is "keva help clients".
// SPDX-License-Identifier: Apache-2.0
//
// The client starts no threads. Timers renew the locks, so a program that blocks the event loop can lose one.

export { Keva } from "./lib/client.mjs";
export { KevaError, LockTimeout } from "./lib/errors.mjs";

/**
 * The response to a request: its HTTP status, its body, and its revision (0 if it has none).
 * @typedef {{status: number, value: Buffer, revision: number}} Answer
 */

/**
 * A value to write: text or bytes.
 * @typedef {string | Uint8Array | ArrayBuffer | DataView} Value
 */

/**
 * The time limit of one call. A number is in seconds.
 * @typedef {{timeout?: number | string | null}} CallOptions
 */

/**
 * One key from `list`, with its value and the revision of its last change.
 * @typedef {{key: string, value: Buffer, revision: number}} Item
 */

/**
 * A condition or an operation of a transaction, with the fields of the API.
 * @typedef {Record<string, Value | number | bigint | boolean | undefined>} Step
 */

/**
 * The result of a transaction: whether all conditions were true, and a result for each operation that ran.
 * @typedef {{succeeded: boolean, revision: number, results: Record<string, any>[]}} Outcome
 */

/**
 * @typedef {object} LockOptions
 * @property {number} [ttl] The time to live, in seconds: 30 by default.
 * @property {number | null} [wait] The longest wait for the lock, in seconds.
 * @property {number | null} [slots] How many clients can hold the lock at once.
 * @property {string} [value] Text for the readers of the lock's key, after HOST:PID:RANDOM and a space.
 * @property {AbortSignal} [signal] Ends the wait, and leaves the queue. It also aborts the lock's own signal.
 */

/**
 * @typedef {object} MappingOptions
 * @property {boolean} [stale] During an outage, the mapping may start with the keys of one node.
 * @property {string} [cache] The mapping saves its keys in this file, and may start with them.
 * @property {number} [fallbackAfter] How many seconds to wait for a majority before that: 2 by default.
 * @property {AbortSignal} [signal] Closes the mapping.
 */

/**
 * Parameters of the API. True sets a flag, and false omits it. A number for a time is in seconds.
 * @typedef {Record<string, string | number | bigint | boolean | null | undefined>} RequestParameters
 */

/**
 * One event of a watch. "put" and "delete" report a change; an expiry is a "delete". After "reset", forget
 * all keys: a "put" follows for each existing key, and then "sync".
 * @typedef {object} WatchEvent
 * @property {"reset" | "put" | "delete" | "sync"} kind
 * @property {string} key Empty for "reset" and "sync".
 * @property {Buffer} value Empty except for "put".
 * @property {number} revision
 * @property {boolean} more More events of this revision, or of this reset, follow.
 */

/**
 * @typedef {object} Lock A held lock. It counts as lost after two thirds of its TTL without a renewal.
 * @property {string} name
 * @property {string} key The name, or with slots this holder's key below it.
 * @property {string} value
 * @property {Step} condition True in a transaction while the key is this holder's.
 * @property {number} fencingNumber The fencing token: the revision at which the lock was granted.
 * @property {AbortSignal} signal Aborts when the lock counts as lost, or when the caller's signal aborts.
 * @property {() => boolean} isHeld Reads the clock, so it is right even directly after a pause or a suspend.
 */

/**
 * @typedef {object} HeldKey A key that `hold` keeps alive.
 * @property {string} key
 * @property {() => boolean} isHeld Whether the key still has this client's write, as far as it knows.
 */

/**
 * @typedef {object} TypedReads Each lookup returns its default only if the key does not exist. Spaces around
 * a value are ignored. A value of another form throws a KevaError with the code "bad-value".
 * @property {<D>(key: string, defaultValue: D) => boolean | D} getBool True for true, yes, on and 1. False
 * for false, no, off, 0 and an empty value. The letter case does not matter.
 * @property {<D>(key: string, defaultValue: D) => number | D} getInt A decimal integer below 2^53.
 * @property {<D>(key: string, defaultValue: D) => number | D} getFloat A finite number.
 * @property {(key: string, defaultValue: unknown) => any} getJson Each call returns new objects.
 */

/**
 * @typedef {object} LiveMappingState What a LiveMapping offers besides the methods of a Map.
 * @property {number} revision
 * @property {Error | undefined} error Why the keys get no updates, such as an outage or a removed token.
 * @property {() => ReadonlyMap<string, Buffer>} snapshot All keys at one revision. It never changes.
 * @property {() => boolean} isCurrent Whether a node has confirmed the keys in the last 3 seconds (in rare
 * cases up to 30). False during a large change.
 * @property {() => boolean} isStale Whether the keys are still those from one node or from the cache.
 * @property {(revision: number) => Promise<boolean>} waitForChange Waits until the mapping has another
 * revision. Returns false if the mapping is closed first. A wait that loses a `Promise.race` continues, uses
 * memory, and keeps the program from exiting. So in a loop with a timeout, reuse its promise.
 * @property {() => void} close
 */

/**
 * A local, read-only copy of the keys below a prefix, which a watch keeps up to date. Its keys do not include
 * the prefix. In an outage or during a large push, it keeps their last values.
 * @typedef {ReadonlyMap<string, Buffer> & Readonly<LiveMappingState & TypedReads>} LiveMapping
 */
