// Elements, lists that change without flicker, and words for times and amounts.

/** Rows of a list that are added at a time. */
const PAGE = 200;

export const number = new Intl.NumberFormat("en");
export const relative = new Intl.RelativeTimeFormat("en", { numeric: "auto" });

/** An element with properties and children; strings become text. */
export function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

export function setText(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

/** Makes `list` show `items`. Elements that stay are not touched, so that nothing flickers or loses the focus. */
export function fill(list, items, key, create, refresh) {
  const keys = new Set(items.map(key));
  const old = new Map();
  for (const child of [...list.children]) {
    if (keys.has(child.key)) old.set(child.key, child);
    else child.remove();
  }
  let next = list.firstElementChild;
  for (const item of items) {
    const name = key(item);
    const row = old.get(name) ?? Object.assign(create(item), { key: name });
    refresh?.(row, item);
    if (row === next) next = next.nextElementSibling;
    else list.insertBefore(row, next);
  }
}

/** Like `fill`, with a part of the items. The rest follows as the reader gets there. */
export function fillPart(list, items, draw, ...functions) {
  list.size = Math.max(list.size ?? 0, PAGE);
  list.more ??= element("button", { className: "more" });
  const more = list.more;
  if (!more.onclick) {
    more.onclick = () => {
      list.size += PAGE;
      draw();
    };
    new IntersectionObserver(([{ isIntersecting }]) => isIntersecting && more.onclick(), {
      rootMargin: "600px",
    }).observe(more);
  }
  fill(list, items.slice(0, list.size), ...functions);
  setText(more, `Show more of ${number.format(items.length)}`);
  if (items.length <= list.size) more.remove();
  else if (list.nextElementSibling !== more) list.after(more);
}

export function ago(time, now = Date.now()) {
  const seconds = (now - time) / 1000;
  const units = { year: 31_556_952, month: 2_629_746, day: 86_400, hour: 3600, minute: 60, second: 1 };
  const unit = /** @type {keyof typeof units} */ (Object.keys(units).find((name) => seconds >= units[name]));
  return unit && seconds >= 5 ? relative.format(-Math.trunc(seconds / units[unit]), unit) : "just now";
}

export function timeElement(time) {
  return element("time", { time, title: new Date(time).toLocaleString(), textContent: ago(time) });
}

export function setTime(target, time) {
  if (target.time !== time) target.replaceWith(timeElement(time));
}

export function size(bytes) {
  const units = ["bytes", "KB", "MB", "GB", "TB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  return `${(bytes / 1000 ** power).toLocaleString("en", { maximumSignificantDigits: 3 })} ${units[power]}`;
}

/** A number with its noun. */
export const count = (amount, noun) => `${number.format(amount)} ${noun}${amount === 1 ? "" : "s"}`;
