"""Installs and starts QNetd on the QDevice's host over SSH, or prints the commands for a manual setup."""

from __future__ import annotations

import base64
import shlex
from collections.abc import Sequence
from typing import Protocol

from kvorum.cluster.qdevice.certificate import Request, Signed, authority_in
from kvorum.core.errors import KvorumError

CERTUTIL = "corosync-qnetd-certutil"
DATABASE = "/etc/corosync/qnetd/nssdb"
INSTALL = "export DEBIAN_FRONTEND=noninteractive; apt-get --quiet update; " + (
    "exec apt-get --quiet --yes --no-install-recommends install corosync-qnetd"
)
INSTALL_S = 300.0
UNIT = "corosync-qnetd.service"
USER = "coroqnetd"
"""The user that runs QNetd."""
_MASKED = f'[ "$(systemctl show --property=LoadState --value {UNIT})" = masked ]'
# Signs a certificate request. CERTUTIL reads the request from a file, and writes the certificate to a file
# named after the cluster.
_SIGN = (
    f'f=$(mktemp) && cat > "$f" && {CERTUTIL} -s -c "$f" -n "$1" >&2 '
    f'&& cat {DATABASE}/cluster-"$1".crt; s=$?; rm -f "$f"; exit $s'
)

# Repairs QNetd's certificate database, and prints "made" if it had to create a new one. CERTUTIL makes the
# database readable only by root, so the script also gives QNetd's group read access.
_REPAIR_DATABASE = f"""
set -e
d={DATABASE}; w=$d/pwdfile.txt
whole() {{
  [ -d "$d" ] || return 1
  [ -e "$w" ] || echo > "$w"
  certutil -K -d "$d" -f "$w" | grep -q 'QNet CA' && certutil -L -d "$d" -n 'QNetd Cert' > /dev/null
}}
if whole 2> /dev/null; then
  [ -s "$d/qnetd-cacert.crt" ] || certutil -L -d "$d" -n 'QNet CA' -a > "$d/qnetd-cacert.crt"
else
  if [ -d "$d" ]; then rm -rf "$d.before"; mv "$d" "$d.before"; fi
  mkdir -p "$(dirname "$d")"
  {CERTUTIL} -i -G >&2
  echo made
fi
if id {USER} > /dev/null 2>&1; then
  chgrp {USER} "$d" "$d"/cert?.db "$d"/key?.db
  chmod g+rX "$d" "$d"/cert?.db "$d"/key?.db
fi
"""


class Shell(Protocol):
    """A root shell on QNetd's host."""

    address: str

    async def succeeds(self, argv: Sequence[str]) -> bool: ...

    async def run(self, argv: Sequence[str], input: bytes = b"", *, timeout: float = 60.0) -> bytes: ...


class QnetdHost:
    """The machine that runs QNetd."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell

    async def installed(self) -> bool:
        """Returns whether corosync-qnetd is installed."""
        return await self._shell.succeeds(["sh", "-c", f"command -v {CERTUTIL}"])

    async def install(self) -> None:
        """Install corosync-qnetd with the host's apt."""
        await self._shell.run(["sh", "-c", INSTALL], timeout=INSTALL_S)
        if not await self.installed():
            raise KvorumError(f"{self._shell.address}: apt did not install corosync-qnetd")

    async def check_startable(self) -> None:
        """Raise ``KvorumError`` if an admin has masked QNetd's systemd unit to keep it from running."""
        if not await self._shell.succeeds(["sh", "-c", _MASKED]):
            return
        raise KvorumError(
            f"corosync-qnetd is masked on {self._shell.address} and can't start; run 'systemctl unmask "
            "corosync-qnetd' there"
        )

    async def start(self) -> None:
        """Create or repair QNetd's certificate database, and start QNetd now and at every boot.

        On a host without systemd, such as a container, QNetd must already be running. Raises ``KvorumError``.
        """
        database_created = b"made" in await self._shell.run(["sh", "-c", _REPAIR_DATABASE])
        if not await self._shell.succeeds(["test", "-d", "/run/systemd/system"]):
            await self._check_running(database_created)
            return
        await self.check_startable()
        await self._shell.succeeds(["systemctl", "reset-failed", UNIT])  # lifts systemd's start limit
        enabled = await self._shell.succeeds(["systemctl", "enable", "--now", UNIT])
        if enabled and database_created:
            enabled = await self._shell.succeeds(["systemctl", "restart", UNIT])
        if not enabled or not await self._is_running():
            raise KvorumError(
                f"corosync-qnetd does not start on {self._shell.address}; see 'journalctl -u "
                "corosync-qnetd' there"
            )

    async def _check_running(self, database_created: bool) -> None:
        """Check QNetd on a host without systemd, where Kvorum can't start or restart it.

        Raises ``KvorumError`` if QNetd is stopped, or if a new certificate database requires a restart.
        """
        address = self._shell.address
        if not await self._is_running():
            raise KvorumError(
                f"corosync-qnetd does not run on {address}, and systemd is missing there; start "
                "corosync-qnetd by hand (in a container: restart the container), then repeat the setup"
            )
        if database_created:
            raise KvorumError(
                f"corosync-qnetd on {address} had no usable certificates and got new ones; restart it "
                "there (in a container: restart the container), then repeat the setup"
            )

    async def _is_running(self) -> bool:
        """Returns whether the daemon answers corosync-qnetd-tool. This works with or without systemd."""
        return await self._shell.succeeds(["corosync-qnetd-tool", "-s"])

    async def count_connected_nodes(self, cluster: str) -> int:
        """Returns how many nodes of the named cluster are connected to QNetd, or 0 if QNetd is stopped."""
        if not await self._is_running():
            return 0
        output = await self._shell.run(["corosync-qnetd-tool", "-l", "-c", cluster])
        return output.count(b"Node ID ")

    async def sign(self, request: Request) -> Signed:
        """Have QNetd's CA sign the cluster's certificate request."""
        authority = await self._shell.run(["cat", f"{DATABASE}/qnetd-cacert.crt"])
        certificate = await self._shell.run(["sh", "-c", _SIGN, "sh", request.cluster], request.der)
        return Signed(authority_in(authority), certificate)


def commands_by_hand(request: Request) -> list[str]:
    """Returns the two commands that an admin runs as root on QNetd's host in a manual setup.

    The first command installs QNetd. The second signs ``request``, and prints one line for ``parse_signed``.
    That line has two certificates: the cluster's, and that of QNetd's CA.
    """
    cluster = shlex.quote(request.cluster)
    crq = base64.b64encode(request.der).decode()
    return [
        "apt install corosync-qnetd",
        f"base64 -d <<< {crq} > cluster.crq && {CERTUTIL} -s -c cluster.crq -n {cluster} >&2 && "
        f"base64 -w0 {DATABASE}/cluster-{cluster}.crt && echo -n . && "
        f"sed -n '/BEGIN/,/END/p' {DATABASE}/qnetd-cacert.crt | base64 -w0; rm -f cluster.crq; echo",
    ]
