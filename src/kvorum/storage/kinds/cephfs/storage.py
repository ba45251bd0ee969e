"""Implements ``cephfs`` storages: a directory in a file system of an existing Ceph cluster.

They hold no guests' disks. Those belong into ``rbd``, which can cut a failed node's QEMU off.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Self

from kvorum.storage.entry import StorageEntry, is_on
from kvorum.storage.errors import StorageError
from kvorum.storage.kind import NodeResources
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.network.directory import NetworkStorage
from kvorum.storage.kinds.network.settings import MOUNT_SETTINGS, options_error
from kvorum.storage.kinds.rbd import client, settings
from kvorum.storage.kinds.rbd.connection import KEYRING, MONHOST, USERNAME, OnCeph, connection_error
from kvorum.storage.model import Capabilities, InvalidSetting, Setting
from kvorum.storage.mounts import ANSWER_DEADLINE_S, Invocation, Mount

_OWN_OPTIONS = ("name", "secret", "secretfile", "key", "conf", "mon_addr")
_FOR_DISKS = ("format", "discard", "preallocation", "snapshot-as-volume-chain")
_ADVICE = "check 'fs-name', 'subdir', the user's rights, and that a metadata server (ceph-mds) runs"


class CephFsStorage(NetworkStorage, OnCeph):
    """A directory in CephFS, mounted by the kernel or by ceph-fuse."""

    type = "cephfs"
    title = "CephFS"
    place = "{fs-name}{subdir}"
    supported_content = ("iso", "vztmpl", "backup", "snippets", "import")
    default_content = "backup"
    secrets = (dataclasses.replace(KEYRING, bare=True),)
    settings = (
        MONHOST,
        USERNAME,
        Setting(
            "fs-name", label="File system", example="cephfs",
            description="The name of the file system. Leave it out for Ceph's default one.",
        ),
        Setting(
            "subdir", label="Subdirectory", advanced=True, default="/",
            description="Use only this directory of the file system.",
        ),
        Setting(
            "fuse", bool, label="Use ceph-fuse", advanced=True,
            description="Mount with ceph-fuse instead of the kernel's client.",
        ),
        *(each for each in MOUNT_SETTINGS if each.key not in _FOR_DISKS),
    )  # fmt: skip

    @classmethod
    def needed_programs(cls, entry: StorageEntry) -> Mapping[str, str]:
        return {"mount.ceph": "ceph-common"} | ({"ceph-fuse": "ceph-fuse"} if _uses_fuse(entry) else {})

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        subdir = entry.options.get("subdir", "/")
        if not subdir.startswith("/") or ".." in subdir.split("/"):
            allowed = "a path in the file system, such as /kvorum"
            return InvalidSetting("subdir", f"'{subdir}' is not a directory", allowed)
        return (
            connection_error(entry, "username", "fs-name")
            or options_error(entry, _OWN_OPTIONS)
            or DirectoryStorage.find_invalid_setting(entry)
        )

    @classmethod
    def open(cls, entry: StorageEntry, resources: NodeResources) -> Self:
        return cls(entry, resources)

    @classmethod
    async def try_secrets(
        cls, entry: StorageEntry, resources: NodeResources, secrets: Mapping[str, str], *, is_new: bool
    ) -> None:
        # A failed mount would not tell a wrong key from a silent monitor.
        if "keyring" in secrets and not (is_new and (entry.disabled or entry.nodes)):
            with_key = dataclasses.replace(resources, password=lambda id, key: secrets[key])
            await cls(entry, with_key).cluster_status()

    def __init__(self, entry: StorageEntry, resources: NodeResources) -> None:
        super().__init__(entry, resources.mounts)
        self._resources = resources

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(shared=True, formats=(), files=True)

    @property
    def mount(self) -> Mount:
        get = self.entry.options.get
        server = get("monhost") or f"in {settings.CLUSTER_CONF}"
        # The source and the options are only compared, to mount again after a change.
        return Mount(
            storage=self.id,
            server=server,
            source=f"{self._user}@{server}:{get('fs-name', '')}{get('subdir', '/')}",
            path=Path(self.entry.path),
            types=("ceph", "fuse.ceph-fuse"),
            options=f"fuse={_uses_fuse(self.entry)},{get('options', '')}",
            invocation=self._by_fuse if _uses_fuse(self.entry) else self._by_kernel,
        )

    def _by_kernel(self) -> Invocation:
        get, conf = self.entry.options.get, self._connection().options
        given = re.findall(r"(?:^|,)ms_mode=([^,]*)", get("options", ""))
        wanted = given[-1] if given else "secure" if conf.get("ms_client_mode") == "secure" else ""
        addresses, mode = kernel_monitors(_monitors(conf), wanted)
        options = (
            f"name={self._user},conf=/dev/null,ms_mode={mode},mount_timeout={client.CONNECT_DEADLINE_S}",
            "secretfile=/proc/self/fd/0" if "key" in conf else "",
            "recover_session=clean",  # reconnect after Ceph has evicted this node
            get("fs-name") and f"mds_namespace={get('fs-name')}",
            get("options"),
            "nosuid,nodev",
        )
        source = f"{','.join(addresses)}:{get('subdir', '/')}"
        command = ("mount.ceph", source, self.entry.path, "-n", "-o", ",".join(filter(None, options)))
        return Invocation(command, conf.get("key", ""), advice=_ADVICE)

    def _by_fuse(self) -> Invocation:
        get, conf = self.entry.options.get, dict(self._connection().options)
        # No signal ends a request that ceph-fuse has read. So it must give up on a silent monitor itself.
        conf["rados_mon_op_timeout"] = f"{ANSWER_DEADLINE_S:g}"
        conf["mon_host"], key = ",".join(_monitors(conf)), conf.pop("key", "")
        # Unlike the command line, this variable may have options of other versions. It knows no quotes.
        arguments = " ".join(f"--{name}={','.join(value.split())}" for name, value in conf.items())
        command = (
            *("ceph-fuse", "--id", self._user, "--conf", "/dev/null"),
            *(("--keyfile", "-") if key else ()),
            *(("--client_fs", self.entry.options["fs-name"]) if get("fs-name") else ()),
            *("-r", get("subdir", "/"), self.entry.path),
            *("-o", ",".join(filter(None, (get("options"), "nosuid,nodev")))),
        )
        return Invocation(command, key, _ADVICE, {"CEPH_ARGS": arguments})


def kernel_monitors(addresses: Sequence[str], mode: str) -> tuple[list[str], str]:
    """Returns the monitors and the ``ms_mode`` for the kernel, which speaks one protocol with all of them."""
    old = [each for each in addresses if re.search(r"^v1:|:6789(/0)?$", each)]
    mode = mode or ("legacy" if len(old) == len(addresses) else "prefer-crc")
    is_legacy, found = mode == "legacy", []
    for address in addresses:
        bare = re.sub(r"^v[12]:|:(3300|6789)(/0)?$|/0$", "", address)
        if not re.search(r":\d+$", bare):
            found.append(f"{bare}:{6789 if is_legacy else 3300}")
        elif not address.startswith("v2:" if is_legacy else "v1:"):
            found.append(bare)
    return list(dict.fromkeys(found)), mode


def _monitors(conf: Mapping[str, str]) -> list[str]:
    try:
        return settings.monitors(conf["mon_host"])
    except ValueError as error:
        raise StorageError(f"{error}; correct 'mon_host' in /etc/pve/{settings.CLUSTER_CONF}") from None


def _uses_fuse(entry: StorageEntry) -> bool:
    return is_on(entry.options.get("fuse", "0"))
