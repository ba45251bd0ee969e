"""Generates the API reference in Markdown from the OpenAPI document. Does no I/O.

There is one page for each area of the API. An area is a top-level path, such as ``/nodes``.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

_ERRORS_LINK = "\nThe common errors have [codes](errors.md)."
_ERRORS_INTRODUCTION = """# Error codes

The answer to a failed request has the error's text in `message`. A common error also has a stable code in
`cause`:

```json
{"data": null, "message": "VM 100 not running\\n",
 "cause": {"code": "guest-not-running", "values": {"vmid": 100}}}
```

If parameters are wrong, `errors` has a text for each of them, and `causes` has the codes of those texts. A
failed task has `cause` in its status, in the task lists, and in the event `end` of its log.

The answer to a successful change can have `warnings`. `warning_causes` then maps the text of each warning
that has a code to its cause.

Show `message` if the code is missing or unknown to you. Later versions may add codes.

| code | values | meaning |
|---|---|---|
"""


def pages(document: Mapping[str, Any]) -> dict[str, str]:
    """Returns the pages by file name: one for each top-level API path, and the index ``README.md``."""
    areas: dict[str, list[str]] = {}
    for path, item in document["paths"].items():
        for verb in sorted(item):
            operation = item[verb]
            areas.setdefault(operation["tags"][0], []).append(_operation(verb.upper(), path, operation))
    files = {f"{area}.md": f"# /{area}\n\n" + "\n".join(texts) for area, texts in areas.items()}
    lines = [
        f"- [{area}]({area}.md): {len(texts)} method{'s' if len(texts) > 1 else ''}"
        for area, texts in sorted(areas.items())
    ]
    files["README.md"] = (
        "# The API\n\n`make generate` generates these pages from the source code, so don't "
        "edit them. Every node serves this reference as web pages at `/api2/html/`, and as an OpenAPI 3.1 "
        "document at `/api2/openapi.json`.\n\n" + "\n".join([*lines, _ERRORS_LINK]) + "\n"
    )
    files["errors.md"] = _errors(document["components"]["schemas"]["ErrorCause"]["x-codes"])
    return files


def _errors(codes: Mapping[str, Any]) -> str:
    rows = [
        f"| `{code}` | {', '.join(f'`{name}`' for name in entry['values'])} | {entry['meaning']} |\n"
        for code, entry in codes.items()
    ]
    return _ERRORS_INTRODUCTION + "".join(rows)


def _operation(verb: str, path: str, operation: Mapping[str, Any]) -> str:
    lines = [f"## {verb} {path}", "", operation["summary"], ""]
    notes = [f"Required permission: {operation['x-permission']}."]
    if "x-carried-out-by" in operation:
        notes.append(f"Runs on {operation['x-carried-out-by']}.")
    if operation.get("x-task"):
        notes.append("Starts a task and returns its id (UPID).")
    lines += [" ".join(notes), ""]
    rows = [
        _row(p["name"], p["schema"], p["required"], p.get("description", "")) for p in operation["parameters"]
    ]
    if body := operation.get("requestBody"):
        body_schema = next(iter(body["content"].values()))["schema"]
        required = body_schema.get("required", ())
        for name, part in body_schema["properties"].items():
            rows.append(_row(name, part, name in required, part.get("description", "")))
        for pattern, part in body_schema.get("patternProperties", {}).items():
            name = pattern.strip("^$").partition("(")[0].replace("\\", "") + "[n]"
            rows.append(_row(name, part, False, part.get("description", "")))
    if rows:
        lines += ["| parameter | type | description |", "|---|---|---|", *rows, ""]
    for group in operation.get("x-parameter-groups", ()):
        rows = [f"| `{each['name']}` | {each['description']} |" for each in group["parameters"]]
        lines += [f"**{group['title']}**", "", "| parameter | description |", "|---|---|", *rows, ""]
    return "\n".join(lines)


def _row(name: str, schema: Mapping[str, Any], required: bool, description: str) -> str:
    kind = (
        ", ".join(str(choice) for choice in schema["enum"])
        if "enum" in schema
        else str(schema.get("type", "any"))
    )
    notes = [description.rstrip(".")] if description else []
    if required:
        notes.append("required")
    if "default" in schema:
        notes.append(f"default {schema['default']}")
    cells = (f"`{name}`", kind, "; ".join(notes))
    return "| " + " | ".join(cell.replace("|", "\\|").replace("\n", " ") for cell in cells) + " |"
