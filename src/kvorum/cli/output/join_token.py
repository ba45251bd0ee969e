"""Shows a new join token, both as a command to run on the joining node and as a QR code."""

from __future__ import annotations

import time

from kvorum.cli.arguments import Presentation


def made(value: object, presentation: Presentation) -> str:
    """Returns the text that shows a new join token and explains how to use it.

    If the terminal supports block characters, the text also shows the token as a QR code.
    """
    assert isinstance(value, dict), "the method says so"
    until = time.strftime("%H:%M", time.localtime(int(value["expires"])))
    lines = [
        f"Join token {value['id']}, for one node, valid until {until}. On that node, run:",
        "",
        f"  pvecm add {value['hostname']} --token {value['token']}",
        "",
    ]
    if presentation.box:
        lines.append(_qr(str(value["token"])))
    return "\n".join(lines)


def _qr(text: str) -> str:
    import io

    import segno

    buffer = io.StringIO()
    segno.make(text, error="l", micro=False).terminal(buffer, compact=True, border=2)
    return buffer.getvalue()
