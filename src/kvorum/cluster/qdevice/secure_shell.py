"""Connects to the QDevice's host over SSH as root, and checks the host key's fingerprint. Uses asyncssh.

The errors, with their HTTP status codes:

ShellError          500, the connection or a command failed
├── HostUnreachable  595, no SSH server answers
├── HostKeyChanged   500, the host's key is not the expected one
└── LoginRefused     401, root's password or key is refused
"""

from __future__ import annotations

import asyncio
import logging
import shlex
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Self

from kvorum.core.connection_errors import describe
from kvorum.core.errors import KvorumError

if TYPE_CHECKING:
    import asyncssh

PORT = 22
CONNECT_S = 10.0
COMMAND_S = 60.0
# The host key algorithms, best first. ``host_key`` and ``SecureShell`` share this list, so that both pick the
# same key if a host has several.
_KEY_KINDS = ("ssh-ed25519", "ecdsa-sha2-nistp256", "rsa-sha2-512", "rsa-sha2-256")


class ShellError(KvorumError):
    """The connection or a command failed. The message names the host."""


class HostUnreachable(ShellError):
    """No SSH server answers."""

    code = 595


class HostKeyChanged(ShellError):
    """The host's key is not the expected one."""


class LoginRefused(ShellError):
    """The host refuses root's login."""

    code = 401


async def host_key(address: str, port: int = PORT) -> str:
    """Fetch a host's SSH key, and return its fingerprint (``SHA256:…``) so that an admin can verify the key.

    Raises ``ShellError``.
    """
    import asyncssh

    _silence_asyncssh()

    try:
        async with asyncio.timeout(CONNECT_S):
            key = await asyncssh.get_server_host_key(
                address, port, server_host_key_algs=_KEY_KINDS, config=None
            )
    except (OSError, TimeoutError, asyncssh.Error) as error:
        raise HostUnreachable(_unreachable_message(address, port, error)) from None
    if key is None:
        raise ShellError(f"the SSH host key of {address} is not known on this node")
    return str(key.get_fingerprint())


class SecureShell:
    """An SSH connection as root. Use it as an async context manager. Failures raise ``ShellError``."""

    def __init__(
        self,
        address: str,
        pinned: str,
        *,
        password: str | None = None,
        key: str | None = None,
        port: int = PORT,
    ) -> None:
        self.address = address
        self._pinned = pinned
        self._password = password
        self._key = key
        self._port = port
        self._connection: asyncssh.SSHClientConnection | None = None

    async def __aenter__(self) -> Self:
        import asyncssh

        _silence_asyncssh()
        fingerprints: list[str] = []
        pinned = self._pinned

        class Client(asyncssh.SSHClient):
            def validate_host_public_key(self, host: str, addr: str, port: int, key: asyncssh.SSHKey) -> bool:
                fingerprints.append(key.get_fingerprint())
                return fingerprints[-1] == pinned

        options: dict[str, Any] = {
            "username": "root",
            "known_hosts": b"",
            "server_host_key_algs": _KEY_KINDS,
            "client_factory": Client,
            "config": None,
            "agent_path": None,
            "client_keys": [self._key] if self._key else None,
            "password": None if self._key else self._password,
            "preferred_auth": ["publickey"] if self._key else ["password", "keyboard-interactive"],
            "keepalive_interval": 5,
            "keepalive_count_max": 3,
        }
        try:
            async with asyncio.timeout(2 * CONNECT_S):
                self._connection = await asyncssh.connect(self.address, self._port, **options)
        except asyncssh.HostKeyNotVerifiable:
            raise HostKeyChanged(
                changed_key(self.address, pinned, fingerprints[-1] if fingerprints else "unknown")
            ) from None
        except asyncssh.PermissionDenied:
            raise LoginRefused(self._login_refused_message()) from None
        except (asyncssh.KeyImportError, asyncssh.KeyEncryptionError) as error:
            raise LoginRefused(f"the key file '{self._key}' can't be used: {error}") from None
        except (OSError, TimeoutError, asyncssh.Error) as error:
            if isinstance(error, FileNotFoundError | IsADirectoryError) and self._key:
                raise LoginRefused(f"the key file '{self._key}' can't be read: {error.strerror}") from None
            raise HostUnreachable(_unreachable_message(self.address, self._port, error)) from None
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._connection is not None:
            self._connection.close()
            try:
                async with asyncio.timeout(CONNECT_S):
                    await self._connection.wait_closed()
            except TimeoutError:
                self._connection.abort()

    async def succeeds(self, argv: Sequence[str]) -> bool:
        """Returns whether a command exits with status 0."""
        status, _, _ = await self._run(argv, b"", COMMAND_S)
        return status == 0

    async def run(self, argv: Sequence[str], input: bytes = b"", *, timeout: float = COMMAND_S) -> bytes:
        """Run a command and return its output.

        If the command fails, raises ``ShellError`` with the last line that the command printed.
        """
        status, out, err = await self._run(argv, input, timeout)
        if status != 0:
            lines = (err.strip() or out.strip()).decode(errors="replace").splitlines()
            raise ShellError(
                f"{self.address}: {argv[0]} failed: {lines[-1] if lines else f'it ended with {status}'}"
            )
        return out

    async def _run(
        self, argv: Sequence[str], input: bytes, timeout: float
    ) -> tuple[int | None, bytes, bytes]:
        import asyncssh

        assert self._connection is not None, "use it as an async context manager"
        try:
            async with asyncio.timeout(timeout):
                result = await self._connection.run(shlex.join(argv), input=input, encoding=None)
        except TimeoutError:
            raise ShellError(f"{self.address}: {argv[0]} did not end within {timeout:g} s") from None
        except (OSError, asyncssh.Error) as error:
            raise ShellError(f"{self.address}: the connection was lost: {error}") from None
        return result.exit_status, _bytes(result.stdout), _bytes(result.stderr)

    def _login_refused_message(self) -> str:
        if self._key:
            return (
                f"{self.address} refuses the login of root with the key '{self._key}'; add its public "
                "key to /root/.ssh/authorized_keys there"
            )
        return (
            f"{self.address} refuses the login of root with a password: the password is wrong, or "
            "'PermitRootLogin yes' is missing there (by default, Debian only allows keys for root); set "
            "it in /etc/ssh/sshd_config, run 'systemctl restart ssh' there, and try again"
        )


def changed_key(address: str, expected: str, actual: str) -> str:
    """Returns the error message for an SSH host key that has changed."""
    return (
        f"the SSH host key of {address} has changed: its fingerprint is {actual} instead of {expected}. "
        "If the machine was reinstalled, confirm the new fingerprint with --hostkey. If not, an attacker "
        "may be intercepting the connection"
    )


def _unreachable_message(address: str, port: int, error: Exception) -> str:
    cause = f"no answer within {CONNECT_S:g} s" if isinstance(error, TimeoutError) else describe(error)
    return (
        f"can't connect to {address} by SSH at port {port}: {cause}; check that the machine is on and "
        "that sshd runs there"
    )


def _bytes(value: object) -> bytes:
    return value if isinstance(value, bytes) else str(value or "").encode()


def _silence_asyncssh() -> None:
    """Stop asyncssh from logging every command. This module's errors are informative enough."""
    logging.getLogger("asyncssh").setLevel(logging.WARNING)
