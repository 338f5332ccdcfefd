// The picture of each mesh: pods, stores and sites in three columns, with a line for each link.

import { count, element, fill } from "../../../../lib/serve/src/page/elements.js";
import { age, badge, byId, detail, redraw } from "./parts.js";

const SVG = "http://www.w3.org/2000/svg";

/** @type {Badge[]} */
const LEGEND = [
  { tone: "good", text: "linked" },
  { tone: "busy", text: "warning" },
  { tone: "bad", text: "fault" },
  { tone: "absent", text: "absent or unknown" },
];

/**
 * @param {Mesh[]} meshes
 * @param {(filter: string) => void} choose Called when the user chooses a box.
 */
export function drawPictures(meshes, choose) {
  fill(
    byId("pictures"),
    meshes,
    (/** @type {Mesh} */ mesh) => mesh.name,
    createPicture,
    (/** @type {Element} */ section, /** @type {Mesh} */ mesh) => refreshPicture(section, mesh, choose),
  );
  for (const picture of document.querySelectorAll(".picture")) drawLinks(picture);
}

function createPicture() {
  const column = (/** @type {string} */ name) =>
    element("div", { className: name }, element("h3", {}, name), element("ul", {}), element("p", {}));
  const lines = document.createElementNS(SVG, "svg");
  lines.ariaHidden = "true";
  const picture = element("div", { className: "picture" }, lines, column("pods"), column("stores"), column("sites"));
  new ResizeObserver(() => drawLinks(picture)).observe(picture);
  const keys = LEGEND.map(({ tone, text }) => {
    const sample = document.createElementNS(SVG, "svg");
    sample.append(line(tone, "M0 4H32"));
    return element("li", {}, sample, text);
  });
  const legend = element("ul", { className: "legend", ariaHidden: "true" }, ...keys);
  return element("section", {}, element("h2", {}), element("div", { className: "frame" }, picture, legend));
}

/**
 * @param {Element} section
 * @param {Mesh} mesh
 * @param {(filter: string) => void} choose
 */
function refreshPicture(section, mesh, choose) {
  redraw(section.querySelector("h2"), mesh.state, () => [`Mesh ${mesh.name} `, badge(mesh.state)]);
  const { pods, stores, sites } = mesh.picture;
  const outside = mesh.hub ? [hubBox(mesh.hub), ...sites] : sites;
  const elsewhere = mesh.podsElsewhere > 0 ? `${count(mesh.podsElsewhere, "pod")} in other namespaces` : "";
  const fillColumn = (/** @type {string} */ name, /** @type {Box[]} */ boxes, /** @type {string} */ note) => {
    const column = section.querySelector(`.${name}`);
    column.querySelector("p").textContent = note;
    fillBoxes(column.querySelector("ul"), boxes, choose);
  };
  fillColumn("pods", pods, elsewhere || (pods.length === 0 ? "none in view" : ""));
  fillColumn("stores", stores, stores.length === 0 ? "none in view" : "");
  fillColumn("sites", outside, "");
  section.querySelector(".sites h3").textContent = mesh.hub ? (sites.length > 0 ? "hub and members" : "hub") : "sites";
  section.querySelector(".picture").classList.toggle("without-sites", outside.length === 0);
}

/**
 * @param {Hub} hub
 * @returns {Box}
 */
function hubBox({ link, since }) {
  const seenAt = link.tone === "good" ? null : since;
  return { label: "The hub", state: link, needsAttention: false, seenAt, gateways: [], filter: "" };
}

/**
 * @param {Element} list
 * @param {Box[]} boxes
 * @param {(filter: string) => void} choose
 */
function fillBoxes(list, boxes, choose) {
  // Pods of two namespaces can have one name, and groups one state.
  const seen = new Map();
  const keyed = boxes.map((box) => {
    seen.set(box.filter, (seen.get(box.filter) ?? 0) + 1);
    return { box, key: `${box.filter} ${seen.get(box.filter)}` };
  });
  fill(
    list,
    keyed,
    ({ key }) => key,
    () => element("li", {}, element("button", {})),
    (/** @type {Element} */ item, { box }) => {
      item.box = box;
      item.className = box.state.tone;
      const button = item.querySelector("button");
      button.onclick = () => choose(box.filter);
      redraw(button, box, () => boxContent(box));
    },
  );
}

/** @param {Box} box */
function boxContent({ label, state, needsAttention, seenAt }) {
  const attention = needsAttention && state.tone !== "bad";
  return [
    element("b", {}, label),
    badge(state),
    seenAt === null ? "" : detail(age(seenAt)),
    attention ? element("span", { className: "attention" }, "needs attention") : "",
  ];
}

/**
 * Draws a line from each pod to the stores as a whole, and from each site to its gateways.
 * @param {Element} picture
 */
function drawLinks(picture) {
  const origin = picture.getBoundingClientRect();
  const core = picture.querySelector(".stores").getBoundingClientRect();
  const stores = [...picture.querySelectorAll(".stores li")];
  const middle = (/** @type {DOMRect} */ box) => box.top + box.height / 2;
  const lines = [];
  const connect = (/** @type {Tone} */ tone, /** @type {DOMRect} */ left, /** @type {DOMRect} */ right) => {
    const from = { x: left.right - origin.left, y: middle(left) - origin.top };
    const to = { x: right.left - origin.left, y: middle(right) - origin.top };
    const bend = (from.x + to.x) / 2;
    lines.push(line(tone, `M${from.x} ${from.y}C${bend} ${from.y} ${bend} ${to.y} ${to.x} ${to.y}`));
  };
  for (const pod of picture.querySelectorAll(".pods li")) connect(pod.box.state.tone, pod.getBoundingClientRect(), core);
  for (const site of picture.querySelectorAll(".sites li")) {
    const gateways = stores.filter((store) => site.box.gateways.includes(store.box.label));
    const starts = gateways.length > 0 ? gateways.map((store) => store.getBoundingClientRect()) : [core];
    for (const start of starts) connect(site.box.state.tone, start, site.getBoundingClientRect());
  }
  picture.querySelector("svg").replaceChildren(...lines);
}

/**
 * @param {Tone} tone
 * @param {string} course In the syntax of SVG paths.
 */
function line(tone, course) {
  const path = document.createElementNS(SVG, "path");
  path.setAttribute("class", tone);
  path.setAttribute("d", course);
  return path;
}
