// Values as bytes, as text and as JSON.

/** @import {EncodedValue} from "../base/api.js" */

/** Deeper JSON is not indented further, because the spaces could fill the memory. */
const INDENT_DEPTH_MAX = 32;
const DUMP_LINE_BYTES = 16;

/** `null` if the bytes are not UTF-8 text. @param {Uint8Array} bytes */
export function textOf(bytes) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    return text.includes("\0") ? null : text;
  } catch {
    return null;
  }
}

/** `null` if the value is not there. @param {EncodedValue} encoded */
export function bytesOf({ value, value_base64 }) {
  if (value_base64 !== undefined) {
    return Uint8Array.from(atob(value_base64), (character) => character.charCodeAt(0));
  }
  return value === undefined ? null : new TextEncoder().encode(value);
}

/** The node encodes equal values in the same way. `undefined` is a missing key. @param {EncodedValue | undefined} one @param {EncodedValue | undefined} other */
export function hasSameValue(one, other) {
  return one?.value === other?.value && one?.value_base64 === other?.value_base64;
}

/** A text field turns each line end into "\n". `null`: they are mixed, so an edit would change them. @param {string} text */
export function lineEndOf(text) {
  if (!text.includes("\r")) {
    return "\n";
  }
  return /[\r\n]/.test(text.replaceAll("\r\n", "")) ? null : "\r\n";
}

/** What is wrong with the JSON, or `null`. @param {string} text */
export function jsonProblem(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

/** Indents valid JSON. Numbers are not parsed, because that could change their last digits. @param {string} json */
export function indented(json) {
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, INDENT_DEPTH_MAX))}`;
  return json.replace(/"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (part) => {
    const mark = part.startsWith('"') ? part : part.replace(/\s+/g, "");
    if (mark === "{" || mark === "[") {
      depth += 1;
      return mark + newLine();
    }
    if (mark === "}" || mark === "]") {
      depth -= 1;
      return newLine() + mark;
    }
    if (mark === ",") {
      return mark + newLine();
    }
    return mark === ":" ? ": " : mark;
  });
}

/** Lines of offset, hexadecimal digits and ASCII. @param {Uint8Array} bytes */
export function hexDump(bytes) {
  const lines = [];
  for (let offset = 0; offset < bytes.length; offset += DUMP_LINE_BYTES) {
    const row = [...bytes.subarray(offset, offset + DUMP_LINE_BYTES)];
    const digits = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const characters = row
      .map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : "."))
      .join("");
    lines.push(
      `${offset.toString(16).padStart(6, "0")}  ${digits.padEnd(3 * DUMP_LINE_BYTES)} ${characters}`,
    );
  }
  return lines.join("\n");
}
