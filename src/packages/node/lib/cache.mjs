// The cache file of a mapping: a line with a checksum, and a line of JSON. Python has the same format.

import { randomUUID } from "node:crypto";
import { closeSync, fsyncSync, openSync, renameSync, rmSync, writeFileSync } from "node:fs";
import fs from "node:fs/promises";
import { dirname, resolve as resolvePath } from "node:path";
import { crc32 } from "node:zlib";
import { decodeValue } from "./encoding.mjs";
import { warn } from "./errors.mjs";

const CACHE_MAGIC = "keva-mapping-cache ";
const CACHE_BYTES_MAX = 500 << 20; // A string cannot be much longer.
const WRITABLE_BY_OTHERS = 0o022; // By the group, or by all users.
const READABLE_BY_OTHERS = 0o044;
const PRIVATE_MODE = 0o600;
const NEW_PRIVATE_FILE = { flag: "wx", mode: PRIVATE_MODE, flush: true };
// An open follows no symbolic link, and does not block on a named pipe.
const CAREFUL_FLAGS = fs.constants.O_NOFOLLOW | fs.constants.O_NONBLOCK;

/** All keys of a mapping, without its prefix, and their revision. */
export class Keys {
  /** @param {number} revision @param {ReadonlyMap<string, Buffer>} values */
  constructor(revision, values) {
    this.revision = revision;
    this.values = values;
  }

  /** @param {Keys} other */
  hasValuesOf(other) {
    if (this.values.size !== other.values.size) {
      return false;
    }
    return this.values.entries().every(([key, value]) => other.values.get(key)?.equals(value));
  }
}

/** A cache that cannot be used, and that the next save replaces. */
class BadCache extends Error {}

/** Loads and saves the last keys of a mapping. A problem with the file is only a warning. */
export class CacheFile {
  /** @type {Keys | undefined} */ saved;
  isForeign = false; // The user may need that file, so it is never overwritten.
  hasWarned = false;
  isClosed = false;

  /** @param {string} path @param {string} prefix */
  constructor(path, prefix) {
    this.path = resolvePath(path);
    this.prefix = prefix;
    this.backgroundPath = this.newTemporaryPath();
  }

  async load() {
    try {
      this.saved = this.decode(await this.read());
    } catch (error) {
      const { code, message } = /** @type {NodeJS.ErrnoException} */ (error);
      if (error instanceof BadCache) {
        warn(`cannot use the cache ${this.path}: ${message}; the next values will replace it`);
      } else if (code !== "ENOENT") {
        this.isForeign = true;
        warn(`cannot use the cache ${this.path}: ${message}; remove it, or name another file`);
      }
    }
    return this.saved;
  }

  read() {
    return withFile(this.path, fs.constants.O_RDONLY | CAREFUL_FLAGS, async (file) => {
      const status = await file.stat();
      if (!status.isFile() || status.size > CACHE_BYTES_MAX) {
        throw new Error("it is not the cache of a mapping");
      }
      const content = await file.readFile();
      // A crash can leave a part of the file, or zeros.
      const beginning = content.toString("latin1", 0, CACHE_MAGIC.length);
      if (!CACHE_MAGIC.startsWith(beginning) && content.some((byte) => byte !== 0)) {
        throw new Error("it is not the cache of a mapping");
      }
      const user = process.geteuid?.();
      if (user !== undefined && (status.uid !== user || (status.mode & WRITABLE_BY_OTHERS) !== 0)) {
        throw new BadCache("another user can write it");
      }
      if ((status.mode & READABLE_BY_OTHERS) !== 0) {
        await file.chmod(PRIVATE_MODE).catch(() => {}); // The file system may be read-only.
      }
      return content;
    });
  }

  /** @param {Buffer} content */
  decode(content) {
    const bodyStart = content.indexOf("\n") + 1;
    const body = content.subarray(bodyStart);
    if (content.toString("latin1", 0, bodyStart) !== cacheHeader(body)) {
      throw new BadCache("it is damaged");
    }
    const fields = JSON.parse(body.toString());
    if (fields.prefix !== this.prefix) {
      throw new BadCache(`it is for the prefix "${fields.prefix}", and each prefix needs its own file`);
    }
    const values = new Map();
    for (const item of fields.keys) {
      values.set(item.key, decodeValue(item));
    }
    return new Keys(fields.revision, values);
  }

  /** @param {Keys} keys */
  encode(keys) {
    const items = Array.from(keys.values, ([key, value]) => ({
      key,
      value_base64: value.toString("base64"),
    }));
    const fields = { prefix: this.prefix, revision: keys.revision, keys: items };
    const body = Buffer.from(`${JSON.stringify(fields)}\n`);
    const content = Buffer.concat([Buffer.from(cacheHeader(body)), body]);
    if (content.length > CACHE_BYTES_MAX) {
      throw new Error(`it would have more than ${CACHE_BYTES_MAX} bytes`);
    }
    return content;
  }

  /** Several processes may share the cache. */
  newTemporaryPath() {
    return `${this.path}.${randomUUID().replaceAll("-", "")}.part`;
  }

  /** @param {Keys} keys */
  needsSave(keys) {
    const isSaved = this.saved?.revision === keys.revision && this.saved.hasValuesOf(keys);
    return !isSaved && !this.isForeign && !this.isClosed;
  }

  /** Returns false if the save must be tried again. @param {Keys} keys */
  async save(keys) {
    if (!this.needsSave(keys)) {
      return true;
    }
    try {
      await fs.writeFile(this.backgroundPath, this.encode(keys), NEW_PRIVATE_FILE);
      if (this.isClosed) {
        await fs.rm(this.backgroundPath);
        return true;
      }
      await fs.rename(this.backgroundPath, this.path);
    } catch (error) {
      await fs.rm(this.backgroundPath).catch(() => {});
      if (!this.isClosed) {
        this.noteFailure(keys, /** @type {Error} */ (error));
      }
      return false;
    }
    // Not every system can sync a folder.
    await withFile(dirname(this.path), fs.constants.O_RDONLY, (folder) => folder.sync()).catch(() => {});
    this.saved = keys;
    this.hasWarned = false;
    return true;
  }

  /** The last save. It blocks, because the program may exit at once. @param {Keys} keys */
  close(keys) {
    const needsSave = this.needsSave(keys);
    this.isClosed = true;
    if (!needsSave) {
      return;
    }
    const temporary = this.newTemporaryPath();
    try {
      // Without its file, a save in progress cannot bring older values back.
      rmSync(this.backgroundPath, { force: true });
      writeFileSync(temporary, this.encode(keys), NEW_PRIVATE_FILE);
      renameSync(temporary, this.path);
    } catch (error) {
      ignoreFailure(() => rmSync(temporary));
      this.noteFailure(keys, /** @type {Error} */ (error));
      return;
    }
    ignoreFailure(() => syncFile(dirname(this.path), fs.constants.O_RDONLY));
  }

  /**
   * Empties an outdated file, so that an outage brings no older values back. Its folder may be read-only.
   * @param {Keys} keys @param {Error} error
   */
  noteFailure(keys, error) {
    if (this.saved !== undefined && !this.saved.hasValuesOf(keys)) {
      ignoreFailure(() => {
        syncFile(this.path, fs.constants.O_WRONLY | fs.constants.O_TRUNC | CAREFUL_FLAGS);
        this.saved = undefined;
      });
    }
    if (!this.hasWarned) {
      const advice = "fix that, or these values may be missing in an outage";
      warn(`cannot write the cache ${this.path}: ${error.message}; ${advice}`);
    }
    this.hasWarned = true;
  }
}

/** @param {() => void} step */
function ignoreFailure(step) {
  try {
    step();
  } catch {
    // The step is only an improvement.
  }
}

/** @param {string} path @param {number} flags */
function syncFile(path, flags) {
  const descriptor = openSync(path, flags);
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

/** @param {Buffer} body */
function cacheHeader(body) {
  return `${CACHE_MAGIC}1 ${crc32(body).toString(16).padStart(8, "0")}\n`;
}

/** @template T @param {string} path @param {number} flags @param {(file: fs.FileHandle) => Promise<T>} work */
async function withFile(path, flags, work) {
  const file = await fs.open(path, flags);
  try {
    return await work(file);
  } finally {
    await file.close();
  }
}
