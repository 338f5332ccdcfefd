// The small elements that all sections of the dashboard use.

import { ago, element, fill, number, setText } from "../../../../lib/serve/src/page/elements.js";

/** The time that ages count from. Only a file sets it, to the time of its data. */
export const clock = { fixedAt: /** @type {number | null} */ (null) };

/** @param {string} id */
export const byId = (id) => document.getElementById(id);

/**
 * A state in words. The style sheet gives its tone a symbol and a colour.
 * @param {Badge} state
 */
export function badge({ tone, text }) {
  return element("span", { className: `badge ${tone}` }, text);
}

/**
 * A line of smaller text, or nothing if there is no content.
 * @param {...(string | Node | null)} content
 */
export function detail(...content) {
  const present = content.filter(Boolean);
  return present.length > 0 ? element("span", { className: "detail" }, ...present) : "";
}

/**
 * The age of a time, which `refreshAges` keeps current.
 * @param {number} time
 */
export function age(time) {
  return element("time", { time, title: new Date(time).toLocaleString() }, ago(time, clock.fixedAt ?? Date.now()));
}

export function refreshAges() {
  for (const shown of document.querySelectorAll("time")) setText(shown, ago(shown.time, clock.fixedAt ?? Date.now()));
}

/**
 * A line for a shell, with a button that copies it.
 * @param {string} line
 */
export function command(line) {
  const code = element("code", {}, line);
  const button = element("button", { className: "copy", ariaLabel: `Copy ${line}` }, "Copy");
  button.onclick = async () => {
    try {
      await navigator.clipboard.writeText(line);
      setText(button, "Copied");
    } catch {
      // The browser does not allow it, so the user copies the selection.
      getSelection().selectAllChildren(code);
    }
  };
  button.onblur = () => setText(button, "Copy");
  return element("p", { className: "command" }, code, button);
}

/**
 * Replaces the children of `target` only if `data` has changed, so that a selection and the focus stay.
 * @param {Element} target
 * @param {unknown} data
 * @param {() => (string | Node)[]} children
 */
export function redraw(target, data, children) {
  const json = JSON.stringify(data);
  if (target.drawn === json) return;
  target.drawn = json;
  target.replaceChildren(...children());
}

/**
 * Like `fill` for the first items, followed by a button that shows more.
 * @template T
 * @param {Element} list
 * @param {T[]} items
 * @param {{ first: number, step: number, after: Element }} paging
 * @param {(item: T) => string} key
 * @param {(item: T) => Element} create
 * @param {(row: Element, item: T) => void} refresh
 */
export function fillFirst(list, items, paging, key, create, refresh) {
  list.limit ??= paging.first;
  list.more ??= paging.after.insertAdjacentElement("afterend", element("button", { className: "more" }));
  list.more.onclick = () => {
    const shown = list.limit;
    list.limit += paging.step;
    fillFirst(list, items, paging, key, create, refresh);
    // The keyboard continues with the first new item.
    Object.assign(list.children[shown], { tabIndex: -1 }).focus();
  };
  fill(list, items.slice(0, list.limit), key, create, refresh);
  const rest = items.length - list.limit;
  list.more.hidden = rest <= 0;
  setText(list.more, rest > paging.step ? `Show ${paging.step} more of ${number.format(rest)}` : `Show ${rest} more`);
}
