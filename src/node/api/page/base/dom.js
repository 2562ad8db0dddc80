// Builds and updates elements. Strings always become text nodes, so no key or value is ever read as markup.

/** @typedef {Node | string | null | undefined | false} Child */
/** @typedef {Record<string, string | number | boolean | undefined | (() => unknown)>} Attributes */

const SVG_NAMESPACE = "http://www.w3.org/2000/svg";

/** What a click on an element does. It is kept apart, so that `renew` can replace it. @type {WeakMap<Node, () => unknown>} */
const actions = new WeakMap();

/** @template {Element} E @param {E} element @param {Attributes} attributes @param {Child[]} children */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") {
      actions.set(element, value);
    } else if (value !== undefined && value !== false) {
      element.setAttribute(name, value === true ? "" : String(value));
    }
  }
  for (const child of children) {
    if (child) {
      element.append(child);
    }
  }
  return element;
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag @param {Attributes} attributes @param {Child[]} children
 */
export function make(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/** @param {string} tag @param {Attributes} attributes @param {Child[]} children */
export function shape(tag, attributes, ...children) {
  return fill(document.createElementNS(SVG_NAMESPACE, tag), attributes, children);
}

/** @param {string} label @param {() => unknown} action @param {Attributes} attributes */
export function button(label, action, attributes = {}) {
  return make("button", { type: "button", action, ...attributes }, label);
}

/** A field with its label above it. @param {string} label @param {HTMLElement} input */
export function field(label, input) {
  return make("label", { class: "field" }, make("span", {}, label), input);
}

/** An input for names, which the browser must not correct. @param {Attributes} attributes */
export function nameInput(attributes) {
  return make("input", { autocomplete: "off", autocapitalize: "none", spellcheck: "false", ...attributes });
}

/** The entries of a `datalist`. @param {(string | undefined)[]} values */
export function suggestionsOf(values) {
  return [...new Set(values)].map((value) => value && make("option", { value }));
}

/** Each column is a title and the class of its cells. @param {[string, string][]} columns */
export function tableHead(columns) {
  const titles = columns.map(([title, kind]) => make("th", { scope: "col", class: kind }, title));
  return make("thead", {}, make("tr", {}, ...titles));
}

/** @param {[string, string][]} columns @param {Child[]} rows */
export function table(columns, rows) {
  return make("div", { class: "card" }, make("table", {}, tableHead(columns), make("tbody", {}, ...rows)));
}

/** Stands where a list would be. @param {string} title @param {Child[]} advice */
export function emptyState(title, ...advice) {
  return make("div", { class: "card empty" }, make("h2", {}, title), make("p", {}, ...advice));
}

/** @param {string} text */
export function code(text) {
  return make("code", {}, text);
}

/** @param {string} id */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) {
    throw new Error(`the page has no element ${id}`);
  }
  return element;
}

/** For a new view, and when the control that had the focus is gone. */
export function focusHeading() {
  byId("view").querySelector("h1")?.focus({ preventScroll: true });
}

/** @param {Node | undefined} node */
function identityOf(node) {
  return node instanceof Element ? node.getAttribute("data-id") : null;
}

/**
 * Gives `parent` these children, but changes only what differs, so that the focus and a selection stay. An element with
 * `data-id` is followed when others come and go.
 * @param {Element} parent @param {Child[]} children
 */
export function renew(parent, ...children) {
  const hadFocus = parent.contains(document.activeElement);
  reconcile(parent, [...fill(document.createElement("div"), {}, children).childNodes]);
  if (hadFocus && document.activeElement === document.body) {
    focusHeading();
  }
}

/** @param {Element} parent @param {ChildNode[]} fresh */
function reconcile(parent, fresh) {
  const identities = new Set(fresh.map(identityOf));
  /** @type {Map<string | null, ChildNode>} */
  const identified = new Map();
  for (const old of [...parent.childNodes]) {
    if (identities.has(identityOf(old))) {
      identified.set(identityOf(old), old);
    } else {
      old.remove();
    }
  }

  let next = parent.firstChild;
  for (const node of fresh) {
    const old = identityOf(node) === null ? next : identified.get(identityOf(node));
    const isReusable = old && old.nodeName === node.nodeName && identityOf(old) === identityOf(node);
    if (isReusable && old === next) {
      next = old.nextSibling;
    } else {
      parent.insertBefore(isReusable ? old : node, next);
    }
    if (isReusable) {
      update(old, node);
    }
  }

  while (next) {
    const surplus = next;
    next = next.nextSibling;
    surplus.remove();
  }
}

/** @param {Node} old @param {Node} fresh */
function update(old, fresh) {
  if (!(old instanceof Element && fresh instanceof Element)) {
    if (old.nodeValue !== fresh.nodeValue) {
      old.nodeValue = fresh.nodeValue;
    }
    return;
  }

  for (const name of old.getAttributeNames()) {
    if (!fresh.hasAttribute(name)) {
      old.removeAttribute(name);
    }
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) {
      old.setAttribute(name, value);
    }
  }

  const action = actions.get(fresh);
  if (action) {
    actions.set(old, action);
  }
  reconcile(old, [...fresh.childNodes]);
}

document.addEventListener("click", ({ target }) => {
  const clicked = target instanceof Element ? target.closest("button") : null;
  if (clicked) {
    actions.get(clicked)?.();
  }
});
