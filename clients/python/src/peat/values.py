"""Converts between Python's values and JSON, and refuses what would change on the way."""

import dataclasses
import json
import math
import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from enum import Enum
from types import UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints, is_typeddict

from .errors import InvalidValue

# A node accepts no more levels. The limit also ends cycles.
MAX_DEPTH = 127
SURROGATE = re.compile("[\ud800-\udfff]")


def encode(value: Any) -> str:
    """The shortest JSON text of a value."""
    return json.dumps(plain(value, ()), ensure_ascii=False, separators=(",", ":"))


def pointer(name: str) -> str:
    """The JSON Pointer of a field that is named with dots, or by a JSON Pointer."""
    return name if name.startswith("/") else "/" + name.replace("~", "~0").replace("/", "~1").replace(".", "/")


def plain(value: Any, path: tuple[object, ...]) -> Any:
    """The value in types that `json` writes faithfully."""
    if isinstance(value, Enum):
        value = value.value
    if value is None or isinstance(value, int):
        return value
    if isinstance(value, str):
        if not value.isascii() and SURROGATE.search(value):
            raise invalid(path, "the text is not valid Unicode")
        return value
    if isinstance(value, float):
        if not math.isfinite(value):
            raise invalid(path, f"JSON cannot represent {value}")
        return value
    if len(path) >= MAX_DEPTH:
        raise invalid(path[:1], f"the value contains itself, or has more than {MAX_DEPTH} levels")
    if isinstance(value, list | tuple):
        return [plain(each, (*path, index)) for index, each in enumerate(value)]
    if isinstance(value, Mapping):
        fields = {str(plain(key, path)): plain(each, (*path, key)) for key, each in value.items() if is_key(key)}
        if len(fields) < len(value):
            raise invalid(path, "keys must be distinct strings or numbers")
        return fields
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {each.name: plain(getattr(value, each.name), (*path, each.name)) for each in dataclasses.fields(value)}
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            raise invalid(path, "the datetime has no time zone")
        return value.isoformat().replace("+00:00", "Z")
    raise invalid(path, f"JSON cannot represent a value of type {type(value).__name__}")


def is_key(key: object) -> bool:
    return isinstance(key, str | int | float | Enum) and not isinstance(key, bool)


def decode(value: Any, kind: Any, path: tuple[object, ...]) -> Any:
    """Converts parsed JSON to the type `kind`. Fields that a dataclass does not have are left out."""
    origin, parts = get_origin(kind) or kind, get_args(kind)
    if kind is Any or kind is object or (origin is Literal and value in parts):
        return value
    if origin in (Union, UnionType):
        choices = [each for each in parts if value is None or each is not type(None)]
        for choice in choices[:-1]:
            with suppress(InvalidValue):
                return decode(value, choice, path)
        return decode(value, choices[-1], path)
    if isinstance(value, dict) and (dataclasses.is_dataclass(origin) or is_typeddict(origin)):
        hints = get_type_hints(origin)
        fields = {name: decode(each, hints[name], (*path, name)) for name, each in value.items() if name in hints}
        return construct(origin, fields, path)
    if isinstance(value, dict) and origin in (dict, Mapping):
        key, item = parts or (str, Any)
        with suppress(ValueError):
            value = {key(name): each for name, each in value.items()}
        return {decode(name, key, path): decode(each, item, (*path, name)) for name, each in value.items()}
    if isinstance(value, list) and origin in (list, tuple):
        items = parts if origin is tuple and parts and ... not in parts else [(*parts, Any)[0]] * len(value)
        if len(items) == len(value):
            return origin(decode(each, items[index], (*path, index)) for index, each in enumerate(value))
    elif type(value) is kind:
        return value
    elif type(value) in (int, float) and kind in (int, float) and kind(value) == value:
        return kind(value)
    with suppress(ValueError):
        if isinstance(kind, type) and issubclass(kind, Enum):
            return kind(value)
        if kind is datetime and isinstance(value, str):
            # Python 3.10 reads no Z, and only three or six digits after the point.
            text = re.sub(r"\.\d+", lambda digits: f"{digits[0]:0<7.7}", value)
            return datetime.fromisoformat(text.replace("Z", "+00:00"))
    raise invalid(path, f"expected {getattr(kind, '__name__', kind)}, found {type(value).__name__}")


def construct(kind: Any, fields: dict[str, Any], path: tuple[object, ...]) -> Any:
    if is_typeddict(kind):
        required = sorted(kind.__required_keys__)
    else:
        arguments = {each.name: each for each in dataclasses.fields(kind) if each.init}
        fields = {name: value for name, value in fields.items() if name in arguments}
        required = [name for name, each in arguments.items() if each.default is each.default_factory]
    for name in required:
        if name not in fields:
            # A merge stores None by removing the field.
            if type(None) not in get_args(get_type_hints(kind)[name]):
                raise invalid((*path, name), "the field is missing")
            fields[name] = None
    return kind(**fields)


def invalid(path: tuple[object, ...], reason: str) -> InvalidValue:
    place = "".join(f"/{name}" for name in path)
    return InvalidValue("INVALID_ARGUMENT", f"{place}: {reason}" if place else reason)
