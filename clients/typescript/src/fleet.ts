/** The documents that agents and hubs exchange. */

import { type Document, fields } from "./documents.js";
import type { Json } from "./values.js";

export const PLATFORMS = "platforms";
export const DEPLOYMENTS = "deployments";
export const COMMANDS = "commands";
export const RESULTS = "command_results";
/** Seconds for which commands can be read after their expiry. */
export const KEPT = 7 * 24 * 3600;

/** An agent as its reports describe it. */
export interface FleetMember {
  name: string;
  /** Since its last heartbeat. */
  ageSeconds: number;
  heartbeat: Json;
  deployments: Json[];
}

export interface Command {
  /** The name of an agent, `*` for all, or `label:KEY=VALUE`. */
  target: string;
  type: string;
  payload?: Json;
  /** Agents that receive the command more than five minutes later do not execute it. With 0 it does not expire. */
  ttlSeconds: number;
  /** A random one if you leave it out. */
  id?: string;
}

/** The outcome of a command. */
export interface Result {
  /** `EXECUTING`, `COMPLETED` or `FAILED`. */
  state: string;
  /** Why the command failed. */
  reason: string;
  output?: Json;
}

/** Skips malformed documents. */
export async function members(
  platforms: AsyncIterable<Document>,
  deployments: AsyncIterable<Document>,
): Promise<FleetMember[]> {
  const now = Date.now() / 1000;
  const found = new Map<string, FleetMember>();
  for await (const document of platforms) {
    const heartbeat = fields(document);
    const { agent_id: name, last_seen: lastSeen } = heartbeat;
    if (typeof name === "string" && typeof lastSeen === "number") {
      found.set(name, { name, ageSeconds: Math.max(now - lastSeen, 0), heartbeat, deployments: [] });
    }
  }
  for await (const document of deployments) {
    const deployment = fields(document);
    if (typeof deployment.package === "string") found.get(deployment.agent_id)?.deployments.push(deployment);
  }
  return [...found.values()];
}
