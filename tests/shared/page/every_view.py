"""Walks through all views of the page. It follows the navigation's links, so it also finds a new view."""

from __future__ import annotations

from collections.abc import Iterator

from page_steps import go_to
from playwright.sync_api import Page

_LINKS = """() => [...document.querySelectorAll('.kv-sections a, .kv-tabs a')].map(link => link.hash)"""
_OBJECTS = """() => ['#/node/', '#/guest/', '#/storage/'].map(
    kind => document.querySelector(`#tree a[href^='${kind}']`)?.hash
).concat([...document.querySelectorAll("#tree a[href^='#/guest/']")].find(
    link => link.querySelector("[title^=Container]")
)?.hash).filter(Boolean)"""
_SETTLED = """async () => {
    const look = () => document.querySelector('#main')?.textContent.length + ' ' + document.all.length;
    const before = look();
    await new Promise(done => setTimeout(done, 120));
    return !document.querySelector('.kv-loading') && look() === before;
}"""


def settle(page: Page) -> None:
    """Waits until the page has no placeholder, and its content has stopped changing."""
    for _ in range(250):
        if page.evaluate(_SETTLED):
            return
    raise AssertionError(f"{page.url} does not finish loading")


def show(page: Page, view: str) -> None:
    """Opens a view, such as ``#/guest/100``, and waits until it is drawn."""
    go_to(page, view)
    settle(page)


def every_view(page: Page) -> Iterator[str]:
    """Shows each tab of each section, and of the first node, VM, container and storage. Yields its URL."""
    show(page, "#/")
    views = ["#/", *page.evaluate(_OBJECTS)]
    for view in views:
        show(page, view)
        yield view
        views += [link for link in dict.fromkeys(page.evaluate(_LINKS)) if link not in views]
