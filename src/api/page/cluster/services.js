// The view "Services": what runs where, how it last ended, and whether it would survive the loss of its host.

/** @import {HostVerdict, Overview, Verdict} from "../base/overview.js" */
import { code, emptyState, make, renew, tableHead } from "../base/dom.js";
import { age } from "../base/format.js";
import { health } from "../base/health.js";
import { helpLink } from "../base/links.js";
import { SERVICES_FOLDER, serviceGrade, servicePrefixes } from "../base/overview.js";
import { mayRead } from "../base/session.js";

/** @type {[string, string][]} */
const SERVICE_COLUMNS = [
  ["Service", "service"],
  ["State", "state"],
  ["Survives host loss", "survives"],
  ["Host", "host"],
  ["Now", "now"],
  ["Since", "since"],
  ["Last end", "rest"],
];
const HOST_COLUMN_COUNT = 4;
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

/** @param {HostVerdict} host */
function hostRow({ name, state, since, summary }) {
  return make(
    "tr",
    {},
    make("td", { class: "host" }, name),
    make("td", { class: "now" }, stateBadge(state, HOST_GRADES.get(state))),
    make("td", { class: "since quiet" }, since && age(since)),
    make("td", { class: "last-end quiet" }, summary),
  );
}

/** @param {Verdict} service */
function problemsRow({ problems }) {
  const items = problems.map((problem) => make("li", { class: serviceGrade(problem) }, problem.text));
  const cell = make("td", { class: "problems", colspan: HOST_COLUMN_COUNT }, make("ul", {}, ...items));
  return make("tr", {}, cell);
}

/** @param {Verdict} service */
function serviceRows(service) {
  const rows = service.hosts.map(hostRow);
  if (service.problems.length > 0) {
    rows.push(problemsRow(service));
  }

  const rowspan = rows.length;
  rows[0].prepend(
    make("th", { class: "service", scope: "rowgroup", rowspan }, service.name),
    make("td", { class: "state", rowspan }, stateBadge(service.state, serviceGrade(service))),
    make("td", { class: "survives", rowspan }, service.survives ? "yes" : "no"),
  );
  return make("tbody", { "data-id": service.name }, ...rows);
}

/** Those with a problem come first, so that a long list does not hide them. @param {Verdict[]} services */
function servicesTable(services) {
  const broken = services.filter(({ state }) => state !== "ok");
  const working = services.filter(({ state }) => state === "ok");
  const groups = [...broken, ...working].map(serviceRows);
  return make("div", { class: "card services" }, make("table", {}, tableHead(SERVICE_COLUMNS), ...groups));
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

/** @param {Overview} overview */
function overviewCard({ services, failure, isUnused }) {
  if (failure) {
    return make(
      "section",
      { class: isUnused ? "card" : "card warn" },
      make("h2", {}, "The state of the services is unknown"),
      make("p", { class: "note" }, failure, "."),
    );
  }
  return services.length > 0 ? servicesTable(services) : noServices();
}

/** @param {HTMLElement} view @param {URLSearchParams} _parameters @param {AbortSignal} viewSignal */
export function showServices(view, _parameters, viewSignal) {
  const content = make("div");
  const render = () => {
    const isPartial = !mayRead(SERVICES_FOLDER) && servicePrefixes().length > 0;
    renew(
      content,
      health.overview && overviewCard(health.overview),
      isPartial && make("p", { class: "quiet" }, "You see only the services that you may read."),
    );
  };

  health.addEventListener("change", render, { signal: viewSignal });
  render();
  view.append(make("div", { class: "heading" }, make("h1", { tabindex: -1 }, "Services")), content);
}
