// The key browser: one level of the key tree, and the value of one key. The selection is kept in the URL fragment, so
// that links, bookmarks and the back button work.

const NAMES = 100;
/** The page size for the request that finds the next name after a folder. */
const PEEK = 4;
/** Longer values are shown in part. */
const SHOWN_BYTES_MAX = 256 << 10;
/** Deeper JSON is not indented further, because the spaces could fill the memory. */
const DEPTH_SHOWN_MAX = 32;
/** The types that a node reports for values stored without a type. */
const GUESSED_TYPES = ["text/plain; charset=utf-8", "application/json; charset=utf-8", "application/octet-stream"];

const rights = JSON.parse(byId("store").dataset.rights);
let isAdministrator = rights.write.includes("");
const isWithin = (text, starts) => starts.some((start) => text.startsWith(start));

/** How many names are shown at most. */
let namesMax = NAMES;
/** The prefix and revision of the names that are shown. */
let listed = { prefix: null, revision: 0 };
/** The key that is shown. */
let item = null;
/** The key being edited, and the revision that the edit is based on (0 for a new key). */
let draft = null;
/** The node cannot reach a majority, so only stale reads work. */
let isCutOff = false;
/** Incremented for each refresh, so that late responses to older ones are dropped. */
let turn = 0;
let stream = null;
let timer = 0;

const addressOf = (prefix, key) => `#${new URLSearchParams(key === undefined ? { prefix } : { prefix, key })}`;
const pathOf = (key) => `/v1/storage/key/${encodeURIComponent(key)}`;
const folderOf = (text) => text.slice(0, text.lastIndexOf("/") + 1);
const mayRead = (prefix) => isWithin(prefix, [...rights.read, ...rights.write]);
const tell = (text) => { byId("notice").textContent = text; };

function selection() {
  const given = new URLSearchParams(location.hash.slice(1));
  const key = given.get("key");
  return { prefix: given.get("prefix") ?? folderOf(key ?? ""), key };
}

/** Sends a request. Throws an error with the node's message if it fails. */
async function ask(path, options) {
  const answer = await request(path, options);
  if (answer.ok || answer.status === 304) return answer;
  const problem = await answer.json().catch(() => ({}));
  throw Object.assign(new Error(problem.detail ?? answer.statusText), { status: answer.status, code: problem.code, applied: problem.applied });
}

/** Reads linearizably, and falls back to a stale read if no majority is reachable. */
async function read(path, parameters, headers) {
  const target = (more) => `${path}?${new URLSearchParams({ ...parameters, ...more })}`;
  try {
    if (!isCutOff) return await ask(target({ timeout: "2s" }), { headers });
  } catch (error) {
    if (error.status !== 503) throw error;
    isCutOff = true;
  }
  return ask(target({ consistency: "stale" }), { headers });
}

/**
 * Lists the names that begin with `prefix`, each up to its next "/". A folder is skipped with one request, however many
 * keys it has. `goesOn` receives the partial result and returns whether to continue.
 */
async function readNames(prefix, goesOn) {
  if (!mayRead(prefix)) {
    const starts = new Set([...rights.read, ...rights.write].filter((start) => start.startsWith(prefix)));
    return { names: [...starts].sort().map((start) => ({ prefix: start })), hasMore: false };
  }
  const names = [];
  let revision;
  const limit = () => Math.min(1000, namesMax - names.length + 1);
  for (let range = { limit: limit() }; ; ) {
    const answer = await read("/v1/storage/keys", { prefix, ...range }, { Accept: "application/json" });
    const page = await answer.json();
    revision ??= page.revision;
    let folder;
    for (const entry of page.keys) {
      const end = entry.key.indexOf("/", prefix.length) + 1;
      if (end > 0 && entry.key.slice(0, end) === folder) continue;
      if (names.length === namesMax) return { names, revision, hasMore: true };
      folder = end > 0 ? entry.key.slice(0, end) : undefined;
      names.push(folder === undefined ? entry : { prefix: folder });
    }
    if (page.next === null) return { names, revision, hasMore: false };
    if (!goesOn({ names, revision, hasMore: false })) return { names, revision, hasMore: true };
    // "0" is the character after "/".
    range = folder === undefined ? { after: page.next, limit: limit() } : { start: `${folder.slice(0, -1)}0`, limit: PEEK };
  }
}

function showNames(prefix, { names, revision, hasMore }, key) {
  const base = folderOf(prefix);
  const news = listed.prefix === prefix ? names.filter((entry) => entry.revision > listed.revision) : [];
  const rows = names.map((entry) => {
    const link = make("a", { href: entry.key === undefined ? addressOf(entry.prefix) : addressOf(prefix, entry.key) });
    const name = entry.key ?? entry.prefix;
    link.textContent = name.slice(base.length) || name;
    if (entry.key !== undefined && entry.key === key) link.setAttribute("aria-current", "true");
    // Highlighting is useless if many keys change at once.
    if (news.length <= 5 && news.includes(entry)) link.className = "fresh";
    return make("li", {}, link);
  });
  const focused = byId("names").contains(document.activeElement) && document.activeElement.hash;
  byId("names").replaceChildren(...rows);
  if (focused) [...byId("names").querySelectorAll("a")].find((link) => link.hash === focused)?.focus();
  byId("more").hidden = !hasMore;
  listed = { prefix, revision: revision ?? 0 };

  const folders = base.split("/").slice(0, -1);
  const steps = folders.map((name, depth) => {
    const start = `${folders.slice(0, depth + 1).join("/")}/`;
    return make("a", { href: addressOf(start), textContent: `${name}/` });
  });
  byId("path").replaceChildren(make("a", { href: addressOf(""), textContent: "All keys" }), " ", ...steps);
  const nothing = revision === undefined ? " You may not read them." : " There are no such keys.";
  if (names.length === 0) byId("path").append(nothing);
}

/** Reads a key. Returns the same object as before if the key has not changed. */
async function readItem(key) {
  const known = item?.key === key && item.revision ? { "If-None-Match": `"${item.revision}"` } : {};
  const answer = await read(pathOf(key), {}, known);
  if (answer.status === 304) return item;
  const ttlSeconds = answer.headers.get("Keva-TTL");
  return {
    key,
    // 0: there is no such key.
    revision: answer.status === 204 ? 0 : Number(/\d+/.exec(answer.headers.get("ETag"))[0]),
    type: answer.headers.get("Content-Type"),
    endsAt: ttlSeconds && Date.now() + ttlSeconds * 1000,
    bytes: new Uint8Array(await answer.arrayBuffer()),
  };
}

/** Returns `null` if the bytes are not UTF-8. */
function textOf(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

/** A text field turns every line end into "\n", so text with mixed line ends cannot be edited without changing it. */
const hasCrLf = (text) => /\r\n/.test(text) && !/(^|[^\r])\n/.test(text);
const isEditable = (text) => !/\r/.test(text) || (hasCrLf(text) && !/\r(?!\n)/.test(text));

function isJson(text) {
  try {
    return typeof JSON.parse(text) === "object";
  } catch {
    return false;
  }
}

/** Indents JSON. Numbers are not parsed, because that could change their last digits. */
function indented(json) {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, DEPTH_SHOWN_MAX))}`;
  return json.replace(/"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (part) => {
    if (part.startsWith('"')) return part;
    const mark = part.replace(/\s+/g, "");
    if (mark === ":") return ": ";
    if (mark === ",") return mark + line();
    if (mark === "{" || mark === "[") return (depth += 1, mark + line());
    if (mark === "}" || mark === "]") return (depth -= 1, line() + mark);
    return mark;
  });
}

/** A hex dump with sixteen bytes per line: offset, hex digits, ASCII. */
function dump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const digits = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const signs = row.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${digits.padEnd(47)}  ${signs}`);
  }
  return lines.join("\n");
}

function showItem(next) {
  const isOther = next?.key !== item?.key;
  if (next === item) return;
  item = next;
  byId("item").hidden = item === null;
  if (item === null) return;
  const text = textOf(item.bytes);
  const [asText, asJson] = byId("form").options;
  asText.disabled = text === null;
  asJson.disabled = text === null || !isJson(text);
  if (isOther || byId("form").selectedOptions[0].disabled) {
    byId("form").value = !asJson.disabled ? "json" : text === null ? "bytes" : "text";
  }
  byId("key").textContent = item.key;
  const isThere = item.revision > 0;
  const mayWrite = isWithin(item.key, rights.write);
  byId("value").hidden = byId("tools").hidden = !isThere;
  byId("edit").hidden = !mayWrite || text === null || !isEditable(text);
  byId("delete").hidden = !mayWrite;
  Object.assign(byId("download"), { href: pathOf(item.key), download: item.key.split("/").pop() || "value" });
  showAbout();
  showValue();
  if (isOther) byId("key").focus();
}

function showAbout() {
  if (!item) return;
  const seconds = Math.max(0, Math.ceil((item.endsAt - Date.now()) / 1000));
  const expiry = item.endsAt ? `, deleted in ${ttlInWords(seconds)}` : "";
  const size = `${item.bytes.length.toLocaleString("en")} bytes`;
  const text = item.revision ? `${size}, ${item.type}, revision ${item.revision}${expiry}` : "This key does not exist.";
  if (byId("about").textContent !== text) byId("about").textContent = text;
}

function ttlInWords(seconds) {
  const [unit, length] = [["days", 86400], ["hours", 3600], ["minutes", 60]].find(([, length]) => seconds >= 2 * length) ?? ["seconds", 1];
  return `${Math.floor(seconds / length)} ${unit}`;
}

function showValue() {
  const form = byId("form").value;
  const isCut = item.bytes.length > SHOWN_BYTES_MAX;
  const bytes = item.bytes.subarray(0, SHOWN_BYTES_MAX);
  const text = form === "bytes" ? dump(bytes) : isCut ? new TextDecoder().decode(bytes) : textOf(bytes);
  const isIndented = form === "json" && !isCut;
  byId("value").className = form;
  byId("value").textContent = (isIndented ? indented(text) : text) + (isCut ? "\n… Download the value to see the rest." : "");
}

/** Reads and shows what the URL selects, and refreshes when it changes. */
async function show() {
  const { prefix, key } = selection();
  const own = ++turn;
  const began = performance.now();
  stream?.close();
  clearTimeout(timer);
  if (document.activeElement !== byId("prefix")) byId("prefix").value = prefix;
  const isOther = prefix !== listed.prefix;
  const preview = (names) => {
    if (own === turn && isOther) showNames(prefix, names, key);
    return own === turn;
  };
  try {
    const [names, next] = await Promise.all([readNames(prefix, preview), key === null ? null : readItem(key)]);
    if (own !== turn) return;
    showNames(prefix, names, key);
    showItem(next);
    byId("stale").hidden = !isCutOff;
    if (isCutOff) {
      timer = setTimeout(waitForMajority, 2000);
    } else if (names.revision !== undefined) {
      follow(prefix, names.revision, 5 * (performance.now() - began));
    }
  } catch (error) {
    if (own !== turn) return;
    if (item?.key !== key) showItem(null);
    tell(error.message);
    // Client errors are not retried: the browser might prompt for a token each time.
    if (!(error.status < 500)) timer = setTimeout(show, 3000);
  }
}

async function waitForMajority() {
  const answer = await request("/readyz").catch(() => ({ ok: false }));
  if (answer.ok) isCutOff = false;
  show();
}

/**
 * Waits for the next change, then reads everything again. The stream is closed at its first event, so that an open page
 * does not receive every write of a busy cluster.
 */
function follow(prefix, since, restMs) {
  const from = performance.now();
  const own = new EventSource(`${location.origin}/v1/storage/keys?watch&${new URLSearchParams({ prefix, since })}`);
  stream = own;
  const renewLater = () => {
    own.close();
    timer = setTimeout(show, Math.max(0, from + Math.max(500, restMs) - performance.now()));
  };
  for (const name of ["put", "delete", "expire", "reset"]) own.addEventListener(name, renewLater);
  // The browser has stopped reconnecting, for example because a proxy reports that the node is down.
  own.addEventListener("error", () => own.readyState === EventSource.CLOSED && renewLater());
}

function openEditor(from) {
  // Keep the text that the user has typed.
  if (draft) return byId("draft").focus();
  draft = { key: from?.key, revision: from?.revision ?? 0, type: from?.type };
  byId("editor-title").textContent = from ? "Edit" : "New key";
  byId("draft-key").value = from?.key ?? selection().prefix;
  byId("draft-key").readOnly = from !== null;
  const text = from ? textOf(from.bytes) : "";
  draft.hasCrLf = hasCrLf(text);
  byId("draft").value = text;
  const seconds = from?.endsAt ? Math.ceil((from.endsAt - Date.now()) / 1000) : 0;
  byId("ttl").value = seconds > 0 ? `${seconds}s` : "";
  byId("editor").hidden = false;
  byId(from ? "draft" : "draft-key").focus();
}

function closeEditor() {
  byId("editor").hidden = true;
  draft = null;
  tell("");
  byId(item?.revision ? "edit" : "new").focus();
}

async function save() {
  // Ignore the second click of a double click.
  if (draft.isSaving) return;
  const sent = draft;
  sent.isSaving = true;
  // An input element drops line breaks, so the original key is used if there is one.
  const key = draft.key ?? byId("draft-key").value;
  const ttl = byId("ttl").value;
  const text = draft.hasCrLf ? byId("draft").value.replaceAll("\n", "\r\n") : byId("draft").value;
  const headers = draft.revision ? { "If-Match": `"${draft.revision}"` } : { "If-None-Match": "*" };
  if (draft.type && !GUESSED_TYPES.includes(draft.type)) headers["Content-Type"] = draft.type;
  const body = new TextEncoder().encode(text);
  tell("Saving …");
  const refusal = await refusalOf(`${pathOf(key)}${ttl && `?ttl=${ttl}`}`, { method: "PUT", headers, body });
  const { prefix } = selection();
  history.pushState(null, "", addressOf(key.startsWith(prefix) && mayRead(prefix) ? prefix : folderOf(key), key));
  await show();
  sent.isSaving = false;
  if (refusal?.status === 412 && draft && item?.key === key) {
    draft.revision = item.revision;
    return tell("Not saved: the key was changed in the meantime. Its current value is shown above; Save again to replace it.");
  }
  if (!refusal) closeEditor();
  tell(refusal ? `${isRefused(refusal) ? "Not" : "Possibly"} saved: ${refusal.message}` : "Saved.");
}

/** Sends a write. Returns the error, or `null` on success. */
const refusalOf = (path, options) => ask(path, options).then(() => null, (error) => error);
/** Whether the write certainly had no effect. */
const isRefused = ({ status, applied }) => status < 500 || applied === "no";

async function remove() {
  const { key, revision } = item;
  if (!confirm(`Delete ${key}?`)) return;
  const refusal = await refusalOf(pathOf(key), { method: "DELETE", headers: { "If-Match": `"${revision}"` } });
  await show();
  const reason = refusal?.status === 412 ? "the key was changed in the meantime; check its new value" : refusal?.message;
  tell(reason ? `${isRefused(refusal) ? "Not" : "Possibly"} deleted: ${reason}` : "Deleted.");
}

/**
 * Provokes a 401, so that the browser prompts for a token. No node has a space as its name, so the request changes nothing,
 * and only an administrator gets as far as 400. Other rights are unknown until the node refuses a request.
 */
async function logIn() {
  const refusal = await refusalOf("/v1/cluster/leader?to=%20", { method: "POST" });
  if (refusal?.code === "https-needed") {
    return location.assign(Object.assign(new URL(location), { protocol: "https:", port: location.port || 80 }));
  }
  if (refusal?.status === 401) return tell(refusal.message);
  Object.assign(rights, { write: [""], anonymous: false });
  isAdministrator = refusal?.status === 400;
  addButtons(document);
  offerWhatIsAllowed();
  show();
}

function offerWhatIsAllowed() {
  byId("new").hidden = rights.write.length === 0;
  byId("log-in").hidden = !rights.anonymous || rights.write.includes("");
}

addEventListener("hashchange", () => {
  namesMax = NAMES;
  tell("");
  show();
});
/** A hidden page closes its stream, because browsers allow only a few connections to a node. */
document.addEventListener("visibilitychange", () => {
  if (!document.hidden) return show();
  stream?.close();
  clearTimeout(timer);
});
byId("search").addEventListener("submit", (event) => event.preventDefault());
byId("prefix").addEventListener("input", () => {
  history.replaceState(null, "", addressOf(byId("prefix").value));
  namesMax = NAMES;
  show();
});
byId("more").addEventListener("click", () => {
  namesMax *= 4;
  show();
});
byId("form").addEventListener("change", showValue);
byId("new").addEventListener("click", () => openEditor(null));
byId("edit").addEventListener("click", () => openEditor(item));
byId("delete").addEventListener("click", remove);
byId("cancel").addEventListener("click", closeEditor);
byId("editor").addEventListener("submit", (event) => {
  event.preventDefault();
  save();
});
byId("item").addEventListener("keydown", (event) => {
  if (event.key === "Escape") byId("names").querySelector("[aria-current]")?.focus();
});
setInterval(showAbout, 1000);
byId("log-in").addEventListener("click", logIn);
offerWhatIsAllowed();
byId("store").hidden = false;
show();
