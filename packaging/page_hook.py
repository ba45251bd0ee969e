"""Builds the web page and its manual for a wheel that lacks them, as in an install from a git URL."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

MARKDOWN = "markdown-it-py>=4"


class PageHook(BuildHookInterface):  # type: ignore[type-arg]
    """Runs the same commands as ``make page``."""

    PLUGIN_NAME = "custom"

    def _lacks(self, part: str, source: str) -> bool:
        root = Path(self.root)
        return (root / source).is_file() and not (root / "src/kvorum/server" / part / "index.html").is_file()

    def _lacks_page(self) -> bool:
        return self._lacks("page", "ui/package.json")

    def _lacks_manual(self) -> bool:
        return self._lacks("manual", "docs/README.md")

    def dependencies(self) -> list[str]:
        """Returns the additional build dependencies for pip."""
        return [MARKDOWN] * self._lacks_manual()

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Build what is missing. Does nothing for an editable install, where ``make`` builds both."""
        if version == "editable":
            return
        if self._lacks_manual():
            subprocess.run([sys.executable, "packaging/build_manual.py"], cwd=self.root, check=True)
        if not self._lacks_page():
            return
        if shutil.which("npm") is None:
            sys.exit("Kvorum's page is built with Node.js 26 or newer. Install it, with npm.")
        for argv in (["npm", "ci", "--no-audit", "--no-fund", "--loglevel=error"], ["npm", "run", "build"]):
            subprocess.run(argv, cwd=Path(self.root) / "ui", check=True)
