import { Client } from "peat-mesh";

const client = new Client();
await client.putFile("charts/oslo.txt", new Blob(["depth 12 m"], { type: "text/plain" }));
for await (const chunk of client.getFile("charts/oslo.txt", { onProgress: console.log, timeoutMs: 600_000 })) {
  process.stdout.write(chunk);
}
