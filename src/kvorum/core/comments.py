"""Decides where a comment begins in the value of an option. All files in /etc/pve follow this rule.

A ``#`` after a blank begins a comment, as in ``enabled 0  # paused``. A ``#`` without a blank before it is
part of the value. So is every ``#`` in an option whose value may contain blanks, such as a password or path.
"""

from __future__ import annotations

import re

PROSE = frozenset({
    "args", "author", "body", "cipassword", "client-key", "comment", "consent-text", "description",
    "entrypoint", "env", "header", "notes-template", "password", "secret", "token",
})  # fmt: skip
"""The options that hold any text."""
NAMES = frozenset({
    "base_dn", "bind_dn", "capath", "cert", "certkey", "cicustom", "ciuser", "client-id", "content-dirs",
    "dumpdir", "exclude-path", "export", "filter", "group_dn", "group_filter", "hookscript", "is_mountpoint",
    "match-field", "mountpoint", "options", "path", "repository", "script", "share", "smbios1", "sshkeys",
    "subdir", "tmpdir", "url", "username", "webauthn",
})  # fmt: skip
"""The options that hold paths or other programs' names. These may contain `` #``, but rarely do."""

_START = re.compile(r"(?:^|\s)#")


def split(key: str, written: str) -> tuple[str, str]:
    """Splits the text after a key into the value and the comment. The comment keeps the blanks before it."""
    if "#" not in written or key in PROSE or key in NAMES or (start := _START.search(written)) is None:
        return written, ""
    value = written[: start.start()].rstrip()
    return value, written[len(value) :]


def doubt(key: str, value: str) -> str:
    """Returns a sentence if a value probably includes a comment or a separator by mistake, else ""."""
    if value.startswith("= ") and key not in ("comment", "description"):
        return f"{key}: the '=' is part of the value; write only a blank after the key"
    if key in NAMES and re.search(r"\s#(?![0-9])", value):
        return f"{key}: the '#' and the text after it are part of the value; write comments on their own line"
    return ""
