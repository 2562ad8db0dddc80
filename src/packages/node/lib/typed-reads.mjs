// Reads the values of a mapping as booleans, numbers and JSON.

import { isUtf8 } from "node:buffer";
import { KevaError } from "./errors.mjs";

/** @import { TypedReads } from "../keva.mjs" */

const TRUE_WORDS = ["true", "yes", "on", "1"];
const FALSE_WORDS = ["false", "no", "off", "0", ""]; // As for the filter "bool" of templates.
const SPACES = " \t\n\v\f\r";
const INTEGER = /^[+-]?\d+$/;
const DECIMAL = /^[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?$/;

/** @param {string} prefix @param {(key: string) => Buffer | undefined} lookUp @returns {TypedReads} */
export function typedReads(prefix, lookUp) {
  /** @template T @param {(text: string) => T | undefined} parse @param {string} expected */
  function reader(parse, expected) {
    /** @template D @param {string} key @param {D} defaultValue */
    function read(key, defaultValue) {
      const value = lookUp(key);
      if (value === undefined) {
        return defaultValue;
      }
      const parsed = isUtf8(value) ? parse(withoutSpaces(value.toString())) : undefined;
      if (parsed === undefined) {
        // The error does not show the value, which may be a secret.
        throw new KevaError(
          new Map([[prefix + key, `the value must be ${expected}`]]),
          0,
          false,
          "bad-value",
        );
      }
      return parsed;
    }
    return read;
  }

  return {
    getBool: reader(toBool, "a boolean, such as true or false"),
    getInt: reader(toInteger, "an integer, such as 42, between -(2^53) and 2^53"),
    getFloat: reader(toFloat, "a number, such as 0.5"),
    getJson: reader(fromJson, "JSON"),
  };
}

/**
 * Removes the spaces of ASCII at both ends, as Python does. `trim` would also remove others.
 * @param {string} text
 */
function withoutSpaces(text) {
  let start = 0;
  let end = text.length;
  while (start < end && SPACES.includes(text[start])) {
    start += 1;
  }
  while (start < end && SPACES.includes(text[end - 1])) {
    end -= 1;
  }
  return text.slice(start, end);
}

/** @param {string} text */
function toBool(text) {
  const word = text.toLowerCase();
  if (!TRUE_WORDS.includes(word) && !FALSE_WORDS.includes(word)) {
    return undefined;
  }
  return TRUE_WORDS.includes(word);
}

/** @param {string} text */
function toInteger(text) {
  const number = Number(text);
  return INTEGER.test(text) && Number.isSafeInteger(number) ? number : undefined;
}

/** @param {string} text */
function toFloat(text) {
  const number = Number(text);
  return DECIMAL.test(text) && Number.isFinite(number) ? number : undefined;
}

/** @param {string} text */
function fromJson(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
