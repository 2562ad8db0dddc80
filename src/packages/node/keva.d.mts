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
     * The time to live, in seconds.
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
     * It follows the holder's name in the lock's key.
     */
    value?: string;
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
     * How many seconds to wait for a majority before that.
     */
    fallbackAfter?: number;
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
     * for false, no, off, 0 and an empty value.
     */
    getBool: <D>(key: string, defaultValue: D) => boolean | D;
    getInt: <D>(key: string, defaultValue: D) => number | D;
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
     * Whether a node has confirmed the keys in the last few seconds.
     */
    isCurrent: () => boolean;
    /**
     * Whether the keys are still those from one node or from the cache.
     */
    isStale: () => boolean;
    /**
     * Waits until the mapping has another
     * revision. Returns false if the mapping is closed first.
     */
    waitForChange: (revision: number) => Promise<boolean>;
    close: () => void;
};
export type LiveMapping = ReadonlyMap<string, Buffer> & Readonly<LiveMappingState & TypedReads>;
/**
 * A call has failed: the cluster refused it, or no node answered in time. `status` is the HTTP status, or 0
 * without an answer. `code` is the name of the error, or empty. If `maybeApplied` is true, the write may have
 * taken effect despite the error.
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
/** A client for one cluster, which retries and fails over between its nodes. */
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
     * @param {string} path @param {{nodes?: string[], timeout?: number}} options
     */
    static fromAccessFile(path: string, { nodes, timeout, ...unknown }?: {
        nodes?: string[];
        timeout?: number;
    }): Keva;
    /**
     * Creates a client from KEVA_ACCESS_FILE and KEVA_ENDPOINT, as the keva command does.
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
     * @param {string} method @param {string} path @param {Value | null} body @param {RequestParameters} parameters
     */
    request(method: string, path: string, body?: Value | null, parameters?: RequestParameters): Promise<Answer>;
    /**
     * The keys that begin with `prefix`, sorted, as they were at one revision.
     * @param {string} prefix @param {CallOptions} options @returns {AsyncGenerator<Item, void, void>}
     */
    list(prefix?: string, { timeout, ...unknown }?: CallOptions): AsyncGenerator<Item, void, void>;
    /**
     * Runs `then` if all conditions are true, and else `otherwise`. A value may be text or bytes.
     * @param {Step[]} conditions @param {Step[]} then @param {Step[]} otherwise @param {CallOptions} options
     * @returns {Promise<Outcome>}
     */
    transaction(conditions: Step[], then: Step[], otherwise?: Step[], { timeout, ...unknown }?: CallOptions): Promise<Outcome>;
    /**
     * Watches a key or a prefix for the changes after the revision `since`. Without `since`, the events are
     * "reset", a "put" for each key, "sync", and then the changes.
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
     * @param {string} prefix @param {MappingOptions} options @returns {Promise<LiveMapping>}
     */
    mapping(prefix: string, { stale, cache, fallbackAfter, signal, ...unknown }?: MappingOptions): Promise<LiveMapping>;
    /**
     * Waits in the lock's queue for up to `wait` seconds, and holds the lock until `work` has ended.
     * @template T
     * @param {string} name @param {LockOptions} options @param {(lock: Lock) => T | Promise<T>} work
     * @returns {Promise<T>}
     */
    lock<T>(name: string, { ttl, wait, slots, value, signal, ...unknown }: LockOptions, work: (lock: Lock) => T | Promise<T>): Promise<T>;
    /**
     * Writes the key, keeps it alive until `work` has ended, and deletes it.
     * @template T
     * @param {string} key @param {Value} value @param {{ttl?: number}} options
     * @param {(held: HeldKey) => T | Promise<T>} work @returns {Promise<T>}
     */
    hold<T>(key: string, value: Value, { ttl, ...unknown }: {
        ttl?: number;
    }, work: (held: HeldKey) => T | Promise<T>): Promise<T>;
}
