// The findings of `kubectl peat check`, and its remarks.

import { element, number } from "../../../../lib/serve/src/page/elements.js";
import { badge, byId, command, fillFirst, redraw } from "./parts.js";

/** More would push the picture off the screen. */
const FIRST_FINDINGS = 4;

/** @param {View} view */
export function drawFindings({ findings, remarks, totals }) {
  const list = byId("findings");
  fillFirst(
    list,
    findings,
    { first: FIRST_FINDINGS, step: 50, after: list },
    (card) => JSON.stringify([card.reason, card.objects[0], card.problem]),
    () => element("li", {}),
    (item, card) => redraw(item, card, () => cardContent(card)),
  );
  const verdict = findings.length === 0 ? totals[0] : null;
  redraw(byId("remarks"), [verdict, remarks], () => [
    ...(verdict ? [element("li", {}, badge(verdict))] : []),
    ...remarks.map((remark) => element("li", {}, remark)),
  ]);
}

/** @param {Card} card */
function cardContent(card) {
  const unnamed = card.count - card.objects.length;
  const objects = card.objects.join(", ") + (unnamed > 0 ? ` and ${number.format(unnamed)} more` : "");
  // Only a release knows the address of its manual.
  const manual = card.docs.startsWith("https://") ? element("a", { href: card.docs, target: "_blank" }, "Manual") : "";
  return [
    element("h3", { title: card.docs }, badge({ tone: "bad", text: card.reason }), manual),
    element("p", {}, element("b", {}, objects), ": ", card.problem),
    element("p", { className: "hint" }, element("b", {}, "What to do"), ": ", card.hint),
    command(card.command),
  ];
}
