"""Asks ``worker`` for an operation on a Ceph pool, and turns its failures into sentences."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from kvorum.core.error_codes import ErrorCode
from kvorum.storage.errors import NoSpace, NoVolume, StorageError
from kvorum.storage.host.programs import ProgramMissing
from kvorum.storage.kinds.rbd import processes

PACKAGES = "python3-rados python3-rbd qemu-block-extra"
CONNECT_DEADLINE_S = 10
REQUEST_DEADLINE_S = 60
"""How long one request to Ceph may take. Ceph needs about 30 s to replace a dead server."""
DEADLINE_S = 90.0
"""How long an operation may take, unless its time grows with the image's size."""
TIMEOUTS = {"rados_osd_op_timeout": str(REQUEST_DEADLINE_S), "rados_mon_op_timeout": str(REQUEST_DEADLINE_S)}
"""The options that end a request to a silent cluster. A guest has none of them, and waits."""
known_clusters: dict[str, str] = {}
"""The id of the cluster that has answered at each ``monhost``. One cluster has many addresses."""


class ImageExists(StorageError):
    """An image or a snapshot has the name already."""


@dataclass(frozen=True, slots=True)
class Client:
    """The way to a storage's pool. All methods raise ``StorageError``."""

    storage: str
    user: str
    pool: str
    """Empty for a connection to the monitors alone."""
    namespace: str
    monhost: str
    """The storage's setting."""
    options: Mapping[str, str] = field(repr=False)
    """The options of ceph.conf, with the key."""

    def call_blocking(self, operation: str, *arguments: object) -> Any:
        """Run a method of ``worker.Pool``, and return its result."""
        with self._process(is_new=False) as process:
            return self._result(
                process.ask_blocking(self._request(operation, arguments), DEADLINE_S), arguments
            )

    async def call(
        self,
        operation: str,
        *arguments: object,
        deadline_s: float | None = DEADLINE_S,
        reconnect: bool = False,
    ) -> Any:
        """Like ``call_blocking``, but a cancellation ends the operation.

        Set ``reconnect`` if a server may have died just now. An old connection would wait for that server.
        """
        with self._process(is_new=reconnect) as process:
            async with asyncio.timeout(deadline_s):
                return self._result(await process.ask(self._request(operation, arguments)), arguments)

    @contextlib.contextmanager
    def _process(self, *, is_new: bool) -> Iterator[processes.Process]:
        connection, process = self._request("", ()).decode(), None
        try:
            process = processes.Process(connection) if is_new else processes.take(connection)
            yield process
            processes.keep(process)
            process = None
        except TimeoutError:
            raise self._silence() from None
        except OSError as error:
            reason = error.strerror or "it has crashed"
            raise self._unavailable(f"the process with Ceph's library has failed: {reason}") from None
        finally:
            if process is not None:
                process.end()

    def _request(self, operation: str, arguments: tuple[object, ...]) -> bytes:
        pool = {"user": self.user, "pool": self.pool, "namespace": self.namespace}
        options = {**self.options, **TIMEOUTS}
        return json.dumps(
            {**pool, "options": options, "operation": operation, "arguments": arguments}
        ).encode()

    def _result(self, output: bytes, arguments: tuple[object, ...]) -> Any:
        answer = json.loads(output)
        if "result" in answer:
            known_clusters[self.monhost] = answer["cluster"]
            return answer["result"]
        is_image = arguments and str(arguments[0]).startswith(("vm-", "base-"))
        image = str(arguments[0]) if is_image else ""
        raise self._error(answer["step"], abs(answer["error"]), answer["text"], image)

    def _error(self, step: str, code: int, text: str, image: str) -> StorageError:
        user, volume = f"client.{self.user}", f"{self.storage}:{image}"
        is_denied = code in (errno.EACCES, errno.EPERM)
        if step == "import":
            packages = PACKAGES if self.pool else "ceph-common"
            return ProgramMissing(
                f"storage '{self.storage}' needs Ceph's libraries; run 'apt install {packages}' on this node"
            ).because(ErrorCode.PACKAGE_MISSING, package=packages)
        if step == "connect" and is_denied:
            return self._unavailable(f"Ceph refuses the key of {user}; check 'username' and 'keyring'")
        if step == "connect":
            return self._no_monitor()
        if code == errno.ETIMEDOUT:
            return self._silence()
        if step == "pool" and code == errno.ENOENT:
            return self._unavailable(f"Ceph has no pool '{self.pool}'; 'ceph osd pool ls' lists the pools")
        if is_denied and self.pool:
            return self._unavailable(
                f"{user} may not use pool '{self.pool}', or a disk's data pool; its 'mon' rights need "
                "'profile rbd', and its 'osd' rights 'profile rbd pool=POOL' for each pool"
            )
        if step == "operation" and code == errno.ENOENT and image:
            return NoVolume(f"volume '{volume}' does not exist").because(
                ErrorCode.VOLUME_MISSING, volume=volume
            )
        if code in (errno.ENOSPC, errno.EDQUOT):
            return NoSpace(f"Ceph pool '{self.pool}' is full; remove data, or raise its quota")
        failure = ImageExists if code == errno.EEXIST else StorageError
        return failure(f"'{volume}': {text}" if image else f"storage '{self.storage}': {text}")

    def _no_monitor(self) -> StorageError:
        return self._unavailable(
            f"no Ceph monitor answers at {self.options.get('mon_host')}; check 'monhost', the network, "
            "and whether most monitors run"
        )

    def _silence(self) -> StorageError:
        if not self.pool:
            return self._no_monitor()
        # The OSDs don't answer a user that has no rights for any pool.
        return self._unavailable(
            f"Ceph pool '{self.pool}' does not answer; check 'ceph status', the network to the OSDs, and "
            f"that client.{self.user} has 'osd' rights"
        )

    def _unavailable(self, reason: str) -> StorageError:
        return StorageError(f"unable to activate storage '{self.storage}': {reason}").because(
            ErrorCode.STORAGE_UNAVAILABLE, storage=self.storage
        )
