"""Implements ``esxi`` storages, whose volumes are the VMs of an ESXi host. They can only be imported.

A volume is named after the VM's VMX file: ``ha-datacenter/DATASTORE/FOLDER/NAME.vmx``.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Self

from kvorum.core.ids import VolumeId
from kvorum.storage import names
from kvorum.storage.entry import StorageEntry, is_on
from kvorum.storage.errors import NoVolume, StorageError
from kvorum.storage.host.own_thread import in_own_thread
from kvorum.storage.kind import NodeResources, StorageKind
from kvorum.storage.kinds.esxi.host import Host
from kvorum.storage.kinds.esxi.https import DATACENTER, Address
from kvorum.storage.kinds.network.settings import SERVER, fingerprint_error, host, server_error
from kvorum.storage.model import Capabilities, InvalidSetting, Secret, Setting, StorageStatus, Volume


class EsxiStorage(StorageKind):
    """An ESXi host as the source of imports."""

    type = "esxi"
    title = "VMware ESXi (import)"
    place = "{server}"
    supported_content = ("import",)
    default_content = "import"
    settings = (
        SERVER,
        Setting(
            "username", required=True, label="User name", example="root",
            description="A user of the ESXi host who may read its VMs and their files.",
        ),
        Setting(
            "fingerprint", label="Fingerprint",
            description="The SHA-256 fingerprint of the host's certificate, if it is self-signed.",
        ),
        Setting(
            "skip-cert-verification", bool, label="Accept any certificate", advanced=True,
            description="Without a fingerprint, check nothing. Others can then intercept the password.",
        ),
        Setting("port", int, label="Port", advanced=True, default="443", description="The port for HTTPS."),
    )  # fmt: skip
    secrets = (Secret("password", "The user's password at the server.", "Password", needs=("username",)),)

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        port = entry.options.get("port", "443")
        if invalid := server_error(entry):
            return invalid
        if not entry.options.get("username"):
            return InvalidSetting("username", "it is missing", "a user of the ESXi host, such as root")
        if not (re.fullmatch("[0-9]{1,5}", port) and 0 < int(port) < 65536):
            return InvalidSetting("port", f"'{port}' is not a port", "1 to 65535")
        return fingerprint_error(entry)

    @classmethod
    def open(cls, entry: StorageEntry, resources: NodeResources) -> Self:
        session = _host(entry, resources.password(entry.id, "password"))
        known = resources.cache.get(entry.id)
        if isinstance(known, Host) and known.login == session.login:
            return cls(entry, known)
        if isinstance(known, Host):
            known.log_out()
        resources.cache[entry.id] = session
        return cls(entry, session)

    @classmethod
    async def try_secrets(
        cls, entry: StorageEntry, resources: NodeResources, secrets: Mapping[str, str], *, is_new: bool
    ) -> None:
        if is_new:
            return  # the test of the new storage logs in
        session = _host(entry, secrets.get("password", ""))
        await cls(entry, session).activate()
        if isinstance(known := resources.cache.get(entry.id), Host):
            known.log_out()
        resources.cache[entry.id] = session

    @classmethod
    def release_others(cls, entries: Sequence[StorageEntry], resources: NodeResources) -> None:
        for storage, known in list(resources.cache.items()):
            if isinstance(known, Host) and all(entry.id != storage for entry in entries):
                known.log_out()
                resources.cache.pop(storage, None)

    def __init__(self, entry: StorageEntry, session: Host) -> None:
        super().__init__(entry)
        self.host = session

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(shared=False, formats=())

    @property
    def timeout_message(self) -> str:
        return f"{self.host.address} does not answer; check the host and the network"

    async def prepare_test(self) -> Callable[[], None]:
        return self.host.log_out

    async def activate(self) -> None:
        self._check_password()
        await in_own_thread(self.host.inventory)

    def status_blocking(self) -> StorageStatus:
        self._check_password()
        return self.host.status()

    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        if vmid is not None or "import" not in self.entry.content or (content and "import" not in content):
            return []
        self._check_password()
        return [
            Volume(
                volid=f"{self.id}:{DATACENTER}/{vm.path}", content="import", format="vmx", size=vm.size,
                used=vm.used, notes=vm.name, state=vm.state,
            )
            for vm in self.host.inventory().vms
        ]  # fmt: skip

    def format(self, volume: VolumeId) -> str:
        return names.extension(volume)

    def location(self, volume: VolumeId) -> str:
        return f"{self.host.address.server}:{volume.name}"

    async def size(self, volume: VolumeId) -> int:
        for listed in await in_own_thread(self.list_blocking):
            if listed.volid == str(volume):
                return listed.size
        raise NoVolume(f"'{volume}' is not a VM of the host; 'pvesm list {self.id}' lists them")

    async def _free(self, volume: VolumeId) -> bool:
        raise StorageError(f"Kvorum changes nothing on an ESXi host; remove '{volume}' with VMware's tools")

    def _no_disks(self) -> StorageError:
        return StorageError(
            f"storage '{self.id}' is an ESXi host, which is only read; choose another storage"
        )

    def _check_password(self) -> None:
        if not self.host.login[2]:
            raise StorageError(f"storage '{self.id}' has no password; set the one of '{self.host.login[1]}'")


def _host(entry: StorageEntry, password: str) -> Host:
    options = entry.options
    address = Address(
        host(options["server"]),
        int(options.get("port", "443")),
        options.get("fingerprint", ""),
        verify=not is_on(options.get("skip-cert-verification")),
    )
    return Host(address, options["username"], password)
