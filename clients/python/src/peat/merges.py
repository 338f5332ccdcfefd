"""The merge rules and indexes of a collection, and the writes that lost in a merge."""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from . import api
from .errors import Error, NotFound, error
from .values import decode, pointer

MergeRule = Literal["whole", "set", "counter"]
KINDS: dict[str, api.MergeRuleKind] = {
    "whole": "MERGE_RULE_KIND_WHOLE",
    "set": "MERGE_RULE_KIND_SET",
    "counter": "MERGE_RULE_KIND_COUNTER",
}


@dataclass(frozen=True)
class Keyed:
    """The merge rule for a list of objects, each with a unique string or integer in the field `key`.

    Elements merge by their fields, and `Client.merge_element` changes one.
    """

    key: str


@dataclass(frozen=True)
class Conflict:
    """A write that lost against a concurrent one. `path` is a JSON Pointer; `json` is None if it removed the field."""

    path: str
    json: str | None
    endpoint_id_prefix: str
    written: datetime | None

    @property
    def value(self) -> Any:
        return json.loads(self.json or "null")


def conflicts(node: api.NodeClient, collection: str, id: str) -> list[Conflict]:
    [result] = node.read({"documents": [{"collection": collection, "docId": id}], "includeConflicts": True})["results"]
    if "error" in result:
        raise error(**result["error"])
    if not result.get("found"):
        raise NotFound("NOT_FOUND", f"there is no document {collection}/{id}")
    return [conflict(each) for each in result.get("conflicts", ())]


def conflict(message: api.Conflict) -> Conflict:
    written = decode(message.get("written"), datetime | None, ())
    return Conflict(message["path"], message.get("json"), message.get("endpointIdPrefix", ""), written)


def rule_message(name: str, rule: MergeRule | Keyed) -> api.MergeRule:
    if isinstance(rule, Keyed):
        if not rule.key:
            raise Error("INVALID_ARGUMENT", f"{name}: the rule Keyed needs the field that identifies an element")
        return {"path": pointer(name), "kind": "MERGE_RULE_KIND_KEYED", "key": pointer(rule.key)}
    if rule not in KINDS:
        raise Error("INVALID_ARGUMENT", f"{name}: {rule} is not one of the rules {', '.join(KINDS)}, Keyed(key)")
    return {"path": pointer(name), "kind": KINDS[rule]}


def set_rules(sidecar: api.PeatSidecarClient, collection: str, rules: Mapping[str, MergeRule | Keyed | None]) -> None:
    wanted = {pointer(name): None if rule is None else rule_message(name, rule) for name, rule in rules.items()}
    # An earlier release replaces all settings, so the others are sent too.
    config = policy(sidecar, collection)
    present = {rule["path"]: rule for rule in config.get("mergeRules", [])}
    changed = [path for path, rule in wanted.items() if present.get(path) != rule]
    if not changed:
        return
    config["mergeRules"] = [rule for rule in {**present, **wanted}.values() if rule]
    sidecar.set_collection_config({"config": config, "settings": changed})
    if config["mergeRules"] and "mergeRules" not in policy(sidecar, collection):
        raise Error("UNIMPLEMENTED", "the node runs an earlier release, which has no merge rules")


def set_indexes(sidecar: api.PeatSidecarClient, collection: str, indexes: Iterable[str | Sequence[str]]) -> None:
    if isinstance(indexes, str):
        raise TypeError("set_indexes takes a list of indexes, not a string")
    fields = ([each] if isinstance(each, str) else each for each in indexes)
    wanted: list[api.Index] = [{"paths": [pointer(name) for name in names]} for names in fields]
    config = policy(sidecar, collection)
    if config.get("indexes", []) == wanted:
        return
    config["indexes"] = wanted
    sidecar.set_collection_config({"config": config, "settings": ["indexes"]})
    if wanted and "indexes" not in policy(sidecar, collection):
        raise Error("UNIMPLEMENTED", "the node runs an earlier release, which has no indexes")


def policy(sidecar: api.PeatSidecarClient, collection: str) -> api.CollectionConfig:
    """The policy that was set, or the one that the collection has by its name."""
    answer = sidecar.get_collection_config({"collection": collection})
    if "config" in answer:
        return answer["config"]
    config: api.CollectionConfig = {"collection": collection}
    effective = answer.get("effective")
    if effective and effective["deletionPolicy"] != "DELETION_POLICY_SOFT_DELETE":
        config["deletionPolicy"] = effective["deletionPolicy"]
        config["softDeleteTtlSecs"] = effective.get("expiresAfterSecs", "0")
        config["tombstoneTtlSecs"] = effective.get("tombstoneTtlSecs", "0")
    return config
