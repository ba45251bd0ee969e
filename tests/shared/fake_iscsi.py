"""Plays open-iscsi, sysfs and udev in a folder. A LUN's device is a plain file, which QEMU can use."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from kvorum.storage.host import programs
from kvorum.storage.kinds.iscsi import devices, initiator

TARGET = "iqn.2005-10.org.example:vms"
WWID = "36001405689844a41d204cba8516bdc52"
LUN = f"san:0.0.1.scsi-{WWID}"
MIB = 1 << 20


class FakeTarget:
    """A target with one LUN of 4 MiB, which is ``sda`` after the login."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root, self.disk = root, root / "dev/sda"
        self.answer = WWID
        """What the LUN says when it is asked for its id."""
        self.commands: list[str] = []
        self.put("dev/sda", "")
        self.resize(4 * MIB)
        self.link_to("sda")
        real_run = programs.run

        def run(command: Sequence[str], *arguments: object, **options: object) -> str:
            is_faked = Path(command[0]).name in ("iscsiadm", "udevadm", "scsi_id")
            return self._run(command) if is_faked else real_run(command, *arguments, **options)

        monkeypatch.setattr(programs, "run", run)
        monkeypatch.setattr(devices, "ROOT", root)
        monkeypatch.setattr(initiator, "_attempts", {})
        monkeypatch.setattr(initiator, "MORE_PORTALS_EVERY_S", 1e6)

    def put(self, name: str, text: str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def resize(self, size_bytes: int) -> None:
        with self.disk.open("r+b") as disk:
            disk.truncate(size_bytes)
        self.put("sys/class/block/sda/size", str(size_bytes // 512))

    def link_to(self, device: str) -> None:
        link = self.root / f"dev/disk/by-id/scsi-{WWID}"
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(f"../../{device}")

    def put_session(self, name: str, text: str) -> None:
        self.put(f"sys/class/iscsi_session/session1/{name}", text)

    def put_scsi(self, name: str, text: str) -> None:
        self.put_session(f"device/target2:0:0/2:0:0:1/{name}", text)

    def _run(self, command: Sequence[str]) -> str:
        self.commands.append(" ".join(command))
        if "--login" in command:
            self.put("run/udev/data/b8:0", f"E:ID_SERIAL={WWID}\n")
            self.put_scsi("state", "running")
            self.put_scsi("block/sda/dev", "8:0")
            self.put_session("targetname", TARGET)
            self.put_session("state", "LOGGED_IN")
        return self.answer if "--whitelisted" in command else f"192.0.2.10:3260,1 {TARGET}\n"
