/** Compiles only if the types accept what is right and refuse what is wrong. It is not run. */

import { type api, Client, field } from "peat-mesh";

interface Task {
  title: string;
  place?: { deck: number; side: string };
  crew: string[];
}

const client = new Client();
const title: string = (await client.get<Task>("tasks", "a")).value.title;
await client.put<Task>("tasks", "a", { title, crew: [] });
await client.merge<Task>("tasks", "a", { place: { deck: 2, side: null } });
await client.merge("tasks", "a", { anything: 1 });
// @ts-expect-error: a field is missing
await client.put<Task>("tasks", "a", { title });
// @ts-expect-error: a field has another type
await client.merge<Task>("tasks", "a", { place: { deck: "2" } });
// @ts-expect-error: there is no such field
await client.merge<Task>("tasks", "a", { titel: "" });
await client.writeMany([
  { collection: "tasks", id: "a", update: { increment: { hours: 2n }, append: { crew: "Bo" } } },
]);
await client.transaction([{ collection: "tasks", id: "a", element: { list: "steps", key: 2n, remove: true } }]);
// @ts-expect-error: a field of the element has another type
await client.mergeElement<Task>("plans", "a", "tasks", 7, { title: 2 });
// @ts-expect-error: there is no such rule
await client.setMergeRules("tasks", { hours: "sum" });
for await (const { documents } of client.view<Task>("tasks", { query: field("title").exists() })) {
  // @ts-expect-error: there is no such field
  console.log(documents[0].value.titel);
}
for await (const event of client.watch<Task>(["tasks"], { connectionEvents: true })) {
  if (event.type === "lost") console.log(event.error.code);
}
const config: api.CollectionConfig = { collection: "tasks", deletionPolicy: "DELETION_POLICY_IMMUTABLE" };
await client.sidecar.setCollectionConfig({ config });
