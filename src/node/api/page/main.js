// Starts the console, and shows the view that the URL names.

import { byId, focusHeading } from "./base/dom.js";
import { health, refreshHealth } from "./base/health.js";
import { currentAddress } from "./base/links.js";
import { pause, showFailure } from "./base/live.js";
import { clearRefusals } from "./base/notices.js";
import { showAccess } from "./cluster/access.js";
import { takeSample } from "./cluster/charts.js";
import { showCluster } from "./cluster/cluster.js";
import { showServices } from "./cluster/services.js";
import { showCompare } from "./folders/compare.js";
import { showCopy, showRename } from "./folders/forms.js";
import { showHelp } from "./help/help.js";
import { showChanges } from "./history/changes.js";
import { showKey, showNewKey } from "./keys/key.js";
import { showKeys } from "./keys/keys.js";
import { showLocks } from "./keys/locks.js";

/** @typedef {(view: HTMLElement, parameters: URLSearchParams, signal: AbortSignal) => unknown} Show It ends with `signal`. */

const HEALTH_REFRESH_MS = 2000;
const HIDDEN_REFRESH_MS = 60_000;
/** Each view with its tab. @type {Map<string, [Show, string]>} */
const VIEWS = new Map([
  ["keys", [showKeys, "keys"]],
  ["key", [showKey, "keys"]],
  ["new", [showNewKey, "keys"]],
  ["rename", [showRename, "keys"]],
  ["copy", [showCopy, "keys"]],
  ["compare", [showCompare, "keys"]],
  ["services", [showServices, "services"]],
  ["locks", [showLocks, "locks"]],
  ["changes", [showChanges, "changes"]],
  ["cluster", [showCluster, "cluster"]],
  ["access", [showAccess, "access"]],
  ["help", [showHelp, "help"]],
]);

/** It names the node. */
const PAGE_TITLE = document.title;

let shownView = new AbortController();

/** Sets the title of the browser's tab. A problem comes first, because a narrow tab shows only the beginning. */
function showTitle() {
  const { parameters } = currentAddress();
  const subject = parameters.get("key") || parameters.get("prefix") || parameters.get("topic");
  const tabName = byId("tabs").querySelector("[aria-current]")?.textContent;
  const problem = health.headline && `⚠ ${health.headline} – `;
  document.title = `${problem}${subject || tabName} – ${PAGE_TITLE}`;
}

function showView() {
  shownView.abort();
  shownView = new AbortController();
  const { view, parameters } = currentAddress();
  const [show, tab] = VIEWS.get(view) ?? [showKeys, "keys"];

  for (const link of byId("tabs").querySelectorAll("a")) {
    link.ariaCurrent = link.hash === `#/${tab}` ? "page" : null;
  }
  showTitle();

  showFailure("");
  byId("stale").hidden = true;
  byId("view").replaceChildren();
  scrollTo(0, 0);
  show(byId("view"), parameters, shownView.signal);
}

async function refreshNode() {
  // The line of health reports a node that does not answer.
  await takeSample().catch(() => {});
  await refreshHealth();
}

/** Reads the health while the page is hidden, because the title of its tab is still visible. */
function refreshHiddenPage() {
  if (document.hidden && !health.isRefused) {
    refreshHealth();
  }
}

async function start() {
  await refreshNode();
  showView();

  addEventListener("viewer", showView);
  health.addEventListener("change", showTitle);
  setInterval(refreshHiddenPage, HIDDEN_REFRESH_MS);
  addEventListener("hashchange", () => {
    clearRefusals();
    showView();
    // The link that had the focus may be gone, and a screen reader must hear of the new view.
    if (!byId("view").contains(document.activeElement)) {
      focusHeading();
    }
  });
  for (;;) {
    await pause(HEALTH_REFRESH_MS);
    // After a 401, the browser would ask for a token at each attempt.
    if (!health.isRefused) {
      await refreshNode();
    }
  }
}

addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof Element && event.target.matches("input, textarea");
  const search = byId("view").querySelector("input[type=search]");
  if (event.key === "/" && !isTyping && search instanceof HTMLInputElement) {
    event.preventDefault();
    search.focus();
  }
});
// A view is built after the browser would restore the position.
history.scrollRestoration = "manual";
start();
