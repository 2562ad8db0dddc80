// The view "Access": the tokens, their rights and limits. A new token is made in the browser, and the cluster gets only its hash.

/** @import {Action} from "../base/actions.js" */
/** @import {Limits} from "../base/session.js" */
/** @import {LimitsChange, Rights} from "./rights.js" */
import { act, Refusal } from "../base/actions.js";
import { ask, connection } from "../base/api.js";
import { button, code, emptyState, field, focusHeading, make, nameInput, renew, table } from "../base/dom.js";
import { saveFile } from "../base/download.js";
import { helpLink } from "../base/links.js";
import { keepCurrent } from "../base/live.js";
import { confirmAction } from "../base/notices.js";
import { logIn, viewer, viewerLimits } from "../base/session.js";
import { explainConflict, write } from "../base/write.js";
import {
  confirmPrefixes,
  describeRights,
  limitBadges,
  limitsFields,
  prefixesField,
  rightsCell,
} from "./rights.js";

/** @typedef {Rights & Limits & {name: string, source: string, sha256: string}} Token */

const TOKEN_BYTES = 32;
/** @type {[string, string][]} */
const TOKEN_COLUMNS = [
  ["Token", "who"],
  ["May read", "rights"],
  ["May write", "rights"],
  ["Stored in", "verb extra"],
  ["Actions", "action several"],
];

/** The access files of new tokens. They stay until they are closed, even while another view is shown. */
const newFiles = make("div", { class: "stack" });
/** The panels in `newFiles` whose file was neither downloaded nor copied. @type {Set<Element>} */
const unsavedFiles = new Set();

addEventListener("beforeunload", (event) => {
  if (unsavedFiles.size > 0) {
    event.preventDefault();
  }
});

/** @param {string} name */
function tokenPath(name) {
  return `/v1/access/${encodeURIComponent(name)}`;
}

/** @param {AbortSignal | null} signal @returns {Promise<Token[]>} */
async function readTokens(signal) {
  const response = await ask("/v1/access", { timeout: "2s" }, { signal });
  const { tokens } = await response.json();
  return tokens;
}

/** @param {string} name @param {() => void} refresh */
function removeToken(name, refresh) {
  return act("removed", name, async (action) => {
    const details = "Clients that use it are refused within a second. This cannot be undone.";
    const agrees = await confirmAction(`Remove the token ${name}?`, "Remove", details);
    if (agrees) {
      await write(action, tokenPath(name), {}, { method: "DELETE" }).finally(refresh);
      return `The token ${name} was removed.`;
    }
  });
}

/** Sets a token's rights, unless they differ from those that the viewer has seen. @param {Action} action @param {Token} seen @param {Rights} rights */
function replaceRights(action, seen, rights) {
  const body = JSON.stringify({ ...rights, if_read: seen.read, if_write: seen.write });
  const conflict = `the rights of ${seen.name} were changed meanwhile. Check them, and choose Change again`;
  return explainConflict(
    write(action, tokenPath(seen.name), { rights: "" }, { method: "PUT", body }),
    conflict,
  );
}

/** The client keeps its token. @param {Token} token @param {() => void} refresh */
function changeRights(token, refresh) {
  const { name } = token;
  return act("changed", `Rights of ${name}`, async (action) => {
    const readField = prefixesField("May read", "for example app/", token.read);
    const writeField = prefixesField("May write and read", "for example visits/", token.write);
    const fields = make("div", { class: "stack" }, readField.element, writeField.element);
    let rights;
    do {
      if (!(await confirmAction(`Change the rights of ${name}`, "Save", fields))) {
        return;
      }
      rights = { read: readField.prefixes(), write: writeField.prefixes() };
    } while (!(await confirmPrefixes(rights, [...token.read, ...token.write])));

    await replaceRights(action, token, rights).finally(refresh);
    return `The token ${name} has its new rights: it may ${describeRights(rights)}.`;
  });
}

/** Sends only the limits that the viewer has entered. @param {Token} token @param {() => void} refresh */
function changeLimits(token, refresh) {
  const { name } = token;
  return act("changed", `Limits of ${name}`, async (action) => {
    const badges = limitBadges(token);
    const fields = limitsFields();
    const details = make(
      "div",
      { class: "stack limits" },
      make("div", { class: "rights" }, ...(badges.length > 0 ? badges : ["It has no quota, and no end."])),
      ...fields.elements,
      make("div", { class: "quiet" }, "An empty field keeps its limit. The time counts from now."),
    );
    if (!(await confirmAction(`Change the limits of ${name}`, "Save", details))) {
      return;
    }

    const change = fields.change();
    if (change.quota === undefined && change.ttl === undefined) {
      return `The token ${name} keeps its limits.`;
    }
    const body = JSON.stringify(change);
    await write(action, tokenPath(name), { limits: "" }, { method: "PUT", body }).finally(refresh);
    return `The token ${name} has its new limits.`;
  });
}

/** The row below a token that has limits. A phone has no room for more columns. @param {string} name @param {Limits} limits */
function limitsRow(name, limits) {
  const badges = limitBadges(limits);
  const cell = make("td", { class: "rights", colspan: 3 }, ...badges);
  return badges.length > 0 && make("tr", { class: "limits", "data-id": `limits ${name}` }, cell);
}

/** @param {Token} token @param {() => void} refresh */
function tokenRow(token, refresh) {
  const { name, source } = token;
  const isChangeable = source === "cluster" && name !== "root";
  const change = button("Change", () => changeRights(token, refresh), {
    "aria-label": `Change the rights of ${name}`,
  });
  const limit = button("Limits", () => changeLimits(token, refresh), {
    "aria-label": `Change the limits of ${name}`,
  });
  const remove = button("Remove", () => removeToken(name, refresh), {
    "aria-label": `Remove the token ${name}`,
  });
  return make(
    "tr",
    { "data-id": `${source} ${name}` },
    make("td", { class: "who" }, make("b", {}, name)),
    rightsCell(token.read),
    rightsCell(token.write),
    make("td", { class: "verb extra" }, source),
    make("td", { class: "action several" }, ...(isChangeable ? [change, " ", limit, " ", remove] : [])),
  );
}

/** Stores a new token, and returns its access file and its hash. @param {Action} action @param {string} name @param {Rights} rights @param {LimitsChange} limits */
async function createToken(action, name, rights, limits) {
  // This comes first, so that no token is stored whose file cannot be made.
  const rest = await (await ask("/v1/access", { file: "" })).text();

  const random = btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(TOKEN_BYTES))));
  const token = `keva_${random.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "")}`;
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(token)));
  const sha256 = [...digest].map((byte) => byte.toString(16).padStart(2, "0")).join("");
  const body = JSON.stringify({ sha256, ...rights, ...limits });
  await write(action, tokenPath(name), {}, { method: "PUT", body });
  return { text: `${rest}header = "Authorization: Bearer ${token}"\n`, sha256 };
}

/** @param {string} name @param {Rights} rights @param {{text: string, sha256: string}} created */
function accessFilePanel(name, rights, { text, sha256 }) {
  const file = `${name}.access`;
  const close = async () => {
    const question = `Close without saving ${file}?`;
    if (
      !unsavedFiles.has(panel) ||
      (await confirmAction(question, "Close", "This is the only copy of the token."))
    ) {
      unsavedFiles.delete(panel);
      panel.remove();
      focusHeading();
    }
  };
  const copy = () =>
    act("copied", file, async () => {
      await navigator.clipboard.writeText(text);
      unsavedFiles.delete(panel);
      return "Copied.";
    });
  const save = () => {
    saveFile(file, text);
    unsavedFiles.delete(panel);
  };

  const download = button(`Download ${file}`, save, { class: "primary" });
  const panel = make(
    "section",
    { class: "card good", "data-hash": sha256 },
    make("h2", {}, `The token ${name} is ready`),
    make("p", { class: "new-rights" }, `It may ${describeRights(rights)}.`),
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
  unsavedFiles.add(panel);
  return panel;
}

/** Shows the present rights of each new token, and drops the file of a removed or replaced one. @param {Element[]} panels @param {Token[]} tokens */
function updateNewFiles(panels, tokens) {
  for (const panel of panels) {
    const token = tokens.find(({ sha256 }) => sha256 === panel.getAttribute("data-hash"));
    if (token) {
      panel.querySelector(".new-rights")?.replaceChildren(`It may ${describeRights(token)}.`);
    } else {
      unsavedFiles.delete(panel);
      panel.remove();
    }
  }
}

/** @param {() => Token[]} knownTokens @param {() => void} refresh */
function tokenForm(knownTokens, refresh) {
  const name = nameInput({ required: true, placeholder: "for example web" });
  const readField = prefixesField("May read", "for example app/");
  const writeField = prefixesField("May write and read", "for example visits/");
  const fields = make("div", { class: "fields" }, field("Name", name), readField.element, writeField.element);
  const limits = limitsFields();
  const form = make(
    "form",
    { class: "card form" },
    make("h2", {}, "Add a token"),
    fields,
    make("div", { class: "fields limits" }, ...limits.elements),
    make("button", { class: "primary" }, "Add token"),
  );

  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const newName = name.value;
    act("added", newName, async (action) => {
      const rights = { read: readField.prefixes(), write: writeField.prefixes() };
      if (rights.read.length + rights.write.length === 0) {
        throw new Refusal("give the token at least one prefix, such as app/");
      }
      if (knownTokens().some((token) => token.name === newName)) {
        throw new Refusal(`the token ${newName} exists. Choose another name, or remove it first`);
      }
      if (!(await confirmPrefixes(rights))) {
        return undefined;
      }

      const created = await createToken(action, newName, rights, limits.change()).finally(refresh);
      newFiles.prepend(accessFilePanel(newName, rights, created));
      newFiles.querySelector("button")?.focus();
      // In a new form, no field can pass its content on to the next token.
      form.replaceWith(tokenForm(knownTokens, refresh));
      return undefined;
    });
  });
  return form;
}

/** @param {AbortSignal} viewSignal */
function ownRights(viewSignal) {
  const own = { name: viewer.name ?? "no token", read: viewer.read, write: viewer.write };
  const list = make("div");
  const show = () => {
    const row = make(
      "tr",
      {},
      make("td", { class: "who" }, make("b", {}, own.name)),
      rightsCell(own.read),
      rightsCell(own.write),
    );
    renew(list, table(TOKEN_COLUMNS.slice(0, 3), [row, limitsRow(own.name, viewerLimits)]));
  };
  show();
  addEventListener("limits", show, { signal: viewSignal });

  const advice = make(
    "p",
    { class: "quiet" },
    "These are your rights. Only the root token may manage tokens. ",
  );
  if (viewer.name === null) {
    advice.append(button("Log in", logIn));
  }
  return [list, advice];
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
    view.append(...ownRights(viewSignal));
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

    // A token that is added during this read may be missing from its answer.
    const panels = [...newFiles.children];
    known = await readTokens(signal);
    updateNewFiles(panels, known);
    const rows = known.flatMap((token) => [tokenRow(token, refresh), limitsRow(token.name, token)]);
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
