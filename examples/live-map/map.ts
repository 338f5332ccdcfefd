/** A map of the vessels in an area. Open it as `index.html?name=Aurora&api=http://127.0.0.1:50051`. */

import { and, Client, type Document, field } from "peat-mesh/browser";

/** The collection `tracks` is last-writer-wins, so a position never mixes two concurrent writes. */
const COLLECTION = "tracks";
const [SOUTH, NORTH, WEST, EAST] = [59, 60, 10, 11];
const PIXELS = 500;

interface Position {
  lat: number;
  lon: number;
}

const parameters = new URLSearchParams(location.search);
const client = new Client({ api: parameters.get("api") ?? undefined });
const map = document.querySelector("svg") as SVGSVGElement;
const status = document.querySelector("output") as HTMLOutputElement;

function show(problem: unknown): void {
  status.value = String(problem);
}

map.onclick = ({ clientX, clientY }) => {
  const { x, y, width, height } = map.getBoundingClientRect();
  const lat = NORTH - ((clientY - y) / height) * (NORTH - SOUTH);
  const lon = WEST + ((clientX - x) / width) * (EAST - WEST);
  // A vessel that stops reporting disappears after ten minutes.
  client.put<Position>(COLLECTION, parameters.get("name") ?? "Me", { lat, lon }, { ttlSeconds: 600 }).catch(show);
};

function shape(name: string, attributes: Record<string, number>, text = ""): SVGElement {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.textContent = text;
  return element;
}

function marker({ id, value: { lat, lon } }: Document<Position>): SVGElement[] {
  const [x, y] = [((lon - WEST) / (EAST - WEST)) * PIXELS, ((NORTH - lat) / (NORTH - SOUTH)) * PIXELS];
  const label = `${id} ${lat.toFixed(1)} ${lon.toFixed(1)}`;
  return [shape("circle", { cx: x, cy: y, r: 4 }), shape("text", { x: x + 8, y }, label)];
}

const query = and(field("lat").ge(SOUTH), field("lat").le(NORTH), field("lon").ge(WEST), field("lon").le(EAST));
try {
  for await (const { documents, isCurrent } of client.view<Position>(COLLECTION, { query })) {
    status.value = isCurrent ? "Live" : "The node does not answer";
    map.replaceChildren(...documents.flatMap(marker));
  }
} catch (error) {
  show(error);
}
