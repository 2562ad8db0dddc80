// Runs in the console's page, for the tests. It acts only on what a user sees.

/** @typedef {{id: string, impact: string, nodes: {html: string}[]}} Violation */
/** @typedef {{axe: {run: () => Promise<{violations: Violation[]}>}}} WithAxe */

(() => {
  /** @type {string[]} */
  const errors = [];
  addEventListener("error", (event) => errors.push(event.message));
  addEventListener("unhandledrejection", (event) => errors.push(String(event.reason)));
  addEventListener("securitypolicyviolation", (event) => errors.push(event.violatedDirective));

  // biome-ignore lint/performance/useDomNodeTextContent: hidden text must not count
  const pageText = () => document.body.innerText.replace(/\s+/g, " ");

  /** The first visible control with this label. An open dialog hides the others. @param {string} label */
  function control(label) {
    const scope = document.querySelector("dialog") ?? document;
    /** @type {HTMLInputElement[]} */
    const controls = Array.from(scope.querySelectorAll("a, button, input, textarea"));
    return controls.find((element) => {
      const name = element.ariaLabel ?? element.labels?.[0]?.textContent ?? element.textContent;
      return element.checkVisibility() && name?.trim() === label;
    });
  }

  /** Returns whether there is such a control. @param {string} label */
  function click(label) {
    const element = control(label);
    element?.click();
    return element !== undefined;
  }

  /** @param {string} label @param {string} text */
  function fill(label, text) {
    const element = control(label);
    if (element) {
      element.value = text;
      element.dispatchEvent(new Event("input", { bubbles: true }));
    }
    return element !== undefined;
  }

  /** Resolves when the console has handled the new URL. @param {string} hash */
  function go(hash) {
    return new Promise((resolve) => {
      if (location.hash === hash) {
        resolve(null);
      }
      addEventListener("hashchange", () => resolve(null), { once: true });
      location.assign(hash);
    });
  }

  /** The texts of the notices, including those that are not visible yet. */
  function notices() {
    return Array.from(document.querySelectorAll("#notice > * > span"), ({ textContent }) => textContent);
  }

  /** Whether an element shows all of its text. @param {string} selector */
  function isWhole(selector) {
    const element = document.querySelector(selector);
    return (
      element !== null &&
      element.scrollWidth <= element.clientWidth &&
      element.scrollHeight <= element.clientHeight
    );
  }

  /** @param {File[]} files */
  function chooseFiles(files) {
    const transfer = new DataTransfer();
    for (const file of files) {
      transfer.items.add(file);
    }
    const input = /** @type {HTMLInputElement} */ (control("Upload")?.nextElementSibling);
    input.files = transfer.files;
    input.dispatchEvent(new Event("change"));
  }

  /** Chooses a file for the button Upload. @param {string} name @param {number[]} bytes @param {string} type */
  function upload(name, bytes, type) {
    chooseFiles([new File([new Uint8Array(bytes)], name, { type })]);
  }

  /** Chooses several files of zeros for the button Upload. @param {[string, number][]} sizes Each name with its size. */
  function uploadAll(sizes) {
    chooseFiles(sizes.map(([name, size]) => new File([new Uint8Array(size)], name)));
  }

  /** The color and the text of the services in the line of health. */
  function header() {
    const summary = document.getElementById("service-summary");
    return `${summary?.className}: ${summary?.textContent}`;
  }

  /** The color of the innermost element with this text: good, warn, bad or plain. @param {string} text @param {string} scope A selector. */
  function colorOf(text, scope) {
    const elements = Array.from(document.querySelectorAll(`${scope} *`));
    const [element] = elements.filter(({ textContent }) => textContent?.includes(text)).slice(-1);
    const style = getComputedStyle(element);
    const probe = document.createElement("span").style;
    const grade = ["good", "warn", "bad"].find((name) => {
      probe.color = style.getPropertyValue(`--${name}`);
      return probe.color === style.color;
    });
    return grade ?? "plain";
  }

  /** The words of the view that take more than one line. */
  function brokenWords() {
    const broken = [];
    const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    const range = new Range();
    while (texts.nextNode()) {
      const node = texts.currentNode;
      const text = node.parentElement?.closest("#view") ? String(node.nodeValue) : "";
      for (const word of text.matchAll(/[a-z0-9]+/gi)) {
        range.setStart(node, word.index);
        range.setEnd(node, word.index + word[0].length);
        if (range.getClientRects().length > 1) {
          broken.push(word[0]);
        }
      }
    }
    return broken;
  }

  performance.setResourceTimingBufferSize(100_000);
  const requests = () => performance.getEntriesByType("resource");

  /** Plays a node that refuses one path. @param {string} path @param {number} status @param {string} code */
  function refuse(path, status, code) {
    answerWith(path, status, { code });
  }

  /** Plays a node that has a fixed answer for one path. @param {string} path @param {number} status @param {object} body */
  function answerWith(path, status, body) {
    const send = window.fetch;
    window.fetch = (url, options) => {
      if (new URL(String(url)).pathname === path) {
        return Promise.resolve(Response.json(body, { status }));
      }
      return send(url, options);
    };
  }

  function stallReads() {
    const send = window.fetch;
    window.fetch = (url, options) => {
      const isRead = ["GET", "HEAD"].includes(options?.method ?? "GET");
      return isRead ? new Promise(() => {}) : send(url, options);
    };
  }

  /** Plays a node that stops in the middle of its answers for one path. @param {string} path */
  function stallBody(path) {
    const send = window.fetch;
    window.fetch = async (url, options) => {
      const response = await send(url, options);
      if (new URL(String(url)).pathname !== path) {
        return response;
      }
      const body = new ReadableStream({
        start(stream) {
          stream.enqueue(new Uint8Array(1));
          options?.signal?.addEventListener("abort", () => stream.error(options.signal?.reason));
        },
      });
      return new Response(body);
    };
  }

  /** Lets so many writes through. The next one waits for `releaseWrite()`. @param {number} count */
  function holdWritesAfter(count) {
    const send = window.fetch;
    let left = count;
    window.fetch = async (url, options) => {
      const isRead = ["GET", "HEAD"].includes(options?.method ?? "GET");
      if (!isRead) {
        left -= 1;
      }
      if (!isRead && left === -1) {
        await new Promise((releaseWrite) => Object.assign(window, { releaseWrite }));
      }
      return send(url, options);
    };
  }

  /** When axe-core last ended. It is infinite during a run. */
  let axeEndedAt = 0;

  // On a busy machine, axe-core blocks the page for longer than a request may take. So a limit begins again after it.
  AbortSignal.timeout = (milliseconds) => {
    const limit = new AbortController();
    const begin = () => {
      const begunAt = performance.now();
      const end = () => (axeEndedAt > begunAt ? begin() : limit.abort(new DOMException("", "TimeoutError")));
      setTimeout(end, milliseconds);
    };
    begin();
    return limit.signal;
  };

  async function faults() {
    axeEndedAt = Infinity;
    const { violations } = await /** @type {WithAxe} */ (/** @type {unknown} */ (window)).axe.run();
    axeEndedAt = performance.now();
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    const found = [...errors, ...serious.map(({ id, nodes }) => `${id}: ${nodes[0].html}`)];
    if (document.documentElement.scrollWidth > innerWidth) {
      found.push("the page is wider than the window");
    }
    if (document.querySelector("img") || !document.title.includes("Keva: ")) {
      found.push("text has become markup");
    }
    return found;
  }

  Object.assign(window, {
    pageText,
    control,
    click,
    fill,
    go,
    notices,
    isWhole,
    stallBody,
    upload,
    uploadAll,
    holdWritesAfter,
    header,
    colorOf,
    brokenWords,
    requests,
    refuse,
    answerWith,
    stallReads,
    faults,
  });
})();
