"""Tests that the daemon notices a QEMU that was upgraded while it runs."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

from built import daemon_in
from command_lines import FACTS
from memory_store import MemoryStore

from kvorum.guests.lifecycle.manager import GuestManager


def install(binary: Path, major: int | None) -> None:
    """Replace a program that answers as a QEMU of that version does. ``None`` makes a broken one."""
    machine = {"name": f"pc-i440fx-{major}.0", "alias": "pc"}
    answers = (
        {"QMP": {"version": {"qemu": {"major": major, "minor": 0, "micro": 0}}}},
        {"id": "query-machines", "return": [machine]},
    )
    script = "".join(f"echo '{json.dumps(answer)}'\n" for answer in answers if major)
    new = binary.with_name("new")
    new.write_text(f'#!/bin/sh\necho >> "$0.runs"\n{script}')
    new.chmod(0o755)
    new.replace(binary)


async def test_qemu_is_asked_again_only_after_its_files_have_changed(tmp_path: Path) -> None:
    binary, runs = tmp_path / "bin/qemu", tmp_path / "bin/qemu.runs"
    binary.parent.mkdir()
    install(binary, 20)
    daemon = daemon_in(tmp_path, MemoryStore("n1"), replace(FACTS, binary=str(binary), version="20.0.0"))
    starter = daemon.services.get(GuestManager).starter
    assert (await starter.check_kvm()).version == "20.0.0" and not runs.exists()

    install(binary, None)  # as in the middle of an upgrade
    assert (await starter.check_kvm()).version == "20.0.0"
    install(binary, 21)
    for _ in range(2):
        facts = await starter.check_kvm()
        assert (facts.version, facts.machine_types) == ("21.0.0", {"pc-i440fx-21.0"})
    assert runs.read_text() == "\n" * 2

    (tmp_path / "lib/x86_64-linux-gnu/qemu").mkdir(parents=True)  # the modules come in packages of their own
    await starter.check_kvm()
    assert runs.read_text() == "\n" * 3
