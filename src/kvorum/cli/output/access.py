"""The output formats of ``pveum`` commands."""

from __future__ import annotations

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.boxes import draw, table


def permissions(value: object, presentation: Presentation) -> str:
    """Formats the answer of ``GET /access/permissions`` as a table of ACL paths and their privileges."""
    if not isinstance(value, dict) or not value:
        return ""
    rows = [
        [
            path,
            "\n".join(
                f"{name} (*)" if propagates else name for name, propagates in sorted(privileges.items())
            ),
        ]
        for path, privileges in sorted(value.items())
        if isinstance(privileges, dict)
    ]
    table = draw(["ACL path", "Permissions"], rows, presentation)
    return f"{table}Permissions marked with '(*)' have the 'propagate' flag set.\n"


def ticket(value: object, presentation: Presentation) -> str:
    """``pveum ticket``: only the login ticket, ready for use in a cookie or an HTTP header.

    The formats JSON and YAML show the API's whole answer instead.
    """
    return f"{value.get('ticket', '')}\n" if isinstance(value, dict) else table(value, presentation)
