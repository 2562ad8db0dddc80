export { Keva };
export { KevaError, LockTimeout };
export type Answer = {
    status: number;
    value: Buffer;
    revision: number;
};
export type Value = string | Uint8Array | ArrayBuffer | DataView;
export type CallOptions = {
    timeout?: number | string | null;
};
export type Item = {
    key: string;
    value: Buffer;
    revision: number;
};
export type Step = Record<string, Value | number | bigint | boolean | undefined>;
export type Outcome = {
    succeeded: boolean;
    revision: number;
    results: Record<string, any>[];
};
export type LockOptions = {
    /**
     * The time to live, in seconds: 30 by default.
     */
    ttl?: number;
    /**
     * The longest wait for the lock, in seconds.
     */
    wait?: number | null;
    /**
     * How many clients can hold the lock at once.
     */
    slots?: number | null;
    /**
     * Text for the readers of the lock's key, after HOST:PID:RANDOM and a space.
     */
    value?: string;
    /**
     * Ends the wait, and leaves the queue. It also aborts the lock's own signal.
     */
    signal?: AbortSignal;
};
export type MappingOptions = {
    /**
     * During an outage, the mapping may start with the keys of one node.
     */
    stale?: boolean;
    /**
     * The mapping saves its keys in this file, and may start with them.
     */
    cache?: string;
    /**
     * How many seconds to wait for a majority before that: 2 by default.
     */
    fallbackAfter?: number;
    /**
     * Closes the mapping.
     */
    signal?: AbortSignal;
};
export type RequestParameters = Record<string, string | number | bigint | boolean | null | undefined>;
export type WatchEvent = {
    kind: "reset" | "put" | "delete" | "sync";
    /**
     * Empty for "reset" and "sync".
     */
    key: string;
    /**
     * Empty except for "put".
     */
    value: Buffer;
    revision: number;
    /**
     * More events of this revision, or of this reset, follow.
     */
    more: boolean;
};
export type Lock = {
    name: string;
    /**
     * The name, or with slots this holder's key below it.
     */
    key: string;
    value: string;
    /**
     * True in a transaction while the key is this holder's.
     */
    condition: Step;
    /**
     * The fencing token: the revision at which the lock was granted.
     */
    fencingNumber: number;
    /**
     * Aborts when the lock counts as lost, or when the caller's signal aborts.
     */
    signal: AbortSignal;
    /**
     * Reads the clock, so it is right even directly after a pause or a suspend.
     */
    isHeld: () => boolean;
};
export type HeldKey = {
    key: string;
    /**
     * Whether the key still has this client's write, as far as it knows.
     */
    isHeld: () => boolean;
};
export type TypedReads = {
    /**
     * True for true, yes, on and 1. False
     * for false, no, off, 0 and an empty value. The letter case does not matter.
     */
    getBool: <D>(key: string, defaultValue: D) => boolean | D;
    /**
     * A decimal integer below 2^53.
     */
    getInt: <D>(key: string, defaultValue: D) => number | D;
    /**
     * A finite number.
     */
    getFloat: <D>(key: string, defaultValue: D) => number | D;
    /**
     * Each call returns new objects.
     */
    getJson: (key: string, defaultValue: unknown) => any;
};
export type LiveMappingState = {
    revision: number;
    /**
     * Why the keys get no updates, such as an outage or a removed token.
     */
    error: Error | undefined;
    /**
     * All keys at one revision. It never changes.
     */
    snapshot: () => ReadonlyMap<string, Buffer>;
    /**
     * Whether a node has confirmed the keys in the last 3 seconds (in rare
     * cases up to 30). False during a large change.
     */
    isCurrent: () => boolean;
    /**
     * Whether the keys are still those from one node or from the cache.
     */
    isStale: () => boolean;
    /**
     * Waits until the mapping has another
     * revision. Returns false if the mapping is closed first. A wait that loses a `Promise.race` continues, uses
     * memory, and keeps the program from exiting. So in a loop with a timeout, reuse its promise.
     */
    waitForChange: (revision: number) => Promise<boolean>;
    close: () => void;
};
export type LiveMapping = ReadonlyMap<string, Buffer> & Readonly<LiveMappingState & TypedReads>;
/**
 * A call has failed: the cluster refused it, or no node answered in time. `status` is the HTTP status, or 0
 * without an answer. `code` is the name of the error, or empty. If `maybeApplied` is true, the write may have
 * taken effect despite the error. After a timeout, the message has the last error of each node, and `status`
 * is that of the last attempt.
 *
 * `postMessage` drops these fields, so a worker thread must send `maybeApplied` separately.
 */
declare class KevaError extends Error {
    status: number;
    maybeApplied: boolean;
    code: string;
    /** @param {Map<string, string>} errors @param {number} status @param {boolean} maybeApplied */
    constructor(errors: Map<string, string>, status: number, maybeApplied: boolean, code?: string);
}
/** Another client still holds the lock at the end of the wait. */
declare class LockTimeout extends KevaError {
}
/**
 * A client for one cluster, which retries and fails over between its nodes. `timeout` is in seconds for each
 * call, and 30 by default. An unknown option of a method is a TypeError.
 *
 * The client keeps its connections, and runs 20 calls at a time. Further calls wait in its queue, and do not
 * time out while that moves. A call's own `timeout` includes its time in the queue. Locks, watches and calls
 * with `wait` bypass the queue.
 *
 * Certificates are always verified. With `caFile`, the client accepts only that CA, and checks the host name.
 * For a cluster without tokens, give http:// addresses, and neither a token nor a CA.
 */
declare class Keva {
    nodes: string[];
    current: number;
    /** @type {Record<string, string>} */
    headers: Record<string, string>;
    /** @type {Buffer | undefined} */
    ca: Buffer | undefined;
    timeoutMs: number;
    /** @param {string[]} nodes @param {{token?: string | null, caFile?: string, timeout?: number}} options */
    constructor(nodes: string[], { token, caFile, timeout, ...unknown }?: {
        token?: string | null;
        caFile?: string;
        timeout?: number;
    });
    /**
     * Creates a client from an access file, and follows later changes of that file. The option `nodes` replaces
     * the nodes that the file names.
     *
     * If the file has a pinned key, the client accepts only the cluster's CA from the file, under any host
     * name. Otherwise it also accepts the system's CAs, and checks the name. Name your own CA in
     * NODE_EXTRA_CA_CERTS.
     *
     * If all nodes refuse a token that has worked before, a call waits up to `timeout` for the file to get a
     * new one. A write that may have been applied is not repeated with a new token: it fails.
     * @param {string} path @param {{nodes?: string[], timeout?: number}} options
     */
    static fromAccessFile(path: string, { nodes, timeout, ...unknown }?: {
        nodes?: string[];
        timeout?: number;
    }): Keva;
    /**
     * Creates a client from KEVA_ACCESS_FILE and KEVA_ENDPOINT, as the keva command does.
     *
     * With neither variable, the client tries 127.0.0.1:8380.
     * @param {{timeout?: number}} options
     */
    static fromEnvironment({ timeout, ...unknown }?: {
        timeout?: number;
    }): Keva;
    /**
     * Reads the key's value, with its revision. Returns null if the key does not exist.
     * @param {string} key @param {RequestParameters} parameters
     */
    get(key: string, parameters?: RequestParameters): Promise<Answer | null>;
    /**
     * Writes the key, and returns the new revision.
     *
     * Text is stored as UTF-8. Parameters are those of the API, such as `ttl` or `if_absent`: see `request`.
     * @param {string} key @param {Value} value @param {RequestParameters} parameters
     */
    put(key: string, value: Value, parameters?: RequestParameters): Promise<number>;
    /**
     * Deletes the key.
     * @param {string} key @param {RequestParameters} parameters
     */
    delete(key: string, parameters?: RequestParameters): Promise<void>;
    /**
     * Adds to the number in the key, and returns the sum. A missing key counts as 0.
     * @param {string} key @param {number | bigint} amount @param {RequestParameters} parameters
     */
    add(key: string, amount: number | bigint, parameters?: RequestParameters): Promise<bigint>;
    /**
     * Sends any request of the API except a watch. It tries the next node if one fails.
     *
     * `ttl`, `wait` and `timeout` are seconds, or text such as "1h". `ttl` can also be "keep". `timeout`
     * replaces that of the client. True sets a flag, and false leaves it out. A condition that is null or
     * undefined is an error, so a write never loses its condition. The node refuses an unknown parameter.
     *
     * The next node is tried after no answer, after an answer without Keva's headers, and after a status such
     * as 401 or 503. A read waits for a silent node for half a second, and a write for at most 7 seconds. A
     * refusal that every node would repeat is a KevaError at once: for example 412, 304 after a wait, or the
     * code "over-quota".
     *
     * Each retry of a write has the same Idempotency-Key, so the cluster applies it once. The retries of a
     * write with an unknown outcome end after 5 minutes. A call outlasts `timeout` only while it waits, is
     * queued, or transfers data. With a `timeout` of 0, it makes one attempt of up to 7 seconds.
     *
     * The client switches to another cluster only if its own does not answer, and never to one that began
     * empty. A held lock never switches.
     * @param {string} method @param {string} path @param {Value | null} body @param {RequestParameters} parameters
     */
    request(method: string, path: string, body?: Value | null, parameters?: RequestParameters): Promise<Answer>;
    /**
     * The keys that begin with `prefix`, sorted, as they were at one revision.
     *
     * It reads all of them first, up to 256 MiB of JSON.
     * @param {string} prefix @param {CallOptions} options @returns {AsyncGenerator<Item, void, void>}
     */
    list(prefix?: string, { timeout, ...unknown }?: CallOptions): AsyncGenerator<Item, void, void>;
    /**
     * Runs `then` if all conditions are true, and else `otherwise`. A value may be text or bytes.
     *
     * A false condition is no error. To require that the items of a `list` are unchanged, give a condition with
     * `prefix`, their highest revision (or 0) as `rev`, and their number as `count`.
     *
     * A field of a condition is ignored if it is undefined. If that leaves nothing to test, the call fails.
     * @param {Step[]} conditions @param {Step[]} then @param {Step[]} otherwise @param {CallOptions} options
     * @returns {Promise<Outcome>}
     */
    transaction(conditions: Step[], then: Step[], otherwise?: Step[], { timeout, ...unknown }?: CallOptions): Promise<Outcome>;
    /**
     * Watches a key or a prefix for the changes after the revision `since`. Without `since`, the events are
     * "reset", a "put" for each key, "sync", and then the changes.
     *
     * The watch fails if no node answers at its start, or if the cluster refuses it. It outlasts any later
     * outage, and warns once after 10 seconds.
     *
     * It connects only when the loop asks for the first event. To end it, leave the loop, or abort `signal`:
     * the loop then throws.
     * @param {({key: string, prefix?: undefined} | {prefix: string, key?: undefined})
     *   & {since?: number, signal?: AbortSignal}} options
     * @returns {AsyncGenerator<WatchEvent, void, void>}
     */
    watch({ key, prefix, since, signal, ...unknown }: ({
        key: string;
        prefix?: undefined;
    } | {
        prefix: string;
        key?: undefined;
    }) & {
        since?: number;
        signal?: AbortSignal;
    }): AsyncGenerator<WatchEvent, void, void>;
    /**
     * Reads the keys that begin with `prefix`, and keeps them up to date until it is closed.
     *
     * End the prefix of a folder with a slash: with "app/flags", the key "app/flags/dark" is called "/dark".
     * The changes of one write, or of one large change, become visible together. A new mapping waits for the
     * end of a large change, and fails after `timeout` with the code "unfinished-change". An open mapping does
     * not keep the program from exiting.
     *
     * With `stale` and `cache`, the higher revision wins. A refused token is no outage, so the mapping then
     * fails.
     *
     * Give each prefix and cluster its own cache, in a folder that exists. It cannot be the cache of "keva
     * env". Changes are saved at most once a second, and at the end. A problem with the file is only a warning.
     * The file is not encrypted. It is no backup: the current keys replace it, even if there are none.
     * @param {string} prefix @param {MappingOptions} options @returns {Promise<LiveMapping>}
     */
    mapping(prefix: string, { stale, cache, fallbackAfter, signal, ...unknown }?: MappingOptions): Promise<LiveMapping>;
    /**
     * Waits in the lock's queue for up to `wait` seconds, and holds the lock until `work` has ended.
     *
     * It is the same lock as that of "keva lock", and is not reentrant. The lock of a dead holder expires after
     * `ttl` seconds, at least 1. Make that longer than ten round trips to a node plus one leader election. The
     * lock counts as lost after two thirds of `ttl` without a renewal. A loss throws no error, and does not
     * stop your code. It aborts `lock.signal`. A forward step of the system's clock counts as time without a
     * renewal.
     *
     * After `wait`, the call fails with LockTimeout, or with KevaError during an outage. Without `wait`, it
     * outlasts any outage once it has reached a node. A frozen waiter stays in the queue. If it gets the lock,
     * the next waiter must wait for `ttl`.
     *
     * Give all clients the same `slots`: the client does not check that, and a holder without slots does not
     * exclude one with them. Fencing numbers do not work with slots.
     *
     * The client installs no signal handler, so SIGTERM and Ctrl-C end a program without a release, unless you
     * handle them.
     * @template T
     * @param {string} name @param {LockOptions} options @param {(lock: Lock) => T | Promise<T>} work
     * @returns {Promise<T>}
     */
    lock<T>(name: string, { ttl, wait, slots, value, signal, ...unknown }: LockOptions, work: (lock: Lock) => T | Promise<T>): Promise<T>;
    /**
     * Writes the key, keeps it alive until `work` has ended, and deletes it.
     *
     * After a crash, the key expires within `ttl` seconds, at least 1. Only the first write can fail. Later,
     * the client outlasts any outage, and writes the key again if it is gone. This is not a lock: it replaces
     * any value, and the client that began last wins.
     * @template T
     * @param {string} key @param {Value} value @param {{ttl?: number}} options
     * @param {(held: HeldKey) => T | Promise<T>} work @returns {Promise<T>}
     */
    hold<T>(key: string, value: Value, { ttl, ...unknown }: {
        ttl?: number;
    }, work: (held: HeldKey) => T | Promise<T>): Promise<T>;
}
