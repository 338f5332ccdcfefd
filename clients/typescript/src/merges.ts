/** The merge rules and indexes of a collection, and the writes that lost in a merge. */

import type * as api from "./api.js";
import { failure, invalid, NotFound, PeatError } from "./errors.js";
import type { CallOptions } from "./node.js";
import { decode, type Json, pointer } from "./values.js";

const RULES = ["whole", "set", "counter"] as const;

/** `api.MergeRuleKind` leaves it out. */
const KEYED = "MERGE_RULE_KIND_KEYED" as api.MergeRuleKind;

export type MergeRule = (typeof RULES)[number];

/**
 * The merge rule for a list of objects, each with a unique string or integer in the field `keyed`. Elements merge by
 * their fields, and `Client.mergeElement` changes one.
 */
export interface KeyedRule {
  keyed: string;
}

export function isKeyed(rule: MergeRule | KeyedRule | null): rule is KeyedRule {
  return typeof rule === "object" && rule !== null;
}

/** A write that lost against a concurrent one. */
export interface Conflict {
  /** The JSON Pointer of the field. */
  path: string;
  /** Undefined if the write removed the field. */
  value?: Json;
  endpointIdPrefix: string;
  written?: Date;
}

export async function conflicts(
  node: api.NodeClient,
  collection: string,
  docId: string,
  options: CallOptions,
): Promise<Conflict[]> {
  const { results = [] } = await node.read({ documents: [{ collection, docId }], includeConflicts: true }, options);
  const [{ error, found, conflicts = [] }] = results;
  if (error) throw failure(error);
  if (!found) throw new NotFound("NOT_FOUND", `there is no document ${collection}/${docId}`);
  return conflicts.map(({ path = "", json, endpointIdPrefix = "", written }) => ({
    path,
    value: json === undefined ? undefined : decode(json),
    endpointIdPrefix,
    written: written ? new Date(written) : undefined,
  }));
}

/** A rule that is removed has no kind. */
function ruleMessage(name: string, rule: MergeRule | KeyedRule | null): api.MergeRule & { path: string } {
  const path = pointer(name);
  if (rule === null) return { path };
  if (isKeyed(rule)) {
    if (typeof rule.keyed !== "string" || rule.keyed === "") {
      throw invalid(`${name}: name the field that identifies an element, as in { keyed: "sku" }`);
    }
    return { path, kind: KEYED, key: pointer(rule.keyed) };
  }
  if (!RULES.includes(rule)) throw invalid(`${name}: ${rule} is not one of the rules ${RULES.join(", ")}, { keyed }`);
  return { path, kind: `MERGE_RULE_KIND_${rule.toUpperCase()}` as api.MergeRuleKind };
}

export async function setRules(
  sidecar: api.PeatSidecarClient,
  collection: string,
  rules: Record<string, MergeRule | KeyedRule | null>,
  options: CallOptions,
): Promise<void> {
  const wanted = Object.entries(rules).map(([name, rule]) => ruleMessage(name, rule));
  // An earlier release replaces all settings, so the others are sent too.
  const config = await policy(sidecar, collection, options);
  const present = config.mergeRules ?? [];
  const changed = wanted.filter(({ path, kind, key }) => {
    const old = present.find((rule) => rule.path === path);
    return old?.kind !== kind || old?.key !== key;
  });
  if (changed.length === 0) return;
  const settings = changed.map(({ path }) => path);
  const kept = present.filter(({ path = "" }) => !settings.includes(path));
  const mergeRules = [...kept, ...changed.filter(({ kind }) => kind)];
  await sidecar.setCollectionConfig({ config: { ...config, mergeRules }, settings }, options);
  if (mergeRules.length > 0 && !(await policy(sidecar, collection, options)).mergeRules) {
    throw new PeatError("UNIMPLEMENTED", "the node runs an earlier release, which has no merge rules");
  }
}

export async function setIndexes(
  sidecar: api.PeatSidecarClient,
  collection: string,
  fields: (string | string[])[],
  options: CallOptions,
): Promise<void> {
  const indexes = fields.map((names) => ({ paths: [names].flat().map(pointer) }));
  const config = await policy(sidecar, collection, options);
  if (JSON.stringify(config.indexes ?? []) === JSON.stringify(indexes)) return;
  await sidecar.setCollectionConfig({ config: { ...config, indexes }, settings: ["indexes"] }, options);
  if (indexes.length > 0 && !(await policy(sidecar, collection, options)).indexes) {
    throw new PeatError("UNIMPLEMENTED", "the node runs an earlier release, which has no indexes");
  }
}

/** The policy that was set, or the one that the collection has by its name. */
async function policy(
  sidecar: api.PeatSidecarClient,
  collection: string,
  options: CallOptions,
): Promise<api.CollectionConfig> {
  const { config, effective } = await sidecar.getCollectionConfig({ collection }, options);
  if (config) return config;
  if (!effective || effective.deletionPolicy === "DELETION_POLICY_SOFT_DELETE") return { collection };
  const { deletionPolicy, expiresAfterSecs: softDeleteTtlSecs, tombstoneTtlSecs } = effective;
  return { collection, deletionPolicy, softDeleteTtlSecs, tombstoneTtlSecs };
}
