"""Says what a container needs of a node. Does no I/O."""

from __future__ import annotations

from kvorum.core.findings import Finding
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.fit import Code, Findings, Needs, Run, Way
from kvorum.guests.model.obstacles import DeviceNeeds


class ContainerNeeds(Needs):
    """A container shares its node's kernel, so it needs nothing of QEMU or the processor."""

    moves_by_restart = True

    def __init__(self, config: ContainerConfig) -> None:
        self._bound = [mount for mount in config.mounts.values() if mount.volume is None]
        self._raw_binds = config.raw_binds
        paths = {key: DeviceNeeds(path=disk.file) for key, disk in config.disks.items() if not disk.volume}
        devices = {key: DeviceNeeds(of_node=True) for key in config.settings if key.startswith("dev")}
        super().__init__(config, paths | devices)
        if "hookscript" not in config.settings:  # a script may provide the devices
            self.device_paths = {key: device.path for key, device in config.devices.items()}

    def check_device(self, found: Findings, key: str, failures: list[Finding]) -> None:
        path = self.device_paths.get(key, "")
        if (exists := found.node.offer.device_paths.get(path)) is None:
            super().check_device(found, key, failures)
        elif not exists:
            message = f"{key}: '{path}' does not exist on node '{found.node.name}'"
            remedy = "connect such a device there, or remove the setting"
            failures.append(Finding(Code.DEVICE_PATH, message, remedy, key, path))

    def check_boot(self, found: Findings, failures: list[Finding]) -> None:
        return

    def check_live(self, found: Findings, source: str, run: Run) -> None:
        return

    def check_leaving(self, found: Findings, source: str, way: Way) -> None:
        for path in self._raw_binds:  # no obstacle, because such a line can't be marked as shared
            message = f"lxc.mount.entry: the bind mount '{path}' is in no backup, snapshot or replica"
            remedy = "check that every node has its files, or make it a mount point"
            found.warnings.append(Finding(Code.PATH, message, remedy, "lxc.mount.entry", path))
        for mount in self._bound:
            key, path = mount.key, mount.disk.file
            start = f"{key}: the {mount.source.value} '{path}' is"
            if not mount.shared:
                remedy = (
                    f"move its files to a volume, or add shared=1 to {key} if every node has the same files"
                )
                found.obstacles.append(
                    Finding(Code.PATH, f"{start} on node '{source}' only", remedy, key, path)
                )
            elif way is Way.FAILOVER:
                message = f"{start} in no backup, snapshot or replica"
                found.warnings.append(
                    Finding(Code.PATH, message, "protect its files in another way", key, path)
                )
