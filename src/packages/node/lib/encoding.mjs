// Converts keys, values and parameters to the forms of the API, and back.

import { types } from "node:util";
import { duration } from "./clock.mjs";

/** @import { Item, RequestParameters, Step } from "../keva.mjs" */

const TIME_PARAMETERS = ["ttl", "wait", "timeout"];
const NUMBER_PARAMETERS = ["if_rev", "add", "rev", "slots"]; // Without one, a request means something else.

/** @param {string} key */
export function keyPath(key) {
  return `/v1/storage/key/${encodeURIComponent(key)}`;
}

/**
 * Copies a value into a Buffer, so that a retry sends the same bytes.
 * @param {any} value @returns {Buffer}
 */
export function toBytes(value) {
  if (types.isAnyArrayBuffer(value)) {
    return Buffer.from(new Uint8Array(value));
  }
  if (types.isDataView(value) || (types.isTypedArray(value) && value.BYTES_PER_ELEMENT === 1)) {
    return Buffer.from(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
  }
  const text = value[Symbol.toPrimitive]?.("string") ?? value.valueOf?.();
  if (typeof text === "string") {
    return Buffer.from(text);
  }
  // Buffer.from makes a byte of any item in a list, so it must give the same items back.
  const list = value.type === "Buffer" ? value.data : value;
  const isEmptyList = Array.isArray(value) && value.length === 0;
  if ((Array.isArray(list) || types.isTypedArray(list)) && !isEmptyList) {
    const bytes = Buffer.from(/** @type {number[]} */ (list));
    if (bytes.every((byte, index) => byte === list[index])) {
      return bytes;
    }
  }
  throw valueError();
}

export function valueError() {
  return new TypeError("a value is text or bytes; convert it, for example with JSON.stringify");
}

/** @param {string} name @param {unknown} value */
export function parameterError(name, value) {
  return new TypeError(`${name} cannot be ${value}; give its value, or leave it out`);
}

/** @param {string} queryText @param {RequestParameters} parameters */
export function encodeQuery(queryText, parameters) {
  const query = Object.fromEntries(new URLSearchParams(queryText));
  for (const [name, value] of Object.entries(parameters ?? {})) {
    const text = parameterText(name, value);
    if (text !== undefined) {
      query[name] = text;
    }
  }
  return query;
}

/**
 * Formats a parameter for the query. Returns undefined if the parameter is to be left out.
 * @param {string} name @param {RequestParameters[string]} value
 */
export function parameterText(name, value) {
  const isMissing = value === undefined || value === null;
  if (TIME_PARAMETERS.includes(name)) {
    if (isMissing || (name === "wait" && value === 0)) {
      return undefined;
    }
    if (typeof value === "number" || typeof value === "bigint") {
      return duration(Number(value) * 1000);
    }
  }
  if (isMissing || (typeof value === "boolean" && NUMBER_PARAMETERS.includes(name))) {
    throw parameterError(name, value);
  }
  if (typeof value === "boolean") {
    return value ? "" : undefined;
  }
  return String(value);
}

/** @param {Step[]} steps */
export function encodeSteps(steps) {
  const encoded = steps.map(({ value, ...step }) => {
    if (typeof step.ttl === "number" || typeof step.ttl === "bigint") {
      step.ttl = parameterText("ttl", step.ttl);
    }
    if (ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value)) {
      return { ...step, value_base64: toBytes(value).toString("base64") };
    }
    return { ...step, value };
  });
  // JSON.stringify has no form for a bigint, so it gets one as text, and the quotes are removed.
  const text = JSON.stringify(encoded, (_, value) => (typeof value === "bigint" ? String(value) : value));
  return text.replace(/"(by|rev|count)":"(-?\d+)"/g, '"$1":$2');
}

/** @param {Record<string, any>} fields */
export function decodeValue(fields) {
  if ("value_base64" in fields) {
    return unpooled(Buffer.from(fields.value_base64, "base64"));
  }
  return unpooled(Buffer.from(fields.value ?? ""));
}

/**
 * Returns the bytes in memory of their own. A small Buffer is a slice of Node's pool, and would keep a whole
 * block of 8 KiB alive.
 * @param {Buffer} bytes @returns {Buffer}
 */
export function unpooled(bytes) {
  if (bytes.length === bytes.buffer.byteLength) {
    return bytes;
  }
  const copy = Buffer.alloc(bytes.length);
  copy.set(bytes);
  return copy;
}

/** @param {Buffer} body @returns {Record<string, any>} */
export function parseFields(body) {
  try {
    return Object(JSON.parse(body.toString()));
  } catch {
    return {};
  }
}

/** @param {Record<string, any>} fields @returns {Item} */
export function decodeItem(fields) {
  return { key: fields.key, value: decodeValue(fields), revision: fields.revision };
}

/**
 * The keys of a streamed listing. Undefined if its last line, which has their number, is missing.
 * @param {Buffer} body
 */
export function decodeListing(body) {
  /** @type {Item[]} */
  const items = [];
  let start = 0;
  for (let end = body.indexOf("\n"); end !== -1; end = body.indexOf("\n", start)) {
    const fields = parseFields(body.subarray(start, end));
    if (!("key" in fields)) {
      return fields.count === items.length ? items : undefined;
    }
    items.push(decodeItem(fields));
    start = end + 1;
  }
  return undefined;
}

/** @param {string} text */
export function splitList(text) {
  return text.split(/[,\s]+/).filter((word) => word !== "");
}
