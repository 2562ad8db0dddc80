// Shows help topics beside the status. The URL stays as it is, because its fragment belongs to the key browser.

let shownTopic = null;

async function showTopic({ pathname, hash }) {
  // A link within a topic has the path of this page.
  if (pathname !== location.pathname && pathname !== shownTopic) {
    const answer = await ask(pathname, { headers: { Accept: "text/html" } });
    const article = new DOMParser().parseFromString(await answer.text(), "text/html").getElementById("help");
    // The IDs of headings must not collide with those of this page.
    for (const heading of article.querySelectorAll("[id]")) Object.assign(heading, { id: `help-${heading.id}`, tabIndex: -1 });
    byId("topic").replaceChildren(article);
    shownTopic = pathname;
  }
  const heading = byId(`help-${hash.slice(1)}`) ?? byId("topic").querySelector("h1");
  heading.focus({ preventScroll: true });
  heading.scrollIntoView({ container: "nearest" });
}

byId("manual").addEventListener("click", (event) => {
  const link = event.target.closest("a");
  const isBeside = getComputedStyle(byId("manual")).position === "sticky";
  // Other links, and all links on a narrow screen, open a page of their own.
  if (!link || link.origin !== location.origin || event.ctrlKey || event.metaKey || event.shiftKey) return;
  if (!isBeside && link.pathname !== location.pathname) return;
  event.preventDefault();
  showTopic(link).catch(() => location.assign(link));
});
