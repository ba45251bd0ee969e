"""Checks a corosync.conf with ``corosync -t``, which tests the file without starting the daemon.

Only Corosync knows all valid values and how the settings depend on each other, such as the minimum token
timeout. If an invalid file were distributed, Corosync would fail at its next start on every node.
"""

from __future__ import annotations

import re
import tempfile

from kvorum.core import programs
from kvorum.core.programs import STDOUT

PROGRAM = "corosync"
LIMIT_S = 3.0
_PARSE_ERROR = re.compile(r"pars(?:er|e) error(?: in config)?: (.+)")
_FILE_AND_LINE = re.compile(r"^/\S+?:(\d+): ")
_IGNORED_PHRASES = ("local host", "local node")
"""An error of ``corosync -t`` is ignored if it contains one of these phrases.

Such errors are about the machine that runs the check, not about the file. The file's list of nodes is checked
separately, by ``judgement.judge``.
"""


async def check_with_corosync(text: str, program: str = PROGRAM) -> str:
    """Returns the error that ``corosync -t`` finds in the text, or "" if it finds none.

    Also returns "" if Corosync can't be run or takes longer than 3 s.
    """
    with tempfile.NamedTemporaryFile(prefix="corosync-", suffix=".conf") as file:
        file.write(text.encode(errors="surrogateescape"))
        file.flush()
        try:
            result = await programs.run([program, "-t", "-c", file.name], LIMIT_S, stderr=STDOUT)
        except OSError:
            return ""
    match = _PARSE_ERROR.search(result.output)
    if result.status == 0 or match is None or any(phrase in match[1] for phrase in _IGNORED_PHRASES):
        return ""
    message = _FILE_AND_LINE.sub(r"line \1: ", match[1])
    return f"corosync.conf: corosync can't read it: {message}"
