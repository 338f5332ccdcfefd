import { Client } from "peat-mesh";

const client = new Client();
await client.setMergeRules("orders", { items: { keyed: "sku" } });
const rope = { sku: "rope", count: 1 };
await client.put("orders", "42", { items: [rope, { sku: "oil", count: 2 }] });
await client.mergeElement("orders", "42", "items", "rope", { count: 3 });
await client.removeElement("orders", "42", "items", "oil");
console.log((await client.get("orders", "42")).json);
