"""Reads and writes guests' configurations in the store.

A write fails if somebody else has changed the file since it was read.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Collection, Mapping, Sequence

from kvorum.core import clock
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, Failure, KvorumError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import CONFIG_PATH, GuestType
from kvorum.core.keep.permit import NOTHING, Permit
from kvorum.core.memo import MemoEach
from kvorum.guests.model import (
    detached_disks,
    disk_ids,
    firewall,
    replaced_disks,
    snapshot_tree,
    windows_passwords,
)
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.references import distinct_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.windows_passwords import Passwords
from kvorum.storage import identities, names
from kvorum.store import Delete, Edit, Expect, File, MakeDirectory, Store, Write, edit_files, expect_digest
from kvorum.store.cluster_files import ClusterFiles, RemovedGuest

_NAME = re.compile(r"(\d+)\.conf")

MOUNTED = "mounted"
"""The lock of a container while ``pct mount`` has its volumes."""
SUSPENDED = "suspended"
"""The lock of a hibernated guest."""
_LOCK = re.compile(r"^lock:\s*(\S+)\s*$", re.MULTILINE)


def config_path(node: str, vmid: int) -> str:
    """Returns the path of a VM's configuration on a node."""
    return GuestType.VM.config_path(node, vmid)


def path_on(store: Store, node: str, vmid: int) -> str:
    """Returns the path that a guest's configuration has on a node, or would get there."""
    return Registry(store).type_of(vmid).config_path(node, vmid)


def config_file(store: Store, node: str, vmid: int) -> File | None:
    """Returns the configuration of a guest of either type, if it is on this node."""
    for type in GuestType:
        if (file := store.read(type.config_path(node, vmid))) is not None:
            return file
    return None


def fenced_record(vmid: int, fenced_node: str, new_node: str) -> Write:
    """Returns the store operation that lets a guest's new node pass the locks of its fenced node."""
    return Write.of(f"{fenced_folder(new_node)}/{vmid}", f"{fenced_node}\n")


def fenced_folder(node: str) -> str:
    """Returns the folder with the records of the guests that HA has brought to a node from fenced ones."""
    return f"nodes/{node}/fenced-guests"


def missing_folders(store: Store, *nodes: str) -> list[MakeDirectory]:
    """Returns the operations that must precede the move of configurations to these nodes.

    A move fails if the node has no folder for guests. pve-cluster creates the folder only when it starts.
    """
    types = tuple(GuestType) if containers(store.guests()) else (GuestType.VM,)
    return [
        MakeDirectory(type.config_folder(node))
        for node in sorted({*nodes})
        for type in types
        if type.folder not in store.names(f"nodes/{node}")
    ]


def lock_of(text: str) -> str:
    """Returns the value of ``lock`` in a configuration's text, or an empty string. Ignores invalid lines."""
    match = _LOCK.search(text.partition("\n[")[0])
    return match[1] if match else ""


def owners(guests: Mapping[str, str]) -> dict[int, str]:
    """Maps each guest's id to its node, sorted by id. ``guests`` is the result of ``Store.guests``."""
    nodes = {
        int(match["vmid"]): match["node"] for match in map(CONFIG_PATH.fullmatch, guests.values()) if match
    }
    return dict(sorted(nodes.items()))


def containers(guests: Mapping[str, str]) -> frozenset[int]:
    """Returns the ids of the containers. ``guests`` is the result of ``Store.guests``."""
    return frozenset(
        int(vmid) for vmid, path in guests.items() if GuestType.of_path(path) is GuestType.CONTAINER
    )


def wrong_type(vmid: int, actual: GuestType) -> GuestError:
    """Returns the error for a request that takes a guest for one of the other type."""
    what = "a container, not a VM" if actual is GuestType.CONTAINER else "a VM, not a container"
    return GuestError(
        f"guest {vmid} is {what}; use '{actual.command}', or /nodes/NODE/{actual.api}/{vmid} in the API"
    ).meaning(Failure.NEVER)


class Registry:
    """The configurations of one node's guests."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self._parsed: MemoEach[int, File, GuestConfig] = MemoEach(
            lambda vmid, file: parse_config(vmid, file.text, file.path, file.version)
        )
        self._written: dict[int, tuple[GuestConfig, int]] = {}
        """The configuration that this registry wrote last, and its version in the store, by VM id."""

    def path(self, vmid: int) -> str:
        """Returns the path of a guest's configuration on this node."""
        return self.type_of(vmid).config_path(self.store.node, vmid)

    def type_of(self, vmid: int) -> GuestType:
        """Returns the type of a guest on any node. An id that no guest has counts as a VM's."""
        file = self.find_file(vmid)
        return GuestType.VM if file is None else GuestType.of_path(file.path)

    def timeline(self, vmid: int) -> str:
        """Returns the command that lists a guest's earlier states."""
        return self.type_of(vmid).timeline(vmid)

    def label(self, vmid: int) -> str:
        """Returns a guest's name in messages, such as ``VM 100``."""
        return self.type_of(vmid).label(vmid)

    def check_type(self, vmid: int, expected: GuestType) -> None:
        """Raise ``GuestError`` if a guest of the other type has this id."""
        if (file := self.find_file(vmid)) is not None and GuestType.of_path(file.path) is not expected:
            raise wrong_type(vmid, GuestType.of_path(file.path))

    def check_free(self, vmid: int, new: GuestType) -> None:
        """Raise ``GuestError`` if a guest on any node has the id that a ``new`` guest is to get."""
        if owner := self.owner(vmid):
            raise GuestError(
                f"unable to create {new.label(vmid)} - {self.label(vmid)} already exists on node '{owner}'"
            ).because(ErrorCode.GUEST_ID_TAKEN, vmid=vmid, node=owner)

    def owner(self, vmid: int) -> str | None:
        """Returns the node that has a guest's configuration, or ``None`` if no guest has this id."""
        file = self.find_file(vmid)
        return None if file is None else file.path.split("/")[1]

    def vmids_of(self, type: GuestType) -> list[int]:
        """Returns the ids of this node's guests of one type, sorted."""
        files = self.store.names(type.config_folder(self.store.node))
        return sorted(int(match[1]) for name in files if (match := _NAME.fullmatch(name)))

    def vmids(self) -> list[int]:
        """Returns the ids of this node's guests, sorted."""
        vmids = sorted(vmid for type in GuestType for vmid in self.vmids_of(type))
        self._parsed.keep_only(frozenset(vmids))
        for vmid in self._written.keys() - set(vmids):
            del self._written[vmid]
        return vmids

    def file(self, vmid: int, expected: GuestType = GuestType.VM) -> File:
        """Returns a guest's configuration file. Raises ``GuestError`` if this node has no such guest.

        The error names the ``expected`` type if no guest has the id.
        """
        file = config_file(self.store, self.store.node, vmid)
        if file is None:
            owner = self.owner(vmid)
            type = self.type_of(vmid) if owner else expected
            path, label = type.config_path(self.store.node, vmid), type.label(vmid)
            where = f"{label} is on node '{owner}'" if owner else f"no node has a {label}"
            cause = (
                ErrorCode.GUEST_MOVED.cause(vmid=vmid, node=owner)
                if owner
                else ErrorCode.GUEST_MISSING.cause(vmid=vmid)
            )
            if owner in {*self.store.membership.nodes} - {*self.store.membership.online}:
                where += f", which is offline; '{type.timeline(vmid)}' can start it from a replica"
            raise GuestError(f"Configuration file '{path}' does not exist: {where}").with_cause(cause)
        return file

    def exists(self, vmid: int) -> bool:
        """Returns whether this node has a guest's configuration, even one that can't be read."""
        return config_file(self.store, self.store.node, vmid) is not None

    def find_file(self, vmid: int) -> File | None:
        """Returns a guest's configuration file, whichever node has it. Returns ``None`` if no node does."""
        if (file := config_file(self.store, self.store.node, vmid)) is not None:
            return file
        files = (config_file(self.store, node, vmid) for node in self.store.names("nodes"))
        return next((file for file in files if file is not None), None)

    def lock(self, vmid: int) -> str:
        """Returns the ``lock`` of a guest on this node, or an empty string. Works on a broken file too."""
        file = config_file(self.store, self.store.node, vmid)
        return "" if file is None else lock_of(file.text)

    def passwords(self, vmid: int) -> Passwords:
        """Returns the plain passwords that belong to a guest's configuration, for a copy of it."""
        return windows_passwords.read(self.store, vmid)

    def check_digest(self, vmid: int, digest: str | None) -> None:
        """Raise ``Conflict`` if ``digest`` is given and no longer matches the guest's configuration file."""
        if digest:
            file = self.file(vmid)
            expect_digest(file, file.path, digest)

    def config(self, vmid: int) -> GuestConfig:
        """Returns a guest's configuration. Raises ``GuestError`` if this node has no such guest.

        The result is cached until the file changes, because the configurations of all guests are read very
        often.
        """
        return self._parsed.of(vmid, self.file(vmid))

    def vm_config(self, vmid: int) -> VmConfig:
        """Like ``config``, but also raises ``GuestError`` for a container."""
        return self._config_as(VmConfig, vmid)

    def container_config(self, vmid: int) -> ContainerConfig:
        """Like ``config``, but also raises ``GuestError`` for a VM."""
        return self._config_as(ContainerConfig, vmid)

    def _config_as[C: GuestConfig](self, wanted: type[C], vmid: int) -> C:
        config = self._parsed.of(vmid, self.file(vmid, wanted.schema.type))
        if not isinstance(config, wanted):
            raise wrong_type(vmid, config.type)
        return config

    def next_configs(self, pattern: str) -> list[VmConfig]:
        """Returns the next start's configuration of each VM whose file matches. Templates are left out."""
        configs = []
        for vmid in self.vmids_of(GuestType.VM):
            with contextlib.suppress(KvorumError):  # the guest has just left
                if re.search(pattern, self.file(vmid).text):
                    configs.append(self.vm_config(vmid).applied())
        return [config for config in configs if not config.template]

    async def read_all(self) -> None:
        """Parse every configuration on this node, to fill the cache. Skips broken configurations."""
        for vmid in self.vmids():
            await clock.pass_turn()  # there may be thousands of guests, so let other tasks run
            with contextlib.suppress(KvorumError):  # the next read of this configuration raises again
                self.config(vmid)

    async def create(
        self,
        config: GuestConfig,
        who: str,
        identity: str = "",
        passwords: Passwords | None = None,
        rules: str = "",
    ) -> None:
        """Write a new guest's configuration, identity and firewall ``rules``.

        Raises ``Conflict`` if any node uses the id. Rules that a former guest has left are removed.

        A guest that returns from its backup passes its former ``identity``. ``passwords`` has the plain
        text of a new ``cipassword``, here and in the other methods that write.
        """
        if owner := self.owner(config.vmid):
            raise Conflict(f"{self.label(config.vmid)} already exists on node '{owner}'").because(
                ErrorCode.GUEST_ID_TAKEN, vmid=config.vmid, node=owner
            )
        ids = disk_ids.following(self.store, None, config)
        ids.append(Write.of(identities.path(config.vmid), f"{identity or identities.new_token()}\n"))
        path = config.type.config_path(self.store.node, config.vmid)
        further = [*ids, *firewall.giving(self.store, config.vmid, rules)]
        await self._write(config, Expect(path, None), who, further, passwords)

    async def edit(
        self,
        vmid: int,
        changes: Mapping[str, str],
        delete: frozenset[str] = frozenset(),
        *,
        who: str,
        digest: str = "",
        passwords: Passwords | None = None,
    ) -> GuestConfig:
        """Change or delete settings of a guest, and return its new configuration.

        Raises ``Conflict`` if somebody else changes the configuration during this call, or if ``digest`` is
        given and does not match the current configuration.
        """
        file = self.file(vmid)
        before = parse_config(vmid, file.text, file.path, file.version)
        config = before.edit(changes, delete)
        expect = expect_digest(file, file.path, digest) if digest else Expect(file.path, file.version)
        ids = disk_ids.following(self.store, before, config)
        losses = replaced_disks.following(self.store, before, config)
        await self._write(config, expect, who, [*ids, *losses], passwords)
        return config

    async def replace(
        self,
        before: GuestConfig,
        after: GuestConfig,
        *,
        who: str,
        digest: str = "",
        moved: Mapping[str, str] | None = None,
        rewritten: Collection[str] = (),
        is_restored: bool = False,
        passwords: Passwords | None = None,
        permit: Permit = NOTHING,
    ) -> None:
        """Replace the old configuration (``before``) with a new one (``after``).

        The old configuration must be one that this registry has read or written. Raises ``Conflict`` if that
        configuration or ``digest`` is out of date. For ``moved`` and ``rewritten``, see
        ``disk_ids.following``. ``is_restored`` says that all disks come from a backup. ``permit`` must
        cover each snapshot that the guest loses.
        """
        file = self.file_of(before)
        permit.check(*(snapshot_tree.states(before) - snapshot_tree.states(after)))
        expect = expect_digest(file, file.path, digest) if digest else Expect(file.path, file.version)
        ids = disk_ids.following(self.store, before, after, moved=moved, rewritten=rewritten)
        if is_restored:
            losses = replaced_disks.forgetting(self.store, after.vmid)
        else:
            losses = replaced_disks.following(self.store, before, after, moved or (), rewritten)
        detached = detached_disks.following(self.store, before, after)
        await self._write(after, expect, who, [*ids, *losses, *detached], passwords, is_restored)

    def file_of(self, config: GuestConfig) -> File:
        """Returns a configuration's file. Raises ``Conflict`` if the file has changed since."""
        file = self.file(config.vmid)
        written, version = self._written.get(config.vmid, (None, None))
        if file.version != (version if written is config else config.version):
            raise Conflict(f"another user changed '{file.path}' in the meantime; try again")
        return file

    def check_containers_volumes(self, config: GuestConfig, who: str) -> None:
        """Raise ``PermissionDenied`` if somebody other than root newly gives a VM a container's volume.

        The rights are checked when a request arrives. By the end of a slow import or restore, a new container
        may have the volume's id and name. The node's kernel would then mount what the VM writes.
        """
        if who == "root@pam" or config.type is not GuestType.VM:
            return
        for ref in distinct_references(config):
            vmid = names.owner(ref.volume)
            if vmid is None or vmid == config.vmid or self.type_of(vmid) is GuestType.VM:
                continue
            present = distinct_references(self.config(config.vmid)) if self.exists(config.vmid) else []
            if all(each.volume != ref.volume for each in present):
                raise PermissionDenied(
                    f"only root can give '{ref.volume}' to a VM, because it belongs to CT {vmid}"
                )

    async def remove(self, vmid: int, who: str) -> None:
        """Remove a guest's configuration, identity, passwords and firewall rules."""
        file = self.file(vmid)
        own = (file.path, identities.path(vmid), windows_passwords.path(vmid), firewall.path(vmid))
        paths = [path for path in own if self.store.read(path) is not None]

        def release(edit: Edit) -> None:
            from kvorum.guests.model import addresses

            addresses.release(edit, vmid)

        await self._transact([*map(Delete, paths)], Expect(file.path, file.version), who, release)
        self._written.pop(vmid, None)

    async def destroy(self, vmid: int, files: ClusterFiles, *, purge: bool, who: str) -> None:
        """Remove a guest's configuration and its mentions in other ``files``, all in one transaction.

        A new guest with the same id would otherwise inherit permissions, firewall rules and the like.
        """
        file = self.file(vmid)

        def change(edit: Edit) -> None:
            edit.check_unchanged(file)
            files.remove_guest(edit, RemovedGuest(vmid, purge))

        await edit_files(self.store, change, who=who)
        self._written.pop(vmid, None)

    async def _write(
        self,
        config: GuestConfig,
        expect: Expect,
        who: str,
        further: Sequence[Write | Delete],
        passwords: Passwords | None,
        is_restored: bool = False,
    ) -> None:
        self.check_containers_volumes(config, who)
        operation = Write.of(expect.path, config.document.render())
        secrets = windows_passwords.following(self.store, config, passwords or {})

        def follow(edit: Edit) -> None:
            from kvorum.guests.model import addresses

            before = self.config(config.vmid) if self.exists(config.vmid) else None
            addresses.follow_change(edit, before, config, is_restored=is_restored)

        version = await self._transact([operation, *further, *secrets], expect, who, follow)
        self._written[config.vmid] = config, version

    async def _transact(
        self, operations: Sequence[Write | Delete], expect: Expect, who: str, follow: Callable[[Edit], None]
    ) -> int:
        """Commits a guest's change together with that of its cards' addresses, which ``follow`` makes."""
        while True:
            leases = Edit(self.store)
            if self.store.names("sdn"):
                follow(leases)
            try:
                expected = [expect, *leases.preconditions]
                return await self.store.transact([*operations, *leases.operations], expected, who=who)
            except Conflict:
                if not leases.is_outdated:  # otherwise another guest has just got an address
                    raise
