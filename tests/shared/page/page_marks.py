"""Records each banner and each red mark of an open page as it appears, however briefly."""

from __future__ import annotations

import re

from playwright.sync_api import Page

_RECORDER = """() => {
  const probe = document.createElement("i");
  probe.style.color = "var(--kv-bad)";
  document.body.append(probe);
  const red = getComputedStyle(probe).color;
  probe.remove();
  const words = (element) => (element.closest("li, tr") ?? element).textContent.trim().slice(0, 200);
  const isRed = (element) => {
    if (element.closest(".kv-usage")) return false;  // the test's machine may well be busy
    const style = getComputedStyle(element);
    return style.color === red || style.backgroundColor === red;
  };
  window.presentMarks = () => {
    const marks = [];
    for (const alert of document.querySelectorAll(".pf-v6-c-alert")) {
      const kind = alert.matches(".pf-m-danger, .pf-m-warning") ? "alarm" : "note";
      marks.push(`${kind}: ${alert.textContent.trim()}`);
    }
    for (const mark of document.querySelectorAll('.kv-problems > li > [data-severity="warning"]'))
      marks.push(`warning: ${words(mark)}`);
    for (const element of document.body.querySelectorAll("*"))
      if (isRed(element) && !isRed(element.parentElement) && element.checkVisibility())
        marks.push(`red: ${words(element)}`);
    return marks;
  };
  window.seenMarks = new Set();
  const record = () => window.presentMarks().forEach((mark) => window.seenMarks.add(mark));
  const attributeFilter = ["class", "data-state", "data-severity", "data-level", "data-standing"];
  new MutationObserver(record).observe(document.body, { childList: true, subtree: true, attributeFilter });
}"""


class Marks:
    """The marks of one page. Each begins with its kind: ``red``, ``alarm``, ``warning`` or ``note``."""

    def __init__(self, page: Page) -> None:
        self.page = page
        page.evaluate(_RECORDER)

    def present(self, pattern: str) -> list[str]:
        """Returns the matching marks that the page shows now."""
        return [mark for mark in self.page.evaluate("presentMarks()") if re.search(pattern, mark)]

    def take(self) -> set[str]:
        """Returns all marks that have shown since the last call."""
        return set(self.page.evaluate("() => { const all = [...seenMarks]; seenMarks.clear(); return all; }"))
