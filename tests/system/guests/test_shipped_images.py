"""Checks the shipped catalogue of images, and its key with gpg."""

from __future__ import annotations

import subprocess
from pathlib import Path

from kvorum.guests.operations.vm.images import catalogue


def test_the_shipped_entries_are_valid_and_ubuntus_key_is_the_published_one(tmp_path: Path) -> None:
    images = catalogue.images(catalogue.SHIPPED.read_text())
    assert [each.error for each in images.values()] == [""] * 7
    assert all((each.source.url or each.source.list).startswith("https://") for each in images.values())
    key = images["ubuntu"].source.key_file
    command = ["gpg", "--no-autostart", "--homedir", str(tmp_path), "--with-colons", "--show-keys", str(key)]
    lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
    fingerprints = [line.split(":")[9] for line in lines if line.startswith("fpr:")]
    assert fingerprints == ["D2EB44626FDDC30B513D5BB71A5D6C4C7DB87C81"]
