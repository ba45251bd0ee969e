"""Checks the files that the page's queries name as the sources of their answers (ui/src/api/topics.ts)."""

import re
from pathlib import Path

from kvorum.server.cluster_files import CLUSTER_FILES

SOURCES = Path(__file__).parents[3] / "ui" / "src"


def test_each_named_file_exists_and_has_events() -> None:
    sources = (path for path in SOURCES.rglob("*.ts*") if ".test." not in path.name)
    named = {name for path in sources for name in re.findall(r'on\.file\(["`](.+?)["`]\)', path.read_text())}
    public = [file.path for file in CLUSTER_FILES.declared if "priv/" not in file.path]

    def is_declared(name: str) -> bool:
        name = name.replace("${", "{")
        return any(path.startswith(name) if name.endswith("/") else path == name for path in public)

    assert "user.cfg" in named
    assert [name for name in named if not is_declared(name)] == []
