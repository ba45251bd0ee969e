"""Generates the OpenAPI 3.1 document of all declared methods. Does no I/O.

Numbered parameters (``net0`` … ``net31``) are combined into one pattern. Internal methods for calls between
nodes are left out. The parameter ``volume`` takes the rest of the path and may contain slashes, which OpenAPI
can't express.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from kvorum.api.declaration.declare import Method, Where
from kvorum.api.declaration.requirements import (
    AllOf,
    AnyOf,
    Anyone,
    GroupsGiven,
    LoggedIn,
    NodeOnly,
    OwnUser,
    Privilege,
    RealmPrivilege,
    Requirement,
    RightsOn,
    RootOnly,
    UserPrivilege,
)
from kvorum.api.declaration.result_schema import body_schema, is_download, result_schema
from kvorum.core.error_codes import ErrorCode

Schema = dict[str, Any]

_IN_PATH = re.compile(r"\{([\w-]+)\}")
_NUMBERED = re.compile(r"(.*[^0-9])(0|[1-9][0-9]*)")
_DROPPED = frozenset({"title", "ask", "ask_again", "confirm"})

_ERROR_RESPONSES: Mapping[str, str] = {
    "400": "A parameter is missing or invalid. The field 'errors' has the details.",
    "401": "The ticket, API token or CSRF token is missing, invalid or expired.",
    "403": "The caller lacks a required privilege.",
    "500": "The request failed. The field 'message' has the reason.",
    "501": "This API method does not exist.",
    "595": "The target node can't be reached.",
    "596": "The target node did not answer in time.",
    "599": "The request was forwarded to the wrong node, and is not forwarded a second time.",
}

_FAILURE: Schema = {
    "type": "object",
    "required": ["data", "message"],
    "properties": {
        "data": {"type": "null"},
        "message": {
            "type": "string",
            "description": "The complete error message. Its first line is also the HTTP status text.",
        },
        "errors": {
            "type": "object",
            "additionalProperties": {"type": "string"},
            "description": "An error message for each invalid parameter.",
        },
        "cause": {"$ref": "#/components/schemas/ErrorCause"},
        "causes": {
            "type": "object",
            "additionalProperties": {"$ref": "#/components/schemas/ErrorCause"},
            "description": "The cause for each invalid parameter whose error has a code.",
        },
        "incident": {
            "type": "string",
            "description": "For an unexpected error, the id under which the daemon logged it.",
        },
    },
}

_ERROR_CAUSE: Schema = {
    "type": "object",
    "description": "The stable code of an error, and its names and numbers. Later versions may add codes.",
    "required": ["code", "values"],
    "properties": {
        "code": {"type": "string"},
        "values": {"type": "object", "additionalProperties": {"type": ["string", "integer"]}},
    },
    "x-codes": {code.code: {"meaning": code.meaning, "values": list(code.value_names)} for code in ErrorCode},
}

_SECURITY: Schema = {
    "ticket": {"type": "apiKey", "in": "cookie", "name": "PVEAuthCookie"},
    "csrf": {"type": "apiKey", "in": "header", "name": "CSRFPreventionToken"},
    "token": {
        "type": "apiKey",
        "in": "header",
        "name": "Authorization",
        "description": "An API token, in the form PVEAPIToken=USER@REALM!TOKENID=SECRET.",
    },
}


def document(methods: Iterable[Method], version: str, events: Mapping[str, object] | None = None) -> Schema:
    """Returns the OpenAPI document for the methods. It depends only on the arguments.

    ``events`` has the type of each event's data. The schema of the event ``task`` is named ``TaskEvent``.
    """
    of_events = {f"{name.capitalize()}Event": result_schema(data) for name, data in (events or {}).items()}
    public = [method for method in methods if not isinstance(method.permission, NodeOnly)]
    paths: dict[str, Schema] = {}
    for method in public:
        paths.setdefault(method.path, {})[method.verb.lower()] = _operation(method)
    listings = {
        path: _directory(path, children, _path_descriptions(path, paths))
        for path, children in directories(public).items()
    }
    for path, listing in listings.items():
        paths.setdefault(path, {})["get"] = listing
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Kvorum",
            "version": version,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/api2/json"}],
        "paths": dict(sorted(paths.items())),
        "components": {
            "schemas": {"ErrorCause": _ERROR_CAUSE, "Failure": _FAILURE, **of_events},
            "responses": {
                f"Refusal{code}": {
                    "description": text,
                    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Failure"}}},
                }
                for code, text in _ERROR_RESPONSES.items()
            },
            "securitySchemes": _SECURITY,
        },
    }


def render(document: Mapping[str, Any]) -> str:
    """Returns the document as text with one operation per line, for readable diffs."""
    lines = []
    for key, value in document.items():
        if key != "paths":
            lines.append(f"{_compact(key)}: {_compact(value)}")
            continue
        entries = [
            f"  {_compact(path)}: {{\n"
            + ",\n".join(
                f"   {_compact(verb)}: {_compact(operation)}" for verb, operation in sorted(item.items())
            )
            + "\n  }"
            for path, item in value.items()
        ]
        lines.append(f"{_compact(key)}: {{\n" + ",\n".join(entries) + "\n }")
    return "{\n " + ",\n ".join(lines) + "\n}\n"


def directories(methods: Iterable[Method]) -> dict[str, tuple[str, ...]]:
    """Maps each directory path to the names of its children.

    A directory is a path that has methods below it, but no GET method of its own. Children that are
    parameters, such as ``{vmid}``, are not listed.
    """
    children: dict[str, set[str]] = {}
    with_get = set()
    for method in methods:
        if method.verb == "GET":
            with_get.add(method.path)
        parts = method.path.strip("/").split("/")
        for depth, part in enumerate(parts):
            names = children.setdefault("/" + "/".join(parts[:depth]), set())
            if not part.startswith("{"):
                names.add(part)
    return {path: tuple(sorted(names)) for path, names in sorted(children.items()) if path not in with_get}


def describe_requirement(requirement: Requirement) -> str:
    """Describes a requirement in words, such as ``VM.Audit on /vms/{vmid}``."""
    match requirement:
        case Anyone():
            return "none; no login is needed"
        case LoggedIn():
            return "any logged-in user; the result may depend on the user's privileges"
        case RootOnly():
            return "only root@pam, and not with an API token"
        case Privilege(path, names, any_of, require_param):
            where = f"{path} (the parameter '{require_param}' must be given)" if require_param else path
            return f"{' or '.join(names) if any_of else ' and '.join(names)} on {where}"
        case OwnUser():
            return "the caller is the user in 'userid', and uses no API token"
        case RealmPrivilege(name):
            return f"{name} on /access/realm/REALM, where REALM is the realm of 'userid'"
        case UserPrivilege(names, groups):
            scope = (
                "every group in 'groups'" if groups is GroupsGiven.CREATE else "one of the groups of 'userid'"
            )
            new_groups = " and on every group in 'groups'" if groups is GroupsGiven.UPDATE else ""
            return f"{' or '.join(names)} on /access/groups, or on {scope}{new_groups}"
        case RightsOn(parameter):
            return (
                f"Permissions.Modify on the path in '{parameter}'; for a guest, storage or pool, "
                "VM.Allocate, Datastore.Allocate or Pool.Allocate is enough"
            )
        case AllOf(parts):
            return " and ".join(f"({describe_requirement(part)})" for part in parts)
        case AnyOf(parts):
            return " or ".join(f"({describe_requirement(part)})" for part in parts)
        case _:
            return type(requirement).__name__


def _operation(method: Method) -> Schema:
    model_schema = method.parameters.model_json_schema(by_alias=True, mode="validation")
    required = set(model_schema.get("required", ()))
    properties = {n: _tidy(part, model_schema) for n, part in model_schema.get("properties", {}).items()}
    in_path = _IN_PATH.findall(method.path)
    operation: Schema = {
        "operationId": _operation_id(method.verb, method.path),
        "summary": " ".join(method.summary.split()),
        "tags": [_area(method.path)],
        "parameters": [_parameter(name, "path", properties.pop(name, {}), True) for name in in_path],
        "responses": _responses(method),
        "security": _security(method),
        "x-permission": describe_requirement(method.permission),
    }
    if method.where is Where.NODE:
        operation["x-carried-out-by"] = "the node that is named in the URL"
    if method.option_groups:
        operation["x-parameter-groups"] = [
            {"title": title, "parameters": [{"name": n, "description": text} for n, text in group.items()]}
            for title, group in method.option_groups.items()
        ]
    if method.task:
        operation["x-task"] = True
    if method.verb in ("GET", "DELETE"):
        operation["parameters"] += [
            _parameter(name, "query", part, name in required) for name, part in properties.items()
        ]
    elif properties:
        body = _body(properties, required - set(in_path), bool(model_schema.get("additionalProperties")))
        if method.upload:
            body["properties"]["filename"] = {
                "type": "string",
                "format": "binary",
                "description": "The file to upload. It must be the last part of the form.",
            }
        operation["requestBody"] = {
            "required": "required" in body,
            "content": {
                media_type: {"schema": body} for media_type in (_UPLOAD if method.upload else _BODIES)
            },
        }
    return operation


_BODIES = ("application/json", "application/x-www-form-urlencoded")
_UPLOAD = ("multipart/form-data",)


def _parameter(name: str, location: str, schema: Schema, required: bool) -> Schema:
    parameter: Schema = {"name": name, "in": location, "required": required, "schema": dict(schema)}
    if description := parameter["schema"].pop("description", ""):
        parameter["description"] = description
    return parameter


def _body(properties: dict[str, Schema], required: set[str], allows_extra: bool) -> Schema:
    plain, families = _families(properties)
    body: Schema = {"type": "object", "properties": plain, "additionalProperties": allows_extra}
    if families:
        body["patternProperties"] = families
    if required:
        body["required"] = sorted(required)
    return body


def _families(properties: dict[str, Schema]) -> tuple[dict[str, Schema], dict[str, Schema]]:
    """Combine numbered properties (``net0``, ``net1``, …) into one name pattern if their schemas are equal.

    Returns two dicts of schemas: the remaining properties by name, and the combined ones by pattern.
    """
    members: dict[str, list[int]] = {}
    for name in properties:
        if match := _NUMBERED.fullmatch(name):
            members.setdefault(match[1], []).append(int(match[2]))
    plain, families = dict(properties), {}
    for stem, numbers in members.items():
        schemas = [{**properties[f"{stem}{n}"], "description": ""} for n in numbers]
        if len(numbers) > 1 and all(schema == schemas[0] for schema in schemas):
            families[f"^{re.escape(stem)}({'|'.join(map(str, sorted(numbers)))})$"] = properties[
                f"{stem}{numbers[0]}"
            ]
            for n in numbers:
                del plain[f"{stem}{n}"]
    return plain, families


def _tidy(property_schema: Mapping[str, Any], model_schema: Mapping[str, Any]) -> Schema:
    """Returns a property's schema without its title, and without the ``null`` that marks it as optional."""
    tidied = dict(property_schema)
    if isinstance(reference := tidied.pop("$ref", None), str):
        tidied = {**model_schema["$defs"][reference.rpartition("/")[2]], **tidied}
    choices = [choice for choice in tidied.pop("anyOf", ()) if choice.get("type") != "null"]
    if len(choices) == 1:
        tidied = {**_tidy(choices[0], model_schema), **tidied}
    elif choices:
        tidied["anyOf"] = [_tidy(choice, model_schema) for choice in choices]
    if tidied.get("default", "") in (None, "", []):
        tidied.pop("default", None)
    return {key: value for key, value in tidied.items() if key not in _DROPPED}


def _file_content(method: Method) -> Schema:
    """Returns the extra content type for a method that may answer with a file; empty for other methods."""
    return {"*/*": {"schema": {"type": "string"}}} if is_download(method.result) else {}


def _responses(method: Method) -> Schema:
    codes = ["400", "401", "403", "500", "501"]
    if method.where is Where.NODE or method.protected:
        codes += ["595", "596", "599"]
    return _response_map(body_schema(method.result), codes, _file_content(method))


def _response_map(answer: Schema, codes: Iterable[str], file: Schema) -> Schema:
    return {
        "200": {
            "description": "The request succeeded.",
            "content": {"application/json": {"schema": answer}} | file,
        },
        **{code: {"$ref": f"#/components/responses/Refusal{code}"} for code in codes},
    }


def _security(method: Method) -> list[dict[str, list[str]]]:
    if isinstance(method.permission, Anyone):
        return []
    ticket: dict[str, list[str]] = {"ticket": []}
    if method.verb != "GET":
        ticket["csrf"] = []
    return [ticket, {"token": []}] if method.allow_token else [ticket]


def _path_descriptions(directory: str, paths: Mapping[str, Schema]) -> dict[str, str]:
    """Returns a description for each path parameter of ``directory``.

    The methods below that directory may describe a parameter differently. The most common text wins.
    """
    counts: dict[str, Counter[str]] = {name: Counter() for name in _IN_PATH.findall(directory)}
    for path in sorted(path for path in paths if path.startswith(f"{directory}/")):
        for operation in paths[path].values():
            for parameter in operation["parameters"]:
                if parameter["name"] in counts:
                    counts[parameter["name"]][parameter.get("description", "")] += 1
    return {name: count.most_common(1)[0][0] for name, count in counts.items()}


def _directory(path: str, children: tuple[str, ...], descriptions: Mapping[str, str]) -> Schema:
    row = {"type": "object", "required": ["name", "subdir"], "properties": {}}
    row["properties"] = {name: {"type": "string"} for name in ("name", "subdir")}
    listing = {
        "type": "object",
        "required": ["data"],
        "properties": {"data": {"type": "array", "items": row}},
    }
    return {
        "operationId": _operation_id("GET", path),
        "summary": "List the paths below this one" + (f": {', '.join(children)}." if children else "."),
        "tags": [_area(path)],
        "parameters": [
            _parameter(name, "path", {"type": "string", "description": text}, True)
            for name, text in descriptions.items()
        ],
        "responses": _response_map(listing, ["400", "401", "403", "501"], {}),
        "security": [{"ticket": []}, {"token": []}],
        "x-permission": describe_requirement(LoggedIn()),
    }


def _operation_id(verb: str, path: str) -> str:
    words = [part.strip("{}") for part in path.split("/") if part]
    return "_".join([verb.lower(), *words]).replace("-", "_")


def _area(path: str) -> str:
    return path.split("/")[1] or "root"


def _compact(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
