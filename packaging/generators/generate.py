"""Writes all files that are generated from the declared API methods and codes: ``make generate``.

With ``--check``, nothing is written, and the files that are out of date are listed.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import kvorum
from generators import codes, openapi, typescript
from generators import command_reference as commands_reference
from generators.completion import script
from generators.declarations import all_methods, build, render
from kvorum.api.declaration import reference, router
from kvorum.api.tasks.record import TaskRow
from kvorum.cli import table
from kvorum.node.event_data import End, FileChange, Line, MembershipChange, Notice, Progress, Removal
from kvorum.node.resources import GuestRow, NodeRow, StorageRow

COMPLETION = table.FILE.with_name("completion.bash")
OPENAPI = router.TABLE.with_name("openapi.json")
DOCS = Path(__file__).parents[2] / "docs"
REFERENCE = DOCS / "api"
PAGE_TYPES = DOCS.parent / "ui" / "src" / "api" / "generated.d.ts"

EVENTS: Mapping[str, object] = {
    "hello": dict[str, str],
    "reset": Notice,
    "cut": Notice,
    "expired": Notice,
    "store": FileChange,
    "cluster": MembershipChange,
    "resource": GuestRow | NodeRow | StorageRow | Removal,
    "task": TaskRow,
    "votes": dict[str, str],
    "problems": dict[str, str],
    "log": Line,
    "progress": Progress,
    "end": End,
}
"""The type of each event's data, by the event's name."""


def texts() -> dict[Path, str]:
    """Returns the generated files with their content."""
    methods = all_methods()
    commands, document = build(methods), openapi.document(methods, kvorum.__version__, EVENTS)
    return {
        table.FILE: render(commands),
        router.TABLE: "".join(router.Route.of(method).line() for method in methods),
        COMPLETION: script(commands),
        OPENAPI: openapi.render(document),
        DOCS / "reference" / "commands.md": commands_reference.page(table.Table(commands)),
        PAGE_TYPES: typescript.declarations(document),
        **codes.texts(DOCS.parent),
        **{REFERENCE / name: text for name, text in reference.pages(document).items()},
    }


def main(argv: Sequence[str]) -> int:
    """Write the generated files that are out of date.

    With ``--check``, only print their names, and return 1 if there are any.
    """
    stale = [
        (path, text) for path, text in texts().items() if not path.exists() or path.read_text("utf-8") != text
    ]
    for path, text in stale:
        if "--check" not in argv:
            path.parent.mkdir(exist_ok=True)
            path.write_text(text, "utf-8")
        print(f"{path.name}: {'differs from the declarations' if '--check' in argv else 'written'}")
    return 1 if stale and "--check" in argv else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
