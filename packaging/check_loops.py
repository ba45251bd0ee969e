"""Finds the async loops in src/ that poll or never end. ``kvorum.core.reconciler`` has both kinds."""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[1] / "src/kvorum"
EXEMPT = ("core/reconciler.py", "cli/", "devtools/lab/")
REASON = "# own loop: "
"""A loop that must stay, such as the reader of a socket, gives its reason in its first line."""


def own_loops(text: str) -> Iterator[int]:
    """Yields the first line of each such loop that gives no reason."""
    for loop in ast.walk(ast.parse(text)) if "while " in text else ():
        if not isinstance(loop, ast.While) or REASON in text.split("\n")[loop.lineno - 1]:
            continue
        nodes = list(ast.walk(loop))
        awaited = [ast.unparse(node.value).partition("(")[0] for node in nodes if isinstance(node, ast.Await)]
        has_exit = any(isinstance(node, ast.Return | ast.Break | ast.Yield) for node in nodes)
        is_endless = awaited and isinstance(loop.test, ast.Constant) and not has_exit
        if is_endless or any(name.endswith("sleep") for name in awaited):
            yield loop.lineno


if __name__ == "__main__":
    found = [
        f"{file}:{line}: use a Reconciler or until(), or add '{REASON}REASON'"
        for file in sorted(SOURCE.rglob("*.py"))
        if not str(file.relative_to(SOURCE)).startswith(EXEMPT)
        for line in own_loops(file.read_text())
    ]
    sys.exit("\n".join(found) or None)
