"""Formats the man pages with groff."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from unit.cli.test_cli_manual import PAGES

from kvorum.cli.program_texts import PROGRAMS


@pytest.mark.skipif(not shutil.which("groff"), reason="no groff here")
@pytest.mark.parametrize("program", PAGES)
def test_groff_renders_a_page_without_warnings(program: str, tmp_path: Path) -> None:
    source = tmp_path / "page.1"
    source.write_text(PAGES[program])
    command = ["groff", "-Kutf8", "-man", "-ww", "-Tutf8", "-P-c", source]
    groff = subprocess.run(command, capture_output=True, text=True, check=True)
    assert groff.stderr == ""
    rendered = re.sub(r".\x08", "", groff.stdout)
    assert f"{program} - {PROGRAMS[program].summary}"[:60] in " ".join(rendered.split())
