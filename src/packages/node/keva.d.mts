export class KevaError extends Error {
    /** @param {Map<string, string>} errors @param {number} status @param {boolean} maybeApplied */
    constructor(errors: Map<string, string>, status: number, maybeApplied: boolean, code?: string);
    status: number;
    maybeApplied: boolean;
    code: string;
}
/** Another client still holds the lock at the end of the wait. */
export class LockTimeout extends KevaError {
}
/** A client for one cluster. */
export class Keva {
    /**
     * The client follows later changes of the file. `nodes` replace those that the file names.
     * @param {string} path @param {{nodes?: string[], timeout?: number}} options
     */
    static fromAccessFile(path: string, { nodes, timeout }?: {
        nodes?: string[];
        timeout?: number;
    }): Keva;
    /**
     * Uses KEVA_ACCESS_FILE and KEVA_ENDPOINT, as the keva command does.
     * @param {{timeout?: number}} options
     */
    static fromEnvironment({ timeout }?: {
        timeout?: number;
    }): Keva;
    /** @param {string[]} nodes @param {{token?: string | null, caFile?: string, timeout?: number}} options */
    constructor(nodes: string[], { token, caFile, timeout }?: {
        token?: string | null;
        caFile?: string;
        timeout?: number;
    });
    nodes: string[];
    current: number;
    /** @type {Record<string, string>} */
    headers: Record<string, string>;
    /** @type {Buffer | undefined} */
    ca: Buffer | undefined;
    timeoutMs: number;
    /** @param {string} key @param {RequestParameters} parameters */
    get(key: string, parameters?: RequestParameters): Promise<Answer | null>;
    /** @param {string} key @param {Value} value @param {RequestParameters} parameters */
    put(key: string, value: Value, parameters?: RequestParameters): Promise<number>;
    /** @param {string} key @param {RequestParameters} parameters */
    delete(key: string, parameters?: RequestParameters): Promise<void>;
    /** @param {string} key @param {number | bigint} amount @param {RequestParameters} parameters */
    add(key: string, amount: number | bigint, parameters?: RequestParameters): Promise<bigint>;
    /**
     * Any request of the API except a watch. It tries the next node if one fails.
     * @param {string} method @param {string} path @param {Value | null} body @param {RequestParameters} parameters
     */
    request(method: string, path: string, body?: Value | null, parameters?: RequestParameters): Promise<Answer>;
    /**
     * The keys that begin with `prefix`, sorted. Each page is read at its own revision.
     * @param {string} prefix @param {CallOptions} options @returns {AsyncGenerator<Item, void, void>}
     */
    list(prefix?: string, { timeout }?: CallOptions): AsyncGenerator<Item, void, void>;
    /**
     * Runs `then` if all conditions are true, and else `otherwise`. A value may be text or bytes.
     * @param {Step[]} conditions @param {Step[]} then @param {Step[]} otherwise @param {CallOptions} options
     * @returns {Promise<Outcome>}
     */
    transaction(conditions: Step[], then: Step[], otherwise?: Step[], { timeout }?: CallOptions): Promise<Outcome>;
    /**
     * The changes after the revision `since`. By default: "reset", all keys, "sync", and the changes.
     * @param {({key: string, prefix?: undefined} | {prefix: string, key?: undefined})
     *   & {since?: number, signal?: AbortSignal}} options
     * @returns {AsyncGenerator<WatchEvent, void, void>}
     */
    watch({ key, prefix, since, signal }: ({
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
     * @param {string} prefix @param {{signal?: AbortSignal}} options @returns {Promise<LiveMapping>}
     */
    mapping(prefix: string, { signal }?: {
        signal?: AbortSignal;
    }): Promise<LiveMapping>;
    /**
     * Waits in line for up to `wait` seconds, and holds the lock until `work` has ended.
     * @template T
     * @param {string} name @param {LockOptions} options @param {(lock: Lock) => T | Promise<T>} work
     * @returns {Promise<T>}
     */
    lock<T>(name: string, { ttl, wait, signal }: LockOptions, work: (lock: Lock) => T | Promise<T>): Promise<T>;
}
export type Answer = {
    status: number;
    value: Buffer;
    revision: number;
};
export type Value = string | Uint8Array | ArrayBuffer | DataView;
/**
 * A number is in seconds.
 */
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
/**
 * Times are in seconds.
 */
export type LockOptions = {
    ttl?: number;
    wait?: number | null;
    signal?: AbortSignal;
};
/**
 * Parameters of the API. True sets a flag, and false omits it. A number for a time is in seconds.
 */
export type RequestParameters = Record<string, string | number | bigint | boolean | null | undefined>;
/**
 * Parameters of the API. True sets a flag, and false omits it. A number for a time is in seconds.
 */
export type Query = Record<string, string | number>;
/**
 * Parameters of the API. True sets a flag, and false omits it. A number for a time is in seconds.
 */
export type Origin = {
    node: string;
    cluster: string | undefined;
};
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
/**
 * It counts as lost after two thirds of its TTL without a renewal.
 */
export type Lock = {
    name: string;
    value: string;
    /**
     * True in a transaction while the key is this holder's.
     */
    condition: Step;
    fencingNumber: number;
    /**
     * Aborts when the lock counts as lost, or when the caller's signal aborts.
     */
    signal: AbortSignal;
    isHeld: () => boolean;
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
     * False if it is closed first.
     */
    waitForChange: (revision: number) => Promise<boolean>;
    close: () => void;
};
/**
 * The keys below a prefix, without the prefix. In an outage, it keeps their last values.
 */
export type LiveMapping = ReadonlyMap<string, Buffer> & Readonly<LiveMappingState>;
