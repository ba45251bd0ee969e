"""Extracts the shell commands from the documentation.

In a ``console`` block, a prompt may name a node, as in ``n1# qm list``. ``tests/soak/lab/test_manual.py``
runs these commands on real nodes.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGES = sorted(
    path for path in (*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")) if ROOT / "docs/api" not in path.parents
)
"""All pages except the generated ones in docs/api."""
CURRENT_PAGES = [page for page in PAGES if page.name != "CHANGELOG.md"]
"""The pages that describe today's product. The changelog also names commands and words that have gone."""
TRANSLATED = sorted((ROOT / "docs" / "de").rglob("*.md"))
"""The German pages, with the same commands as the English ones."""

_BLOCK = re.compile(r"^(?P<indent> *)```(?P<language>[^\n`]*)\n(?P<text>.*?)^(?P=indent)```$", re.M | re.S)
_PROMPT = re.compile(r"(\w*)# ")
_SPAN = re.compile(r"(?<!`)`([^`]+)`(?!`)")


@dataclass(frozen=True, slots=True)
class Shown:
    """A command line in a page."""

    page: Path
    line: int
    text: str
    node: str = ""
    """The node named in the prompt."""
    output: tuple[str, ...] = ()
    """The lines that the page shows below it."""
    inline: bool = False
    """Whether the command is part of a sentence, where arguments may be left out."""

    def __str__(self) -> str:
        return f"{self.page.relative_to(ROOT)}:{self.line}: {self.text}"


def commands(page: Path) -> Iterator[Shown]:
    """Yields all command lines of a page, those in code blocks first."""
    text = page.read_text()
    for block in _BLOCK.finditer(text):
        yield from _block_commands(page, text, block)
    prose = _BLOCK.sub(lambda block: "\n" * block[0].count("\n"), text)
    for span in _SPAN.finditer(prose):
        line = prose.count("\n", 0, span.start()) + 1
        yield Shown(page, line, " ".join(span[1].split()), inline=True)


def _block_commands(page: Path, text: str, block: re.Match[str]) -> Iterator[Shown]:
    """Yields a block's command lines. In a ``console`` block, lines without a prompt are output."""
    if block["language"] not in ("", "console", "sh"):
        return
    command: Shown | None = None
    lines = iter(enumerate(block["text"].splitlines(), text.count("\n", 0, block.start("text")) + 1))
    for number, line in lines:
        joined = line.removeprefix(block["indent"])
        while joined.endswith("\\"):
            joined = joined[:-1] + next(lines)[1].strip()
        prompt = _PROMPT.match(joined)
        if prompt is None and block["language"] == "console":
            if command is not None:
                command = replace(command, output=(*command.output, joined))
            continue
        if command is not None:
            yield command
        command = Shown(
            page, number, joined[prompt.end() :] if prompt else joined, prompt[1] if prompt else ""
        )
    if command is not None:
        yield command


def simple_commands(text: str) -> Iterator[list[str]]:
    """Yields the words of each command in a shell line. Raises ``ValueError`` for an unclosed quote."""
    lexer = shlex.shlex(text, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    lexer.commenters = "#"
    words: list[str] = []
    for word in lexer:
        if set(word) <= set("();<>|&"):
            yield words
            words = []
        else:
            words.append(word)
    yield words


def missing_line(expected: Iterable[str], printed: Iterable[str]) -> str:
    """Returns the first expected line that is missing or out of order in the output, or an empty string."""
    rest = iter(printed)
    for line in expected:
        pattern = re.escape(line.strip()).replace("…", ".*")
        if line.strip() not in ("", "…") and not any(
            re.fullmatch(pattern, actual.strip()) for actual in rest
        ):
            return line
    return ""
