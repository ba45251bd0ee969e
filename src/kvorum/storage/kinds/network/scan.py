"""Lists the NFS exports or SMB shares of a file server.

The functions are blocking. They raise ``StorageError`` on failure.
"""

from __future__ import annotations

from typing import TypedDict

from kvorum.core.connection_errors import without_secrets
from kvorum.storage.errors import StorageError
from kvorum.storage.host import programs
from kvorum.storage.host.programs import ProgramFailed, ProgramTimedOut
from kvorum.storage.mounts import Run

DEADLINE_S = 10.0


class Export(TypedDict):
    """A directory that an NFS server exports, and the clients that may mount it."""

    path: str
    options: str


class Share(TypedDict):
    """A share of an SMB server."""

    share: str
    description: str


def exports(server: str, run: Run = programs.run) -> list[Export]:
    """Returns the exports of an NFS server (showmount(8))."""
    command = ("showmount", "--no-headers", "--exports", server)
    try:
        output = run(command, DEADLINE_S)
    except ProgramTimedOut:
        raise _timeout_error(server) from None
    except ProgramFailed as error:
        raise StorageError(
            f"server '{server}' does not list its exports: {error}; servers with only NFS 4 never do, so "
            "enter the path yourself"
        ) from None
    rows = []
    for line in output.splitlines():
        path, _, clients = line.rpartition(" ")  # a path may have spaces, the list of clients has none
        rows.append(Export(path=path.rstrip() or clients, options=clients if path else ""))
    return rows


def shares(
    server: str, username: str = "", password: str = "", domain: str = "", run: Run = programs.run
) -> list[Share]:
    """Returns the file shares of an SMB server, as smbclient(1) lists them. Hidden shares are left out."""
    user_options = ("--user", username) if username else ("--no-pass",)
    domain_options = ("--workgroup", domain) if domain else ()
    command = ("smbclient", "--grepable", *user_options, *domain_options, "--list", server)
    try:
        output = run(command, DEADLINE_S, f"{password}\n", {"PASSWD_FD": "0"} if username else None)
    except ProgramTimedOut:
        raise _timeout_error(server) from None
    except ProgramFailed as error:
        cause = without_secrets(str(error), [password])
        raise StorageError(f"server '{server}' does not list its shares: {cause}") from None
    rows = (line.split("|", 2) for line in output.splitlines())
    return [
        Share(share=row[1], description=row[2])
        for row in rows
        if len(row) == 3 and row[0] == "Disk" and not row[1].endswith("$")
    ]


def _timeout_error(server: str) -> StorageError:
    return StorageError(f"server '{server}' does not answer; check its address, and whether it is on")
