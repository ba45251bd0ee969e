"""Hands a lab machine Debian packages that its root file system does not offer."""

from __future__ import annotations

import os
import subprocess
import tempfile
from pathlib import Path

from kvorum.devtools.lab import Lab, rootfs


def download(lab: Lab, machine: str, *packages: str) -> list[str]:
    """Downloads what the machine lacks for these packages, and returns the files' paths in the machine."""
    folder = Path(tempfile.mkdtemp(dir=lab.places.shared))
    inside = f"/mnt/shared/{folder.name}"
    lab.exec(machine, ["cp", "/var/lib/dpkg/status", inside], timeout_s=600, check=True)
    mirror = os.environ.get("KVORUM_DEBIAN_MIRROR") or rootfs.MIRROR
    (folder / "sources.list").write_text("\n".join(rootfs.sources(mirror)))
    (folder / "lists").mkdir()
    settings = {
        "Dir::State": folder,
        "Dir::State::status": folder / "status",
        "Dir::Cache": folder,
        "Dir::Cache::archives": folder,
        "Dir::Etc::sourcelist": folder / "sources.list",
        "Dir::Etc::sourceparts": "-",
        "Acquire::Languages": "none",
        "APT::Sandbox::User": "root",
    }
    apt = ["apt-get", "-qq", *(f"-o{key}={value}" for key, value in settings.items())]
    subprocess.run([*apt, "update"], check=True)
    subprocess.run([*apt, "install", "--download-only", "--no-install-recommends", *packages], check=True)
    return [f"{inside}/{file.name}" for file in folder.glob("*.deb")]
