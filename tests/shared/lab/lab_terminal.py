"""Types answers to a program's questions, at a real terminal in a machine of the lab."""

from __future__ import annotations

import os
import select
import subprocess
from collections.abc import Sequence

from kvorum.devtools.lab import Lab

CTRL_C = "\x03"


def converse(
    lab: Lab, machine: str, line: str, dialogue: Sequence[tuple[str, str]], timeout_s: float = 120
) -> tuple[int, str]:
    """Runs a command, and types each answer once its question is shown. Returns the status and the screen."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    command = ["bash", "-lc", 'exec script --quiet --return --command "exec $0" /dev/null', line]
    screen = b""
    with lab.popen(machine, command, **pipes) as session:

        def read_more() -> bool:
            nonlocal screen
            assert select.select([session.stdout], [], [], timeout_s)[0], "the program waits"
            screen += (more := os.read(session.stdout.fileno(), 4096))
            return bool(more)

        try:
            for question, answer in dialogue:
                start = len(screen)
                while question.encode() not in screen[start:]:
                    assert read_more(), f"the program did not ask: {question}"
                session.stdin.write(answer.encode() + (b"" if answer == CTRL_C else b"\n"))
                session.stdin.flush()
            while read_more():
                pass
            return session.wait(timeout_s), screen.decode(errors="replace").replace("\r", "")
        finally:
            session.kill()
            print(f"{machine}# {line}\n{screen.decode(errors='replace')}")
