// Checks the signatures of the reports of workload agents, as agent/core/src/fleet/report.rs does.

/** The prime of Curve25519. */
const P = 2n ** 255n - 19n;

/** Browsers offer cryptography only to pages of loopback or HTTPS. */
const canVerify = globalThis.crypto?.subtle !== undefined;

const bytesOf = (base64) => Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0));
const encode = (value) => new TextEncoder().encode(JSON.stringify(value));
const pairs = (object) => Object.entries(object ?? {}).sort(([a], [b]) => (a < b ? -1 : 1));

/** The key of Ed25519 that XEdDSA derives from one of X25519: y = (u - 1) / (u + 1). */
function edwardsKey(key) {
  const u = bytesOf(key).reduceRight((number, byte) => (number << 8n) | BigInt(byte), 0n);
  let y = (u + P - 1n) % P;
  for (let [base, exponent] = [u + 1n, P - 2n]; exponent > 0n; [base, exponent] = [(base * base) % P, exponent >> 1n]) {
    if (exponent & 1n) y = (y * base) % P;
  }
  return Uint8Array.from({ length: 32 }, (_, index) => Number((y >> BigInt(8 * index)) & 255n));
}

/** Null if this browser cannot tell. */
async function verify(key, signature, text) {
  try {
    const imported = await crypto.subtle.importKey("raw", edwardsKey(key), "Ed25519", false, ["verify"]);
    return await crypto.subtle.verify("Ed25519", imported, bytesOf(signature), encode(text));
  } catch (error) {
    return !canVerify || error.name === "NotSupportedError" ? null : false;
  }
}

export function isSignedHeartbeat({ agent, seal_key: key, sig, last_seen: seen, heartbeat_s: period, ...rest }) {
  const lists = [rest.labels, rest.runtimes, rest.reports].map(pairs);
  return verify(key, sig, ["peat-agent heartbeat 1", agent, seen, period, rest.drained ?? false, ...lists]);
}

export function isSignedResult(machine, { command_id: id, state, reason, generation, sig }) {
  return verify(machine.seal_key, sig, ["peat-agent result 1", machine.agent, id, state, reason, generation]);
}

/** The digest by which a heartbeat names the present report of a workload. */
export async function digestOf(report) {
  const texts = (...names) => names.map((name) => report[name] ?? "");
  const fields = [
    ...texts("package", "version", "actual", "reason", "message"),
    report.generation ?? 0,
    ...texts("desired", "target_revision"),
    report.health ?? null,
  ];
  const hash = await crypto.subtle.digest("SHA-256", encode(fields));
  return btoa(String.fromCharCode(...new Uint8Array(hash, 0, 12)));
}
