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
 * A lock's time to live, and the longest wait for it, both in seconds.
 * @typedef {{ttl?: number, wait?: number | null, signal?: AbortSignal}} LockOptions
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
 * @property {string} value
 * @property {Step} condition True in a transaction while the key is this holder's.
 * @property {number} fencingNumber The fencing token: the revision at which the lock was granted.
 * @property {AbortSignal} signal Aborts when the lock counts as lost, or when the caller's signal aborts.
 * @property {() => boolean} isHeld
 */

/**
 * @typedef {object} LiveMappingState What a LiveMapping offers besides the methods of a Map.
 * @property {number} revision
 * @property {Error | undefined} error Why the keys get no updates, such as an outage or a removed token.
 * @property {() => ReadonlyMap<string, Buffer>} snapshot All keys at one revision. It never changes.
 * @property {() => boolean} isCurrent Whether a node has confirmed the keys in the last few seconds.
 * @property {(revision: number) => Promise<boolean>} waitForChange Waits until the mapping has another
 * revision. Returns false if the mapping is closed first.
 * @property {() => void} close
 */

/**
 * A local, read-only copy of the keys below a prefix, which a watch keeps up to date. Its keys do not include
 * the prefix. In an outage or during a large push, it keeps their last values.
 * @typedef {ReadonlyMap<string, Buffer> & Readonly<LiveMappingState>} LiveMapping
 */
