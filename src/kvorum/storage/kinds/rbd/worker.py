"""Runs operations on a Ceph pool. Each request and each answer is a line of JSON.

librados can block for ever, so this is a process that can be killed. It runs with Debian's Python, which has
the modules of python3-rbd, and so it imports nothing of Kvorum. The answer has either ``result``, or
``error`` (an errno) with ``step`` and ``text``.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import select
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from typing import Any

BASE = "__base__"
"""The snapshot of a template's disk on which linked clones are built."""
KEY_PREFIX = "client.kvorum-"
IDLE_S = 60.0
BLOCKED_S = 7 * 86400.0
_WATCH_TIMEOUT_S = 40.0
"""Ceph counts a killed client as an image's user for 30 s."""
_TRASH = "rbd_trash"
"""The object through which librbd removes images. A full pool can't get it any more."""
_MARK = "kvorum.made"
"""The metadata of the images that Kvorum has made. It has the image's id, because a clone inherits it."""
_AES = "AQ"
"""How a key of the type aes begins: its type's number, 1, in base64."""
_THREADS = 16
_EPOCH = datetime(1970, 1, 1)


class Refused(Exception):
    """The request can't be carried out. The arguments are an errno and a text."""


class Monitors:
    """A connection without a pool. Each public method is an operation."""

    def __init__(self, cluster: Any) -> None:
        self._cluster = cluster
        self.cluster_id: str = cluster.get_fsid()

    def cluster_status(self) -> object:
        return json.loads(self._command("status"))

    def _command(self, prefix: str, **arguments: object) -> bytes:
        request = json.dumps({"prefix": prefix, "format": "json", **arguments})
        code, output, text = self._cluster.mon_command(request, b"")
        if code:
            raise Refused(-code, f"'ceph {prefix}' failed: {text or os.strerror(-code)}")
        return bytes(output)


class Pool(Monitors):
    """A connection to a pool. Each public method is an operation."""

    def __init__(self, cluster: Any, pool: str, namespace: str) -> None:
        import rbd

        super().__init__(cluster)
        self._name, self._namespace, self._rbd = pool, namespace, rbd
        self._io = cluster.open_ioctx(pool)
        self._io.set_osdmap_full_try()  # in a full pool, deletions work, and other writes fail at once
        if namespace and not rbd.RBD().namespace_exists(self._io, namespace):
            raise Refused(errno.ENOENT, f"pool '{pool}' has no namespace '{namespace}'; create it")
        self._io.set_namespace(namespace)

    def status(self, data_pool: str) -> dict[str, object]:
        """Returns the statistics of all pools, by name."""
        self._check_data_pool(data_pool)
        # The monitors answer even if the pool's disks don't.
        try:
            self._io.stat(_TRASH)
        except sys.modules["rados"].ObjectNotFound:
            with contextlib.suppress(sys.modules["rados"].Error):  # the pool is full, or may only be read
                self._io.append(_TRASH, b"")
        pools = json.loads(self._command("df", detail="detail"))["pools"]
        return {each["name"]: each["stats"] for each in pools}

    def makes_keys(self) -> bool:
        """Returns whether this user may create keys."""
        request = json.dumps({"prefix": "auth get", "entity": KEY_PREFIX})
        return bool(self._cluster.mon_command(request, b"")[0] != -errno.EACCES)

    def names(self) -> list[str]:
        return list(self._rbd.RBD().list(self._io))

    def images(self, prefixes: list[str]) -> list[dict[str, object]]:
        """Describes each image whose name begins with one of the prefixes."""
        names = [name for name in self.names() if name.startswith(tuple(prefixes))]
        with ThreadPoolExecutor(_THREADS) as threads:
            return [image for image in threads.map(self._summary, names) if image is not None]

    def describe(self, name: str) -> dict[str, object] | None:
        """Describes an image with its snapshots; ``None`` if it does not exist."""
        try:
            with self._image(name) as image:
                return {**self._summary_of(image, name), "snapshots": _snapshots(image)}
        except self._rbd.ImageNotFound:
            return None

    def head(self, name: str, length: int) -> str:
        """Returns an image's first bytes in hexadecimal, without the zeroes at their end."""
        with self._image(name) as image:
            return bytes(image.read(0, min(length, image.size()))).rstrip(b"\0").hex()

    def clones(self, name: str) -> list[str]:
        """Returns an image's linked clones. librbd asks all pools, so a stalled one stalls this too."""
        try:
            with self._image(name) as image:
                return self._clones(image)
        except self._rbd.ImageNotFound:
            return []

    def create(self, name: str, size: int, data_pool: str) -> None:
        self._check_data_pool(data_pool)
        self._rbd.RBD().create(self._io, name, size, old_format=False, data_pool=data_pool or None)
        self._mark(name)

    def clone(self, base: str, name: str, data_pool: str) -> None:
        self._check_data_pool(data_pool)
        self._rbd.RBD().clone(self._io, base, BASE, self._io, name, data_pool=data_pool or None)
        self._mark(name)

    def is_marked(self, name: str) -> bool:
        with self._image(name) as image:
            return bool(dict(image.metadata_list()).get(_MARK) == image.id())

    def grow(self, name: str, size: int) -> None:
        with self._image(name, write=True) as image:
            image.resize(size, allow_shrink=False)

    def remove(self, name: str) -> None:
        """Remove an image with its snapshots and its guests' keys."""
        try:
            self._wait_until_unused(name)
            with self._image(name, write=True) as image:
                id = image.id()
                if clones := self._clones(image):
                    raise Refused(errno.EBUSY, f"the linked clone '{clones[0]}' needs it")
                for snapshot in _snapshots(image):
                    self._delete_snapshot(image, snapshot)
        except self._rbd.ImageNotFound:
            id = ""  # an interrupted removal has left only the name
        if id:
            self._revoke(id)
            with contextlib.suppress(sys.modules["rados"].ObjectNotFound):
                self._io.remove_object(_clients_object(id))
        try:
            self._rbd.RBD().remove(self._io, name)
        except self._rbd.ImageNotFound:
            if name in self.names():  # the pool has no room for ``_TRASH``
                raise Refused(errno.ENOSPC, "the pool is full") from None
            raise

    def rename(self, old: str, new: str) -> None:
        """Rename an image. An interrupted call can be repeated."""
        if old != new and old in self.names():
            with self._image(old) as image:
                self._revoke(image.id())  # the next guest gets a key that the former one has never seen
            self._rbd.RBD().rename(self._io, old, new)
        else:
            self._image(new).close()

    def make_base(self, old: str, new: str) -> None:
        self.rename(old, new)
        with self._image(new, write=True) as image:
            if BASE not in _snapshots(image):
                image.create_snap(BASE)
            if not image.is_protected_snap(BASE):
                image.protect_snap(BASE)

    def snapshot(self, name: str, snapshot: str) -> None:
        with self._image(name, write=True) as image:
            image.create_snap(snapshot)

    def rollback(self, name: str, snapshot: str) -> None:
        self._wait_until_unused(name)
        with self._image(name, write=True) as image:
            image.rollback_to_snap(snapshot)

    def delete_snapshot(self, name: str, snapshot: str) -> bool:
        with self._image(name, write=True) as image:
            if exists := snapshot in _snapshots(image):
                self._delete_snapshot(image, snapshot)
            return exists

    def grant(self, name: str, vmid: int) -> dict[str, str]:
        """Returns a ``user`` and its ``key``, which open only this image.

        If Ceph makes no such key, ``lacks`` says why: ``right`` or ``type``.
        """
        with self._image(name) as image:
            id, rights = image.id(), ", ".join(self._rights(image, name))
        self._io.write_full(
            probe := f"kvorum_probe.{id}.{os.getpid()}", b"\0"
        )  # QEMU would wait in a full pool
        self._io.remove_object(probe)
        entity = f"{KEY_PREFIX}{vmid}-{self._key_suffix(id)}"
        try:
            key = readable_key(self._command, entity, {"mon": "profile rbd", "osd": rights})
        except Refused as error:
            if error.args[0] == errno.EACCES:
                return {"lacks": "right"}
            raise
        return {"user": entity.removeprefix("client."), "key": key} if key else {"lacks": "type"}

    def revoke(self, name: str, vmid: int) -> None:
        with self._image(name) as image:
            self._revoke(image.id(), f"{KEY_PREFIX}{vmid}-")

    def record_clients(self, names: list[str]) -> None:
        """Save who has these images open. Ceph forgets a silent client, which may still write later."""
        for name in names:
            with self._image(name) as image:
                self._io.write_full(_clients_object(image.id()), json.dumps(_watchers(image)).encode())

    def cut_off(self, names: list[str]) -> list[str]:
        """Blocklist all clients that have or had these images open for writing. Returns their addresses."""
        addresses, names = set[str](), [name for name in names if self._summary(name)]
        for name in names:
            with self._image(name) as image:
                addresses |= {*_watchers(image), *(address for _, _, address in _lockers(image))}
                with contextlib.suppress(sys.modules["rados"].ObjectNotFound):
                    addresses |= set(json.loads(self._io.read(_clients_object(image.id()), 1 << 16)))

        def block(address: str) -> None:
            self._command("osd blocklist", blocklistop="add", addr=address, expire=BLOCKED_S)

        with ThreadPoolExecutor(_THREADS) as threads:  # the monitors then decide on all of them at once
            list(threads.map(block, addresses))
        self._cluster.wait_for_latest_osdmap()
        self._cluster.conf_set("rbd_blocklist_on_break_lock", "false")
        try:  # otherwise the new QEMU's first write would blocklist the lock's holder again
            self._break_locks(names, addresses)
        finally:
            self._cluster.conf_set("rbd_blocklist_on_break_lock", "true")
        return sorted(addresses)

    def _mark(self, name: str) -> None:
        # An error would make the caller think that the image does not exist.
        with contextlib.suppress(self._rbd.Error), self._image(name, write=True) as image:
            image.metadata_set(_MARK, image.id())

    def _break_locks(self, names: list[str], addresses: set[str]) -> None:
        for name in names:
            with self._image(name, write=True) as image:
                for client, cookie, address in _lockers(image):
                    if address in addresses:
                        with contextlib.suppress(self._rbd.ImageNotFound):
                            image.break_lock(client, cookie)

    def _check_data_pool(self, name: str) -> None:
        """Raise ``Refused`` unless this user can use the pool. librbd creates images without asking it."""
        if not name:
            return
        rados = sys.modules["rados"]
        if not self._cluster.pool_exists(name):
            raise Refused(errno.EINVAL, f"Ceph has no pool '{name}'; correct 'data-pool'")
        with self._cluster.open_ioctx(name) as io, contextlib.suppress(rados.ObjectNotFound):
            io.set_namespace(self._namespace)
            try:
                io.stat(_TRASH)
            except rados.PermissionError:
                remedy = f"add 'profile rbd pool={name}' to its 'osd' rights"
                raise Refused(
                    errno.EINVAL, f"its user may not use the data pool '{name}'; {remedy}"
                ) from None

    def _image(self, name: str, *, write: bool = False) -> Any:
        return self._rbd.Image(self._io, name, read_only=not write)

    def _summary(self, name: str) -> dict[str, object] | None:
        try:
            with self._image(name) as image:
                return self._summary_of(image, name)
        except self._rbd.ImageNotFound:
            return None

    def _summary_of(self, image: Any, name: str) -> dict[str, object]:
        parent = self._parent(image)
        is_own = parent and (parent["pool_name"], parent["pool_namespace"]) == (self._name, self._namespace)
        return {
            "name": name,
            "size": image.size(),
            "created": int((image.create_timestamp().replace(tzinfo=None) - _EPOCH).total_seconds()),
            "base": parent["image_name"] if is_own and parent["snap_name"] == BASE else "",
        }

    def _parent(self, image: Any) -> dict[str, str]:
        try:
            return dict(image.get_parent_image_spec())
        except self._rbd.ImageNotFound:
            return {}

    def _clones(self, image: Any) -> list[str]:
        clones = []
        for snapshot in _snapshots(image):
            image.set_snap(snapshot)
            clones += [child["image"] for child in image.list_children2()]
        image.set_snap(None)
        return sorted(clones)

    def _delete_snapshot(self, image: Any, snapshot: str) -> None:
        if image.is_protected_snap(snapshot):
            image.unprotect_snap(snapshot)
        image.remove_snap(snapshot)

    def _wait_until_unused(self, name: str) -> None:
        deadline = time.monotonic() + _WATCH_TIMEOUT_S
        with self._image(name) as image:
            while watchers := _watchers(image):
                if time.monotonic() > deadline:
                    raise Refused(errno.EBUSY, f"the Ceph client {watchers[0]} is using it; stop that first")
                time.sleep(0.2)

    def _rights(self, image: Any, name: str, access: str = "rwx") -> Iterator[str]:
        """Yields the rights that open an image, and that read the images on which it is built."""
        id, space = image.id(), f" namespace={self._namespace}" if self._namespace else ""
        place = f"pool={self._name}{space}"
        data_pool = self._cluster.pool_reverse_lookup(image.data_pool_id())
        yield f"allow {access} pool={data_pool}{space} object_prefix {image.block_name_prefix()}."
        for prefix in (f"rbd_header.{id}", f"rbd_object_map.{id}", f"journal.{id}"):
            yield f"allow {access} {place} object_prefix {prefix}"
        yield f"allow {access} {place} object_prefix journal_data.{self._io.get_pool_id()}.{id}."
        for prefix in (f"rbd_id.{name}", "rbd_mirroring"):
            yield f"allow rx {place} object_prefix {prefix}"
        yield f"allow rx pool={self._name} object_prefix rbd_info"
        if parent := self._parent(image):
            pool = Pool(self._cluster, parent["pool_name"], parent["pool_namespace"])
            with pool._image(parent["image_name"]) as base:
                yield from pool._rights(base, parent["image_name"], "rx")
        if access == "rx":  # librbd finds a parent by its id
            yield f"allow rx {place} object_prefix rbd_directory"

    def _key_suffix(self, id: str) -> str:
        return f"{self._io.get_pool_id()}.{id}"

    def _revoke(self, id: str, prefix: str = KEY_PREFIX) -> None:
        try:
            entities = [each["entity"] for each in json.loads(self._command("auth ls"))["auth_dump"]]
        except Refused as error:
            if error.args[0] == errno.EACCES:
                return
            raise
        for entity in entities:
            if entity.startswith(prefix) and entity.endswith(f"-{self._key_suffix(id)}"):
                self._command("auth rm", entity=entity)


def readable_key(command: Callable[..., bytes], entity: str, rights: dict[str, str]) -> str:
    """Returns a user's key of the type aes, or "" if Ceph makes none. Creates the user, or corrects it.

    Since 19.2.6 and 20.2.4, Ceph may prefer aes256k, which Debian's librados can't read. Older monitors
    ignore ``key_type``. Raises ``Refused``.
    """
    caps = [word for pair in rights.items() for word in pair]
    try:
        (user,) = json.loads(command("auth get", entity=entity))
    except Refused as error:
        if error.args[0] != errno.ENOENT:
            raise
    else:
        if user["key"].startswith(_AES):
            if user.get("caps") != rights:  # the image was flattened or renamed by hand
                command("auth caps", entity=entity, caps=caps)
            return str(user["key"])
        command("auth rm", entity=entity)  # no QEMU can have used it
    try:
        (user,) = json.loads(command("auth get-or-create", entity=entity, caps=caps, key_type="aes"))
    except Refused as error:
        if error.args[0] in (errno.EINVAL, errno.EPERM) and "type" in error.args[1]:
            return ""
        raise
    if not user["key"].startswith(_AES):
        command("auth rm", entity=entity)
        return ""
    return str(user["key"])


def _snapshots(image: Any) -> list[str]:
    """Returns the users' snapshots, without those that Ceph keeps for mirroring or in its trash."""
    return [each["name"] for each in image.list_snaps() if each["namespace"] == 0]


def _watchers(image: Any) -> list[str]:
    return [each["addr"] for each in image.watchers_list()]


def _lockers(image: Any) -> list[tuple[str, str, str]]:
    return list((image.list_lockers() or {}).get("lockers", ()))


def _clients_object(id: str) -> str:
    return f"kvorum_clients.{id}"


class Session:
    """Connects for the first request. All later requests name the same connection."""

    def __init__(self) -> None:
        self._pool: Monitors | None = None
        self._step = "import"

    def answer(self, request: dict[str, Any]) -> dict[str, object]:
        try:
            self._pool = self._pool or self._connect(request)
            self._step = "operation"
            operation: Callable[..., object] = getattr(self._pool, request["operation"])
            return {"result": operation(*request["arguments"]), "cluster": self._pool.cluster_id}
        except Refused as error:
            return {"error": error.args[0], "step": "refused", "text": error.args[1]}
        except Exception as error:
            return {
                "error": getattr(error, "errno", None) or errno.EIO,
                "step": self._step,
                "text": str(error),
            }

    def _connect(self, request: dict[str, Any]) -> Monitors:
        import rados
        import rbd  # noqa: F401

        self._step = "connect"
        cluster = rados.Rados(rados_id=request["user"], conffile=None)
        for name, value in request["options"].items():
            with contextlib.suppress(rados.ObjectNotFound):  # an option of another version of Ceph
                cluster.conf_set(name, value)
        cluster.connect()
        self._step = "pool"
        return Pool(cluster, request["pool"], request["namespace"]) if request["pool"] else Monitors(cluster)


def main() -> None:
    session = Session()
    try:
        while select.select([sys.stdin], [], [], IDLE_S)[0] and (line := sys.stdin.readline()):
            sys.stdout.write(json.dumps(session.answer(json.loads(line))) + "\n")
            sys.stdout.flush()
    finally:
        os._exit(0)  # an orderly disconnection waits for a silent cluster


if __name__ == "__main__":
    main()
