// The view "Help": the pages of `/help`, with links that stay in the console.

import { ApiError, ask, messageOf } from "../base/api.js";
import { byId, make, nameInput } from "../base/dom.js";
import { addressOf } from "../base/links.js";
import { POLL_MS, pause, showFailure } from "../base/live.js";
import { resumeScrolling } from "../base/position.js";

const FIRST_TOPIC = "console";

/** @param {Element} parent @param {string} shownTopic */
function keepLinksInConsole(parent, shownTopic) {
  for (const link of parent.querySelectorAll("a")) {
    const [isLocal, topic, section] =
      /^(?:\/help\/([a-z-]+))?(?:#(.*))?$/.exec(link.getAttribute("href") ?? "") ?? [];
    if (isLocal) {
      link.href = addressOf("help", { topic: topic ?? shownTopic, section });
    }
  }
}

/** The page, or with `search` the sections that have those words. @param {string} topic @param {string} search @param {AbortSignal} signal */
async function readArticle(topic, search, signal) {
  const path = search ? "/help" : `/help/${encodeURIComponent(topic)}`;
  const response = await ask(
    path,
    { search: search || undefined },
    { headers: { Accept: "text/html" }, signal },
  );
  const article = new DOMParser().parseFromString(await response.text(), "text/html").getElementById("help");
  if (!article) {
    throw new Error("the answer is not a help page");
  }

  keepLinksInConsole(article, topic);
  // The IDs of its headings must not collide with those of the console.
  for (const heading of article.querySelectorAll("[id]")) {
    heading.id = `help-${heading.id}`;
    heading.setAttribute("tabindex", "-1");
  }
  // They scroll sideways, which must work with the keyboard.
  for (const wide of article.querySelectorAll("pre, table")) {
    wide.setAttribute("tabindex", "0");
  }
  return article;
}

/** Tries again until the node answers. `null` if it refuses, or the view ends. @param {string} topic @param {string} search @param {AbortSignal} viewSignal */
async function waitForArticle(topic, search, viewSignal) {
  while (!viewSignal.aborted) {
    try {
      const article = await readArticle(topic, search, viewSignal);
      showFailure("");
      return article;
    } catch (error) {
      if (viewSignal.aborted) {
        break;
      }
      showFailure(`There is no help here: ${messageOf(error)}`);
      if (error instanceof ApiError && error.status < 500) {
        break;
      }
      await pause(POLL_MS);
    }
  }
  return null;
}

/** @param {string} search */
function helpSearchForm(search) {
  const input = nameInput({
    type: "search",
    "aria-label": "Search the help",
    placeholder: "Search the help",
  });
  input.value = search;
  const form = make("form", { role: "search", class: "toolbar" }, input, make("button", {}, "Search"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    location.assign(addressOf("help", { search: input.value.trim() || undefined }));
  });
  return form;
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export async function showHelp(view, parameters, viewSignal) {
  const topic = parameters.get("topic") ?? FIRST_TOPIC;
  const search = parameters.get("search")?.trim() ?? "";
  const template = /** @type {HTMLTemplateElement} */ (byId("topics"));
  const topics = make("nav", { "aria-label": "Topics" }, template.content.cloneNode(true));
  if (!search) {
    topics.querySelector(`[href="/help/${CSS.escape(topic)}"]`)?.setAttribute("aria-current", "page");
  }
  keepLinksInConsole(topics, topic);
  const manual = make("div", { class: "manual" }, helpSearchForm(search), topics);
  view.append(manual);

  const article = await waitForArticle(topic, search, viewSignal);
  if (!article) {
    return;
  }
  manual.append(article);

  const section = document.getElementById(`help-${parameters.get("section")}`);
  if (!resumeScrolling(viewSignal)) {
    section?.scrollIntoView();
  }
  (section ?? manual.querySelector("h1"))?.focus({ preventScroll: true });
  // A link to the present URL causes no navigation.
  article.addEventListener("click", ({ target }) => {
    if (target instanceof Element && target.closest("a")?.hash === location.hash) {
      section?.scrollIntoView();
      section?.focus({ preventScroll: true });
    }
  });
}
