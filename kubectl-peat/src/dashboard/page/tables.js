// The tables of each mesh: its link to a hub, its sites and its pods.

import { count, element, fill, number, setText } from "../../../../lib/serve/src/page/elements.js";
import { age, badge, byId, command, detail, fillFirst, redraw } from "./parts.js";

/** Rows that a table shows at first. The filter searches all. */
const FIRST_ROWS = 100;

/**
 * @param {Mesh[]} meshes
 * @param {(member: Member) => boolean} matches
 */
export function drawTables(meshes, matches) {
  fill(
    byId("tables"),
    meshes,
    (/** @type {Mesh} */ mesh) => mesh.name,
    () => element("div", {}, element("section", { className: "hub" }), createTable("sites"), createTable("pods")),
    (/** @type {Element} */ part, /** @type {Mesh} */ mesh) => {
      const [hub, sites, pods] = part.children;
      hub.hidden = mesh.hub === null;
      redraw(hub, mesh.hub, () => (mesh.hub ? hubContent(mesh.name, mesh.hub) : []));
      refreshSites(sites, mesh, matches);
      refreshPods(pods, mesh, matches);
    },
  );
}

/** @param {string} className */
function createTable(className) {
  const table = element("table", {}, element("thead", {}, element("tr", {})), element("tbody", {}));
  // With the focus, the arrow keys scroll a table that is too wide.
  const frame = element("div", { className: "frame", tabIndex: 0, role: "group" }, table);
  return element("section", { className }, element("h2", {}), frame);
}

/**
 * @template {Member} T
 * @param {Element} section
 * @param {{ title: string, all: T[], shown: T[], key: (row: T) => string }} rows
 * @param {unknown} layout The cells of a row are drawn again if this changes.
 * @param {(row: T) => Element[]} cells
 */
function refreshTable(section, { title, all, shown, key }, layout, cells) {
  const total = number.format(all.length);
  const amount = shown.length === all.length ? total : `${number.format(shown.length)} of ${total}`;
  redraw(section.querySelector("h2"), amount, () => [`${title} `, element("small", {}, amount)]);
  const frame = section.querySelector(".frame");
  frame.ariaLabel = title;
  frame.hidden = shown.length === 0;
  fillFirst(
    section.querySelector("tbody"),
    shown,
    { first: FIRST_ROWS, step: 500, after: frame },
    key,
    () => element("tr", {}),
    (row, item) => redraw(row, [item, layout], () => cells(item)),
  );
}

/**
 * @param {Element} section
 * @param {Mesh} mesh
 * @param {(member: Member) => boolean} matches
 */
function refreshSites(section, { name, sites, columns }, matches) {
  section.hidden = sites.length === 0;
  redraw(section.querySelector("thead tr"), columns, () => [
    ...["Site", "State", "Last seen", "Unsent writes", "Version"].map((title) => heading(title)),
    ...columns.map(deliveryHeading),
  ]);
  const names = columns.map((column) => column.name);
  const rows = { title: `Sites of ${name}`, all: sites, shown: sites.filter(matches), key: (site) => site.name };
  refreshTable(section, rows, names, (site) => [
    element("th", { scope: "row" }, site.name, labelLine(site.labels)),
    stateCell(site, remarkOn(site)),
    cell("Last seen", ...lastSeen(site)),
    cell("Unsent writes", unsentWrites(site)),
    cell("Version", site.version ?? "unknown"),
    ...names.map((delivery) => {
      const progress = site.deliveries.find((found) => found.name === delivery);
      return cell(delivery, ...(progress ? progressContent(progress) : [detail("no report")]));
    }),
  ]);
}

/**
 * @param {Element} section
 * @param {Mesh} mesh
 * @param {(member: Member) => boolean} matches
 */
function refreshPods(section, { name, pods }, matches) {
  section.hidden = pods.length === 0;
  const titles = ["Pod", "State", "Namespace", "Role", "Node", "Version"];
  redraw(section.querySelector("thead tr"), titles, () => titles.map((title) => heading(title)));
  const key = (/** @type {Pod} */ pod) => `${pod.namespace}/${pod.name}`;
  refreshTable(section, { title: `Pods of ${name}`, all: pods, shown: pods.filter(matches), key }, null, (pod) => [
    element("th", { scope: "row" }, pod.name),
    stateCell(pod, null),
    cell("Namespace", pod.namespace),
    cell("Role", pod.isStore ? "store" : "sidecar"),
    cell("Node", pod.node ?? "none"),
    cell("Version", pod.version ?? "unknown"),
  ]);
}

/** @param {...(string | Node)} content */
function heading(...content) {
  return element("th", { scope: "col" }, ...content);
}

/** @param {Column} column */
function deliveryHeading({ name, state, sites, message }) {
  const made = heading(element("b", {}, name), detail(badge(state), sites && ` ${sites}`));
  return Object.assign(made, { className: "delivery", title: message });
}

/**
 * @param {string} label The heading of its column, which a narrow screen shows in the cell.
 * @param {...(string | Node)} content
 */
function cell(label, ...content) {
  const made = element("td", {}, ...content);
  made.dataset.label = label;
  return made;
}

/**
 * Short labels come first, because those of tools are long and would hide them.
 * @param {string[]} labels
 */
function labelLine(labels) {
  return excerpt(labels.toSorted((a, b) => a.length - b.length).join(" "), "detail");
}

/**
 * A text of which a table shows three lines, and its tooltip all.
 * @param {string} text
 * @param {string} className
 */
function excerpt(text, className) {
  return text && element("span", { className: `${className} excerpt`, title: text }, text);
}

/**
 * @param {Member} member
 * @param {string | Node | null} remark
 */
function stateCell({ state, problem }, remark) {
  const cause = problem ? excerpt(problem.text, "detail attention") : "";
  return element("td", { className: "state" }, badge(state), cause, detail(remark));
}

/** @param {Site} site */
function remarkOn({ isOverdue, waiting, syncedAt }) {
  if (isOverdue) return "it was connected, and the operator has not confirmed that in time";
  if (!waiting) return null;
  const behind = badge({ tone: "busy", text: `${count(waiting, "document")} behind the hub` });
  return element("span", {}, behind, syncedAt === null ? "" : detail("last in sync ", age(syncedAt)));
}

/** @param {Site} site */
function unsentWrites({ state, unsent }) {
  if (unsent === null) return "unknown";
  const text = number.format(unsent);
  if (state.tone === "absent") return element("span", {}, text, detail("at its last report"));
  return unsent > 0 ? badge({ tone: "busy", text }) : text;
}

/** @param {Site} site */
function lastSeen({ state, seenAt }) {
  if (state.tone !== "absent") return [element("span", { className: "now" }, "now"), detail("reported ", age(seenAt))];
  return [seenAt === null ? "no record" : age(seenAt)];
}

/** @param {Progress} progress */
function progressContent({ state, serving, pending, applied, message }) {
  const releases = pending && pending !== serving ? `${serving ?? "nothing"} → ${pending}` : serving;
  const earlier = applied && applied !== serving ? `last applied ${applied}` : null;
  return [badge(state), detail(releases), detail(earlier), excerpt(message, "detail")];
}

/**
 * @param {string} name
 * @param {Hub} hub
 */
function hubContent(name, hub) {
  const writes = hub.unsent === null ? "unknown" : count(hub.unsent, "document");
  const link = element(
    "li",
    {},
    element("h3", {}, "Link to the hub", badge(hub.link)),
    detail(hub.site && `as the site ${hub.site}`),
    hub.since === null ? "" : detail("last changed ", age(hub.since)),
    ...hub.messages.map((message) => detail(message)),
    element("p", {}, `Unsent writes: ${writes}`),
  );
  const deliveries = hub.deliveries.map((delivery) => {
    const [state, ...details] = progressContent(delivery);
    const title = delivery.approval ? `${delivery.name} awaits approval` : delivery.name;
    const approval = delivery.approval ? command(delivery.approval) : "";
    return element("li", {}, element("h3", {}, title, state), ...details, approval);
  });
  return [element("h2", {}, `Hub and deliveries of ${name}`), element("ul", {}, link, ...deliveries)];
}

/**
 * Tells how many rows the filter finds, also to a screen reader.
 * @param {Mesh[]} meshes
 * @param {((member: Member) => boolean) | null} matches Null if the filter is empty.
 */
export function drawMatches(meshes, matches) {
  const found = matches && meshes.flatMap((mesh) => [...mesh.sites, ...mesh.pods]).filter(matches).length;
  setText(byId("matches"), matches ? `${count(found, "row")} found` : "");
}
