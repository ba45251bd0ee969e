"""Renders docs/ to the web pages that each node serves under /manual/: ``python build_manual.py``.

``docs/ha.md`` becomes ``ha.html``, and a ``README.md`` becomes ``index.html``. Anchors are those of GitHub.

Every page at the top of docs/ also exists under ``de/``, with the English text if it has no translation. A
German heading also has its original's anchor. So one link, with or without ``de/``, serves both languages.
"""

from __future__ import annotations

import os
import re
import shutil
from collections import Counter
from dataclasses import dataclass
from html import escape
from pathlib import Path
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt
from markdown_it.token import Token

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parent
DOCS = REPOSITORY / "docs"
GERMAN = DOCS / "de"
CHANGELOG = REPOSITORY / "CHANGELOG.md"
CHANGELOG_PLACE = DOCS / "changelog.md"
OUTPUT = REPOSITORY / "src/kvorum/server/manual"
DOWNLOADS = [REPOSITORY / "src/kvorum/workflows/pve_import/before_move.py"]
"""The files outside docs/ that an administrator needs. A link to any other such file becomes plain text."""
MARKDOWN = MarkdownIt("commonmark", {"html": False}).enable("table")
WORDS = {
    "en": {"manual": "Manual", "contents": "On this page"},
    "de": {"manual": "Handbuch", "contents": "Auf dieser Seite"},
}
UNTRANSLATED = '<p class="note" lang="de">Diese Seite gibt es nur auf Englisch.</p>'
TEMPLATE = """<!doctype html>
<html lang="{language}">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{title} · Kvorum</title>
<link rel="icon" type="image/svg+xml" href="{root}/../kvorum.svg">
<link rel="stylesheet" href="{root}/manual.css">
<script src="{root}/theme.js"></script>
<header><a href="{root}/../"><b>Kvorum</b></a> <a href="{index}">{manual}</a> {other_language}</header>
<main lang="{text_language}">
{note}{body}</main>
{contents}
</html>
"""


@dataclass(frozen=True)
class Heading:
    """``at`` is the index of the heading's first token."""

    at: int
    tag: str
    text: str
    anchor: str


def headings_of(tokens: list[Token]) -> list[Heading]:
    """Returns the headings with their anchors. A repeated anchor gets a number."""
    headings = []
    seen: Counter[str] = Counter()
    for at, token in enumerate(tokens):
        if token.type == "heading_open":
            text = "".join(child.content for child in tokens[at + 1].children or [])
            slug = re.sub(r"[^\w\- ]", "", text.lower()).replace(" ", "-")
            headings.append(Heading(at, token.tag, text, f"{slug}-{seen[slug]}" if seen[slug] else slug))
            seen[slug] += 1
    return headings


def built_name(file: Path) -> Path:
    """Returns the path of a file of docs/ in the built manual."""
    name = file.relative_to(DOCS)
    if name.suffix != ".md":
        return name
    return name.with_name("index.html") if name.name == "README.md" else name.with_suffix(".html")


def all_pages() -> dict[Path, Path]:
    """Returns the source of each page. A page's place is its path as if it were a file in docs/."""
    pages = {CHANGELOG_PLACE: CHANGELOG} | {file: file for file in DOCS.rglob("*.md")}
    untranslated = {GERMAN / place.name: source for place, source in pages.items() if place.parent == DOCS}
    return untranslated | pages


class Page:
    """Renders one page."""

    def __init__(self, place: Path, pages: dict[Path, Path]) -> None:
        self._place, self._source, self._pages = place, pages[place], pages
        self._is_german = place.is_relative_to(GERMAN)
        self._is_translation = self._source.is_relative_to(GERMAN)
        self._counterpart = (
            DOCS / place.relative_to(GERMAN) if self._is_german else GERMAN / place.relative_to(DOCS)
        )
        self._tokens = MARKDOWN.parse(self._source.read_text(encoding="utf-8"))
        self._headings = headings_of(self._tokens)

    def html(self) -> str:
        """Returns the whole document."""
        self._add_anchors()
        for token in self._tokens:
            token.attrs.pop("style", None)  # A column's alignment, which the security policy forbids.
            self._resolve_links(token.children or [])
        body = MARKDOWN.renderer.render(self._tokens, MARKDOWN.options, {})
        language = "de" if self._is_german else "en"
        return TEMPLATE.format(
            language=language,
            text_language="de" if self._is_translation else "en",
            title=escape(self._headings[0].text if self._headings else self._source.stem),
            root=self._href(Path()),
            index=self._href(built_name((GERMAN if self._is_german else DOCS) / "README.md")),
            manual=WORDS[language]["manual"],
            other_language=self._other_language(),
            note=UNTRANSLATED if self._is_german and not self._is_translation else "",
            # The keyboard must be able to scroll what is wider than the screen.
            body=re.sub(r"<(table|pre)>", r'<\1 tabindex="0">', body),
            contents=self._contents(WORDS[language]["contents"]),
        )

    def _add_anchors(self) -> None:
        for heading in self._headings:
            self._tokens[heading.at].attrSet("id", heading.anchor)
        if not self._is_translation or self._source.name == "README.md":
            return
        originals = headings_of(MARKDOWN.parse(self._counterpart.read_text(encoding="utf-8")))
        taken = {heading.anchor for heading in self._headings}
        for heading, original in zip(self._headings, originals, strict=False):
            if original.anchor not in taken:
                alias = Token("html_inline", "", 0, content=f'<span id="{escape(original.anchor)}"></span>')
                inline = self._tokens[heading.at + 1]
                inline.children = [alias, *(inline.children or [])]

    def _resolve_links(self, tokens: list[Token]) -> None:
        is_dropped = False
        for token in tokens:
            if token.type == "link_open":
                is_dropped = not self._resolve(token, "href")
            elif token.type == "image":
                self._resolve(token, "src")
            token.hidden = is_dropped and token.type in ("link_open", "link_close")

    def _resolve(self, token: Token, attribute: str) -> bool:
        """Points a link at the built file. Returns false if the manual does not have that file."""
        url = urlsplit(str(token.attrs[attribute]))
        if url.scheme or not url.path:
            return True
        target = (self._source.parent / unquote(url.path)).resolve()
        if target in DOWNLOADS:
            token.attrs |= {attribute: self._href(Path(f"{target.name}.txt")), "download": target.name}
            return True
        if target == CHANGELOG:
            target = CHANGELOG_PLACE
        if not target.is_relative_to(DOCS):
            return False
        if self._is_german and target.parent == DOCS and target.name != "README.md":
            target = GERMAN / target.name
        token.attrSet(attribute, self._href(built_name(target)) + (url.fragment and f"#{url.fragment}"))
        return True

    def _href(self, name: Path) -> str:
        """Returns a relative link, which also works behind a reverse proxy."""
        return os.path.relpath(name, built_name(self._place).parent)

    def _other_language(self) -> str:
        if self._pages.get(self._counterpart) != self._counterpart and self._counterpart != CHANGELOG_PLACE:
            return ""
        language, name = ("en", "English") if self._is_german else ("de", "Deutsch")
        return f'<a lang="{language}" href="{self._href(built_name(self._counterpart))}">{name}</a>'

    def _contents(self, title: str) -> str:
        items = "".join(
            f'<li><a href="#{heading.anchor}">{escape(heading.text)}</a></li>'
            for heading in self._headings
            if heading.tag == "h2"
        )
        return items and f'<nav aria-label="{title}"><p>{title}</p><ul>{items}</ul></nav>'


def build(output: Path) -> None:
    """Writes the manual into ``output``. The index comes last, because ``make`` looks for it."""
    shutil.copytree(HERE / "manual", output, dirs_exist_ok=True)
    shutil.copytree(DOCS / "images", output / "images", dirs_exist_ok=True)
    for file in DOWNLOADS:
        shutil.copyfile(file, output / f"{file.name}.txt")
    pages = all_pages()
    for place in sorted(pages, key=lambda place: place == DOCS / "README.md"):
        file = output / built_name(place)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(Page(place, pages).html(), encoding="utf-8")


if __name__ == "__main__":
    shutil.rmtree(OUTPUT, ignore_errors=True)
    build(OUTPUT)
