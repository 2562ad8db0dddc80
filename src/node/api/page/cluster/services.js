// The view "Services": what runs where, how it last ended, and whether it would survive the loss of its host.

/** @import {HostVerdict, Overview, Verdict} from "../base/overview.js" */
import { code, emptyState, make, nameInput, renew, suggestionsOf, tableHead } from "../base/dom.js";
import { age, counted, exactDurationText } from "../base/format.js";
import { health } from "../base/health.js";
import { addressOf, helpLink } from "../base/links.js";
import {
  needsAttention,
  SERVICES_FOLDER,
  serviceGrade,
  serviceOf,
  servicePrefixes,
} from "../base/overview.js";
import { mayRead } from "../base/session.js";

/** @type {[string, string][]} */
const SERVICE_COLUMNS = [
  ["Service", "service"],
  ["State", "state"],
  ["Survives host loss", "survives"],
  ["Host", "host"],
  ["Now", "now"],
  ["Since", "since"],
  ["Last end", "last-end"],
  ["Late after", "limit"],
];
const HOST_COLUMN_COUNT = 5;
/** The reasons for the end of a run that an operator has asked for. */
const PLANNED_ENDS = ["signal", "claimed"];
/** The positions after the separators in a name. */
const NAME_BREAKS = /(?<=[._-])/;
const HOST_GRADES = new Map([
  ["active", "good"],
  ["starting", "warn"],
  ["stopping", "warn"],
  ["outdated", "bad"],
  ["sick", "bad"],
  ["gone", "bad"],
]);

/** @param {string} state @param {string} grade */
function stateBadge(state, grade = "") {
  return make("span", { class: `badge ${grade}` }, state);
}

/** A name that wraps at its separators if it is too long. @param {string} name @param {string} [href] @param {string} [title] */
function nameLabel(name, href, title) {
  const parts = name.split(NAME_BREAKS).flatMap((part) => [part, make("wbr")]);
  return make(href ? "a" : "span", { class: "label", href, title }, ...parts);
}

/** The name of a service, with a link to its keys. An invalid name is quoted, and names no folder. @param {Verdict} service */
function serviceLabel({ name }) {
  const prefix = `${SERVICES_FOLDER}${name}/`;
  if (serviceOf(prefix) !== name || !mayRead(prefix)) {
    return nameLabel(name);
  }
  return nameLabel(name, addressOf("keys", { prefix }), "The keys of this service");
}

/** @param {Verdict} service */
function kindLabel({ kind, hosts }) {
  const text = kind ?? (hosts.length > 0 && "ping");
  return text && make("small", { class: "kind" }, text);
}

/** The content of the column Survives. Pings and running jobs never survive, so they get no warning. @param {Verdict} service */
function survivalOf({ survives, kind, hosts }) {
  if (survives) {
    return [stateBadge("yes", "good")];
  }
  if (kind === "once" && hosts.some(({ state }) => state === "active")) {
    return [stateBadge("no"), " ", make("small", {}, "job is running")];
  }
  return [stateBadge("no", kind ? "warn" : "")];
}

/** Says that a host is drained, preferred or chosen. @param {HostVerdict} host */
function rankLabel({ rank, drained_since }) {
  if (rank === "drained") {
    return [" ", stateBadge(rank, "warn"), " ", make("small", {}, age(drained_since))];
  }
  return [rank && make("small", { class: "rank" }, " ", rank)];
}

/** A card for each drained host, so that no drain is forgotten. @param {Verdict[]} services */
export function drainCards(services) {
  const drained = services.flatMap(({ hosts }) => hosts).filter(({ rank }) => rank === "drained");
  const byName = new Map(drained.map((host) => [host.name, host]));
  return [...byName.values()].map(({ name, drained_since }) =>
    make(
      "section",
      { class: "card warn", "data-id": `drained ${name}` },
      make("h2", {}, `${name} was drained `, age(drained_since)),
      make("p", {}, "When its maintenance is over, run ", code(`keva undrain ${name}`), "."),
    ),
  );
}

/** @param {HostVerdict} host */
function hasEndedBadly({ last_end }) {
  return last_end !== null && last_end.code !== 0 && !PLANNED_ENDS.includes(last_end.reason);
}

/** @param {HostVerdict} host @param {Verdict} service @param {boolean} isMatch The filter selects this host. */
function hostRow(host, service, isMatch) {
  const { name, state, since, summary, limit_seconds } = host;
  // Red asks the operator to act, so a service that is ok or paused has none.
  const failureGrade = needsAttention(service) ? "bad" : "warn";
  const grade = HOST_GRADES.get(state);
  const label = nameLabel(name, addressOf("services", { host: name }), "The services of this host");
  return make(
    "tr",
    {},
    make("td", { class: isMatch ? "host match" : "host" }, label),
    make(
      "td",
      { class: "now" },
      stateBadge(state, grade === "bad" ? failureGrade : grade),
      ...rankLabel(host),
    ),
    make("td", { class: "since quiet" }, since && age(since)),
    make("td", { class: `last-end ${hasEndedBadly(host) ? failureGrade : "quiet"}` }, summary),
    make("td", { class: "limit quiet" }, limit_seconds !== undefined && exactDurationText(limit_seconds)),
  );
}

/** A problem as a list item. Each word is a box, so that no name wraps at a hyphen. @param {Verdict["problems"][0]} problem */
function problemItem(problem) {
  const words = problem.text.split(" ").flatMap((word) => [make("span", {}, word), " "]);
  return make("li", { class: serviceGrade(problem) }, ...words);
}

/** @param {Verdict} service */
function problemsRow({ name, problems, pause }) {
  const items = problems.map(problemItem);
  if (pause) {
    const until = make("time", { datetime: pause.until }, new Date(pause.until).toLocaleString());
    const advice = [". To end that, run ", code(`keva service resume ${name}`), "."];
    items.unshift(make("li", { class: "warn" }, `Paused by ${pause.by} until `, until, ...advice));
  }
  const cell = make("td", { class: "problems", colspan: HOST_COLUMN_COUNT }, make("ul", {}, ...items));
  return make("tr", {}, cell);
}

/** @param {Verdict} service @param {string[]} matches The hosts that the filter selects. */
function serviceRows(service, matches) {
  const rows = service.hosts.map((host) => hostRow(host, service, matches.includes(host.name)));
  if (service.problems.length > 0 || service.pause || rows.length === 0) {
    rows.push(problemsRow(service));
  }

  const rowspan = rows.length;
  const title = [serviceLabel(service), kindLabel(service)];
  rows[0].prepend(
    make("th", { class: "service", scope: "rowgroup", rowspan }, ...title),
    make("td", { class: "state", rowspan }, stateBadge(service.state, serviceGrade(service))),
    make("td", { class: "survives", rowspan }, ...survivalOf(service)),
  );
  return make("tbody", { "data-id": service.name }, ...rows);
}

/** Services with a problem come first, so that a long list does not hide them. @param {Verdict[]} services @param {string[]} matches */
function servicesTable(services, matches) {
  const broken = services.filter(needsAttention);
  const working = services.filter((service) => !needsAttention(service));
  const groups = [...broken, ...working].map((service) => serviceRows(service, matches));
  return make("div", { class: "card services" }, make("table", {}, tableHead(SERVICE_COLUMNS), ...groups));
}

/** @param {Verdict[]} services */
function hostNamesOf(services) {
  return services.flatMap(({ hosts }) => hosts.map(({ name }) => name)).sort();
}

/** The hosts that a search selects. A whole name selects only itself: web1 is not web10. @param {Verdict[]} services @param {string} search */
function matchingHosts(services, search) {
  const wanted = search.toLowerCase();
  const partial = hostNamesOf(services).filter((name) => name.toLowerCase().includes(wanted));
  const whole = partial.filter((name) => name.length === wanted.length);
  return whole.length > 0 ? whole : partial;
}

/** The services of some hosts. Each keeps its other hosts, because they are its reserve. @param {Verdict[]} services @param {string} search */
function filteredServices(services, search) {
  const matches = matchingHosts(services, search);
  const showAll = make("a", { href: addressOf("services") }, "Show all services");
  if (matches.length === 0) {
    return [emptyState("No host matches", "No host has ", code(search), " in its name. ", showAll)];
  }

  const shown = services.filter(({ hosts }) => hosts.some(({ name }) => matches.includes(name)));
  const count = `${shown.length} of ${counted(services.length, "service")}. `;
  return [make("p", { class: "quiet" }, count, showAll), servicesTable(shown, matches)];
}

function helpOnStates() {
  return make(
    "p",
    { class: "quiet" },
    "The help explains ",
    helpLink("monitoring", "the-states-of-a-service", "the states of a service"),
    ", ",
    helpLink("monitoring", "the-states-of-a-host", "the states of a host"),
    " and ",
    helpLink("services", "which-host-is-active", "the ranks"),
    ".",
  );
}

function noServices() {
  if (servicePrefixes().length === 0) {
    const rights = [code("--read _services/"), ", or for one service ", code("--read _services/NAME/")];
    return emptyState("You may not see services", "You need a token with ", ...rights, ".");
  }
  return emptyState(
    "No service has reported",
    "Add ",
    code("--service NAME"),
    " to a command such as ",
    code("keva lock"),
    " or ",
    code("keva once --every"),
    ", and ",
    code("--write _services/NAME/"),
    " to its token. See ",
    helpLink("monitoring", "", "Monitoring"),
    ".",
  );
}

/** @param {Overview} overview @param {string} search The text of the filter by host. */
function overviewContent({ services, failure }, search) {
  if (failure) {
    const title = make("h2", {}, "The state of the services is unknown");
    const reason = make("p", { class: "note" }, failure, ".");
    return [make("section", { class: "card warn" }, title, reason)];
  }
  if (services.length === 0) {
    return [noServices()];
  }
  const list = search ? filteredServices(services, search) : [servicesTable(services, [])];
  return [...list, helpOnStates()];
}

/** @param {HTMLElement} view @param {URLSearchParams} parameters @param {AbortSignal} viewSignal */
export function showServices(view, parameters, viewSignal) {
  const label = "Filter by host";
  const filter = nameInput({ type: "search", list: "hosts", "aria-label": label, placeholder: label });
  filter.value = parameters.get("host") ?? "";
  const hosts = make("datalist", { id: "hosts" });
  const tools = make("div", { class: "toolbar" }, filter, hosts);
  const content = make("div");
  const render = () => {
    const maySeeAny = servicePrefixes().length > 0;
    const isPartial = maySeeAny && !mayRead(SERVICES_FOLDER);
    tools.hidden = !maySeeAny;
    renew(hosts, ...suggestionsOf(hostNamesOf(health.overview?.services ?? [])));
    renew(
      content,
      ...(health.overview ? overviewContent(health.overview, filter.value.trim()) : []),
      isPartial && make("p", { class: "quiet" }, "You see only the services that you may read."),
    );
  };

  filter.addEventListener("input", () => {
    history.replaceState(null, "", addressOf("services", { host: filter.value || undefined }));
    render();
  });
  health.addEventListener("change", render, { signal: viewSignal });
  render();
  view.append(make("div", { class: "heading" }, make("h1", { tabindex: -1 }, "Services"), tools), content);
}
