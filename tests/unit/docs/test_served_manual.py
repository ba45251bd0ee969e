"""Tests the manual that a node serves: its links and pictures, and the links from the page's views to it."""

from __future__ import annotations

import importlib.util
import json
import re
import sys
from html import unescape
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest
from manual import ROOT


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    spec = importlib.util.spec_from_file_location("build_manual", ROOT / "packaging/build_manual.py")
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    folder = tmp_path_factory.mktemp("server").resolve() / "manual"
    module.build(folder)
    return folder


def leads_somewhere(page: Path, link: str) -> bool:
    url = urlsplit(link)
    target = page.parent / url.path if url.path else page
    return target.is_file() and (not url.fragment or f' id="{unquote(url.fragment)}"' in target.read_text())


@pytest.mark.parametrize("language", ["", "de"])
def test_every_views_page_and_anchor_exist(built: Path, language: str) -> None:
    """TypeScript checks that the file has every view."""
    views = json.loads((ROOT / "ui/src/shell/manual.json").read_text())
    topics = [topic.partition("#") for tabs in views.values() for topic in tabs.values()]
    links = [f"{page}.html#{anchor}" for page, _, anchor in topics]
    assert len(links) > 40
    assert [link for link in links if not leads_somewhere(built / language / "index.html", link)] == []


def test_all_links_and_pictures_lead_somewhere(built: Path) -> None:
    of_the_web_page = (built.parent, built.parent / "kvorum.svg")
    links = [
        (page, unescape(link))
        for page in built.rglob("*.html")
        for link in re.findall(r'<\w+ [^>]*(?:href|src)="(?!https?:)([^"]*)"', page.read_text())
        if (page.parent / link).resolve() not in of_the_web_page
    ]
    assert (built / "de/page.html", "../images/vms.png") in links
    assert [f"{page.name}: {link}" for page, link in links if not leads_somewhere(page, link)] == []


def test_no_page_needs_another_server_or_an_inline_style(built: Path) -> None:
    forbidden = re.compile(r'<\w+ [^>]*(src="\w*:?//|style=)|<link [^>]*href="\w*:?//')
    assert [page.name for page in built.rglob("*.html") if forbidden.search(page.read_text())] == []


def test_german_readers_get_the_translation_or_else_the_original(built: Path) -> None:
    translated, original = ((built / "de" / name).read_text() for name in ("ha.html", "backup.html"))
    assert '<span id="what-ha-needs"></span>Was HA braucht' in translated
    assert "nur auf Englisch" not in translated
    assert "nur auf Englisch" in original
    assert '<main lang="en">' in original
    assert '<a lang="de" href="de/ha.html">' in (built / "ha.html").read_text()
    assert "Deutsch" not in (built / "backup.html").read_text()


def test_the_changelog_is_a_page_of_the_manual(built: Path) -> None:
    for folder in (built, built / "de"):
        assert 'href="changelog.html#' in (folder / "upgrade.html").read_text()
        assert 'href="upgrade.html"' in (folder / "changelog.html").read_text()
    assert "nur auf Englisch" not in (built / "changelog.html").read_text()
    assert '<a lang="en" href="../changelog.html">' in (built / "de/changelog.html").read_text()


def test_the_script_for_the_move_can_be_downloaded(built: Path) -> None:
    assert 'href="before_move.py.txt" download="before_move.py"' in (built / "move.html").read_text()
    assert (built / "before_move.py.txt").read_text().startswith("#!/usr/bin/env python3")
