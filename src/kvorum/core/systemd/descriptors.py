"""Keeps open files in systemd's file descriptor store, so that they outlive this process (sd_notify(3)).

    store = DescriptorStore.of_service()
    store.inherited                  # the files that earlier processes of this service have stored, by name
    store.keep("/dev/watchdog0", descriptor)
    store.forget("/dev/watchdog0")

The service's unit needs ``FileDescriptorStoreMax``.
"""

from __future__ import annotations

import array
import os
import socket
from collections.abc import Mapping, Sequence

_FIRST = 3
"""The number of the first descriptor that systemd passes to a process (sd_listen_fds(3))."""
_SEND_S = 0.5


class DescriptorStore:
    """The file descriptor store of this process's service."""

    def __init__(self, address: str, inherited: Mapping[str, int]) -> None:
        """``address`` is systemd's notification socket, or "" if the service has no store."""
        self._address, self.inherited = address, inherited

    @classmethod
    def of_service(cls) -> DescriptorStore:
        """Returns the store that systemd describes in this process's environment. Call this only once."""
        passed = os.environ.pop("LISTEN_PID", "") == str(os.getpid())
        count, names = os.environ.pop("LISTEN_FDS", "0"), os.environ.pop("LISTEN_FDNAMES", "").split(":")
        inherited = {name: _FIRST + n for n, name in enumerate(names[: int(count)])} if passed else {}
        for descriptor in inherited.values():
            os.set_inheritable(descriptor, False)
        # Without $FDSTORE (systemd 254), systemd might close the descriptors that it receives.
        has_room = os.environ.get("FDSTORE", "0") != "0"
        return cls(os.environ.get("NOTIFY_SOCKET", "") if has_room else "", inherited)

    @property
    def works(self) -> bool:
        """Whether the service has a store. Without one, ``keep`` and ``forget`` do nothing."""
        return bool(self._address)

    def keep(self, name: str, descriptor: int) -> None:
        """Keep a file open until ``forget`` is called for ``name``. Raises ``OSError``.

        The message itself holds the file open until systemd reads it, so no answer is needed.
        """
        self._send(f"FDSTORE=1\nFDNAME={name}\nFDPOLL=0", [descriptor])

    def forget(self, name: str) -> None:
        """Ask systemd to close its copy of a file. systemd does so a moment later. Raises ``OSError``."""
        self._send(f"FDSTOREREMOVE=1\nFDNAME={name}", [])

    def _send(self, text: str, descriptors: Sequence[int]) -> None:
        if not self._address:
            return
        address = "\0" + self._address[1:] if self._address.startswith("@") else self._address
        rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", descriptors))]
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sock:
            sock.settimeout(_SEND_S)
            sock.connect(address)
            sock.sendmsg([text.encode()], rights if descriptors else [])
