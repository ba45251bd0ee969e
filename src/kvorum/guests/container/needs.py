"""Says what a container needs of a node. Does no I/O."""

from __future__ import annotations

from kvorum.guests.container.config import ContainerConfig
from kvorum.guests.fit.model import Code, Finding, Findings, Needs, Run
from kvorum.guests.obstacles import DeviceNeeds


class ContainerNeeds(Needs):
    """A container shares its node's kernel, so it needs nothing of QEMU or the processor."""

    def __init__(self, config: ContainerConfig) -> None:
        paths = {key: DeviceNeeds(path=disk.file) for key, disk in config.disks.items() if not disk.volume}
        devices = {key: DeviceNeeds(of_node=True) for key in config.settings if key.startswith("dev")}
        super().__init__(config, paths | devices)

    def newer_part(self) -> tuple[str, str]:
        return "", "a container"

    def check_boot(self, found: Findings, failures: list[Finding]) -> None:
        return

    def check_live(self, found: Findings, source: str, run: Run) -> None:
        message = "a container can't move with its memory"
        found.obstacles.append(Finding(Code.MEMORY, message, "shut it down before you migrate it"))
