"""Shows dialogs with whiptail. They fit 80 columns and 24 lines, as a serial console has them."""

from __future__ import annotations

import os
import subprocess
import textwrap
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress

WIDTH = 76
HEIGHT = 22
TEXT_WIDTH = WIDTH - 6
_FRAME_LINES = 7
"""The lines of a dialog's borders, margins and buttons."""
_WHIPTAIL = ("whiptail", "--backtitle", "Kvorum    Arrows choose, Tab moves, Enter confirms, Esc goes back")


class Back(Exception):
    """The user wants the previous dialog."""


class Screen:
    """The console. ``choose``, ``ask`` and ``confirm`` raise ``Back``."""

    def choose(
        self, title: str, text: str, items: Mapping[str, str], default: str = "", back: str = "Back"
    ) -> str:
        """Returns a key of ``items``, whose values are shown. A letter jumps to the next line with it."""
        text, lines = _wrapped(text)
        rows = max(1, min(len(items), HEIGHT - _FRAME_LINES - lines - 1))
        options = ("--notags", "--default-item", default, "--cancel-button", back, "--menu")
        pairs = (word for key, label in items.items() for word in (key, label[:TEXT_WIDTH]))
        return _dialog(title, options, text, lines + rows + 1, str(rows), *pairs)

    def ask(self, title: str, text: str, default: str = "") -> str:
        text, lines = _wrapped(text)
        return _dialog(title, ("--cancel-button", "Back", "--inputbox"), text, lines + 1, default).strip()

    def confirm(self, title: str, text: str, yes: str, back: str) -> None:
        _dialog(title, ("--yes-button", yes, "--no-button", back, "--yesno"), *_wrapped(text))

    def tell(self, title: str, text: str) -> None:
        with suppress(Back):
            _dialog(title, ("--msgbox",), *_wrapped(text))

    @contextmanager
    def progress(self, title: str, text: str) -> Iterator[Callable[[int, str], None]]:
        """Shows a bar, and yields the function that sets it. Later texts get as many lines as ``text``."""
        argv = (*_WHIPTAIL[:2], "Kvorum", "--title", title, "--gauge", text, "7", str(WIDTH), "0")
        with subprocess.Popen(argv, stdin=subprocess.PIPE, bufsize=0) as gauge:

            def show(percent: int, step: str) -> None:
                assert gauge.stdin
                with suppress(BrokenPipeError):  # the installation does not depend on its bar
                    gauge.stdin.write(f"XXX\n{percent}\n{step}\nXXX\n".encode())

            yield show


def _wrapped(text: str) -> tuple[str, int]:
    """Returns the text with its line breaks, and the number of its lines. whiptail cuts off what is more."""
    lines = [part for line in text.split("\n") for part in textwrap.wrap(line, TEXT_WIDTH) or [""]]
    return "\n".join(lines), len(lines)


def _dialog(title: str, options: tuple[str, ...], text: str, lines: int, *arguments: str) -> str:
    size = (str(min(HEIGHT, lines + _FRAME_LINES)), str(WIDTH))
    argv = (*_WHIPTAIL, "--title", title, *options, "--", text, *size, *arguments)
    done = subprocess.run(argv, stderr=subprocess.PIPE, check=False)
    answer = os.fsdecode(done.stderr)
    if done.returncode == 0:
        return answer
    if answer:  # whiptail ends with the same status for an error as for the button Back
        raise OSError(f"whiptail has failed: {answer}")
    raise Back
