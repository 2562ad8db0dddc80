// The view "Access": the tokens and their rights. A new token is made in the browser, and the cluster gets only its hash.

import { ask, connection } from "../base/api.js";
import { button, code, emptyState, field, focusHeading, make, nameInput, renew, table } from "../base/dom.js";
import { helpLink } from "../base/links.js";
import { keepCurrent } from "../base/live.js";
import { act, confirmAction, tell } from "../base/notices.js";
import { logIn, viewer } from "../base/session.js";

/** @typedef {{read: string[], write: string[]}} Rights */
/** @typedef {Rights & {name: string, source: string}} Token */

const TOKEN_BYTES = 32;
/** @type {[string, string][]} */
const TOKEN_COLUMNS = [
  ["Token", "who"],
  ["May read", "rights"],
  ["May write", "rights"],
  ["Stored in", "verb extra"],
  ["Actions", "action pair"],
];

/** The access files of new tokens. They stay until they are closed, even while another view is shown. */
const newFiles = make("div", { class: "stack" });

/** @param {string[]} prefixes */
function rightsCell(prefixes) {
  const parts = prefixes.map((prefix) =>
    prefix ? code(prefix) : make("span", { class: "badge" }, "all keys"),
  );
  return make("td", { class: "rights" }, ...parts);
}

/** Says what a token may do, as in "read app/, and write and read all keys". @param {Rights} rights */
function describeRights({ read, write }) {
  const named = (/** @type {string[]} */ prefixes) =>
    prefixes.includes("") ? "all keys" : prefixes.join(", ");
  const parts = [];
  if (read.length > 0) {
    parts.push(`read ${named(read)}`);
  }
  if (write.length > 0) {
    parts.push(`write and read ${named(write)}`);
  }
  return parts.join(", and ") || "use no keys";
}

/** @param {string} name @param {() => void} refresh */
function removeToken(name, refresh) {
  return act("removed", async () => {
    const details = "Clients that use it are refused within a second. This cannot be undone.";
    const agrees = await confirmAction(`Remove the token ${name}?`, "Remove", details);
    if (agrees) {
      await ask(`/v1/access/${encodeURIComponent(name)}`, {}, { method: "DELETE" }).finally(refresh);
      return `The token ${name} was removed.`;
    }
  });
}

/** The client keeps its token. @param {Token} token @param {() => void} refresh */
function changeRights(token, refresh) {
  const { name } = token;
  return act("changed", async () => {
    const read = prefixesField("May read", "for example app/", token.read);
    const write = prefixesField("May write and read", "for example visits/", token.write);
    const fields = make("div", { class: "stack" }, read.element, write.element);
    const agrees = await confirmAction(`Change the rights of ${name}`, "Save", fields);
    if (!agrees) {
      return;
    }

    const rights = { read: read.prefixes(), write: write.prefixes() };
    const body = JSON.stringify(rights);
    const path = `/v1/access/${encodeURIComponent(name)}`;
    await ask(path, { rights: "" }, { method: "PUT", body }).finally(refresh);
    return `The token ${name} has its new rights: it may ${describeRights(rights)}.`;
  });
}

/** @param {Token} token @param {() => void} refresh */
function tokenRow(token, refresh) {
  const { name, read, write, source } = token;
  const isChangeable = source === "cluster" && name !== "root";
  const change = button("Change", () => changeRights(token, refresh), {
    "aria-label": `Change the rights of ${name}`,
  });
  const remove = button("Remove", () => removeToken(name, refresh), {
    "aria-label": `Remove the token ${name}`,
  });
  return make(
    "tr",
    { "data-id": `${source} ${name}` },
    make("td", { class: "who" }, make("b", {}, name)),
    rightsCell(read),
    rightsCell(write),
    make("td", { class: "verb extra" }, source),
    make("td", { class: "action pair" }, ...(isChangeable ? [change, " ", remove] : [])),
  );
}

/** Stores a new token, and returns its access file. @param {string} name @param {Rights} rights */
async function createToken(name, rights) {
  // This comes first, so that no token is stored whose file cannot be made.
  const rest = await (await ask("/v1/access", { file: "" })).text();

  const random = btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(TOKEN_BYTES))));
  const token = `keva_${random.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "")}`;
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(token)));
  const sha256 = [...digest].map((byte) => byte.toString(16).padStart(2, "0")).join("");
  const body = JSON.stringify({ sha256, ...rights });
  await ask(`/v1/access/${encodeURIComponent(name)}`, {}, { method: "PUT", body });
  return `${rest}header = "Authorization: Bearer ${token}"\n`;
}

/** @param {string} name @param {Rights} rights @param {string} text */
function accessFilePanel(name, rights, text) {
  const file = `${name}.access`;
  const href = URL.createObjectURL(new Blob([text], { type: "application/octet-stream" }));
  const close = () => {
    URL.revokeObjectURL(href);
    panel.remove();
    focusHeading();
  };

  const copy = () => act("copied", () => navigator.clipboard.writeText(text).then(() => "Copied."));
  const download = make("a", { href, download: file, class: "button primary" }, `Download ${file}`);
  const panel = make(
    "section",
    { class: "card good" },
    make("h2", {}, `The token ${name} is ready`),
    make("p", {}, `It may ${describeRights(rights)}.`),
    make(
      "p",
      {},
      "Save its access file now: the cluster has only a hash of the token, and cannot show it again.",
    ),
    make("div", { class: "toolbar" }, download, button("Copy", copy), button("Close", close)),
    make(
      "p",
      {},
      "On the application's host, run ",
      code(`chmod 600 ${file}`),
      ". Then use ",
      code(`keva --access-file ${file}`),
      " or ",
      code(`curl -K ${file}`),
      ".",
    ),
  );
  return panel;
}

/**
 * A text with one prefix on each line, and a choice of all keys.
 * @param {string} label @param {string} example @param {string[]} initial
 */
function prefixesField(label, example, initial = []) {
  const text = make("textarea", {
    rows: 2,
    placeholder: example,
    autocapitalize: "none",
    spellcheck: "false",
  });
  const all = make("input", { type: "checkbox", "aria-label": `${label}: all keys` });
  all.checked = initial.includes("");
  text.disabled = all.checked;
  all.addEventListener("change", () => {
    text.disabled = all.checked;
  });

  const named = initial.filter((prefix) => prefix !== "");
  text.value = named.join("\n");
  const initialText = text.value;
  // A prefix that had spaces at its end must not become a wider one.
  const trimmed = (/** @type {string} */ line) => (named.includes(line) ? line : line.trim());
  const lines = () => (text.value === initialText ? named : text.value.split("\n").map(trimmed));
  return {
    element: make(
      "div",
      {},
      field(`${label} (one prefix on each line)`, text),
      make("label", {}, all, " all keys"),
    ),
    prefixes: () => (all.checked ? [""] : lines().filter((line) => line !== "")),
  };
}

/** @param {() => Token[]} knownTokens @param {() => void} refresh */
function tokenForm(knownTokens, refresh) {
  const name = nameInput({ required: true, placeholder: "for example web" });
  const read = prefixesField("May read", "for example app/");
  const write = prefixesField("May write and read", "for example visits/");
  const fields = make("div", { class: "fields" }, field("Name", name), read.element, write.element);
  const form = make(
    "form",
    { class: "card form" },
    make("h2", {}, "Add a token"),
    fields,
    make("button", { class: "primary" }, "Add token"),
  );

  form.addEventListener("submit", (event) => {
    event.preventDefault();
    act("added", async () => {
      const newName = name.value;
      const rights = { read: read.prefixes(), write: write.prefixes() };
      if (rights.read.length + rights.write.length === 0) {
        tell("Not added: give the token at least one prefix, such as app/.", "bad");
        return undefined;
      }
      if (knownTokens().some((token) => token.name === newName)) {
        tell(`Not added: the token ${newName} exists. Choose another name, or remove it first.`, "bad");
        return undefined;
      }

      const text = await createToken(newName, rights).finally(refresh);
      newFiles.prepend(accessFilePanel(newName, rights, text));
      newFiles.querySelector("a")?.focus();
      // In a new form, no field can pass its content on to the next token.
      form.replaceWith(tokenForm(knownTokens, refresh));
      return undefined;
    });
  });
  return form;
}

function ownRights() {
  const own = { name: viewer.name ?? "no token", read: viewer.read, write: viewer.write };
  const row = make(
    "tr",
    {},
    make("td", { class: "who" }, make("b", {}, own.name)),
    rightsCell(own.read),
    rightsCell(own.write),
  );
  const advice = make(
    "p",
    { class: "quiet" },
    "These are your rights. Only the root token may manage tokens. ",
  );
  if (viewer.name === null) {
    advice.append(button("Log in", logIn));
  }
  return [table(TOKEN_COLUMNS.slice(0, 3), [row]), advice];
}

/** @param {HTMLElement} view @param {URLSearchParams} _parameters @param {AbortSignal} viewSignal */
export function showAccess(view, _parameters, viewSignal) {
  view.append(make("div", { class: "heading" }, make("h1", { tabindex: -1 }, "Access")));
  if (!viewer.checks_tokens) {
    const advice = [
      "Every client that reaches it may do everything. To change that, see ",
      helpLink("security", "when-nodes-check-tokens", "security"),
      ".",
    ];
    view.append(emptyState("This node checks no tokens", ...advice));
    return;
  }
  if (!viewer.root) {
    view.append(...ownRights());
    return;
  }

  const list = make("div");
  /** @type {Token[]} */
  let known = [];
  const refresh = keepCurrent(viewSignal, async (signal) => {
    if (connection.isCutOff) {
      renew(list, emptyState("The tokens cannot be listed now", "That needs a majority of the nodes."));
      return undefined;
    }

    /** @type {{tokens: Token[]}} */
    const { tokens } = await (await ask("/v1/access", { timeout: "2s" }, { signal })).json();
    known = tokens;
    const rows = tokens.map((token) => tokenRow(token, refresh));
    renew(list, table(TOKEN_COLUMNS, rows));
    return undefined;
  });

  // A page that came over plain HTTP could have been changed on its way, and browsers give it no SHA-256.
  const insecure = emptyState(
    "Tokens cannot be added here",
    "Open this page with https://, or run ",
    code("keva access add"),
    ".",
  );
  view.append(
    make(
      "div",
      { class: "stack" },
      list,
      newFiles,
      isSecureContext ? tokenForm(() => known, refresh) : insecure,
    ),
  );
}
