"""Runs an OpenLDAP server (slapd) on loopback, with a few users and groups.

Uses the installed slapd if there is one. Otherwise it unpacks Debian's package below build/.
"""

from __future__ import annotations

import datetime
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from debian_packages import unpacked

from kvorum.cluster.keys import certificates

BASE = "dc=example,dc=com"
ADMIN = f"cn=admin,{BASE}"
PASSWORD = "directory secret"
PACKAGES = ("slapd", "libltdl7", "libodbc2", "libwrap0")

LDIF = f"""\
dn: {BASE}
objectClass: dcObject
objectClass: organization
dc: example
o: Example

dn: ou=people,{BASE}
objectClass: organizationalUnit
ou: people

dn: uid=anna,ou=people,{BASE}
objectClass: inetOrgPerson
uid: anna
cn: Anna Blum
sn: Blum
givenName: Anna
mail: anna@example.com
userPassword: annas secret

dn: uid=ben,ou=people,{BASE}
objectClass: inetOrgPerson
uid: ben
cn: Ben
sn: Ben
mail: no address
userPassword: bens secret

dn: uid=has space,ou=people,{BASE}
objectClass: inetOrgPerson
uid: has space
cn: Unusable
sn: Name

dn: cn=admins,{BASE}
objectClass: groupOfNames
cn: admins
member: uid=anna, ou=People, {BASE}
member: uid=gone,ou=people,{BASE}

dn: cn=wheel,{BASE}
objectClass: posixGroup
cn: wheel
gidNumber: 10
memberUid: ben
memberUid: gone
"""


@dataclass(frozen=True, slots=True)
class Slapd:
    """A running server."""

    port: int
    tls_port: int
    authority: Path
    """The CA certificate that signed the server's certificate."""


def _program() -> tuple[Path, Path]:
    """Returns slapd and the root of its files; skips the test where there is none."""
    if installed := shutil.which("slapd", path="/usr/sbin:/usr/bin"):
        return Path(installed), Path("/")
    root = unpacked("slapd", lambda: PACKAGES)
    return root / "usr/sbin/slapd", root


@contextmanager
def running(folder: Path) -> Iterator[Slapd]:
    """Run a server until the end of the block."""
    program, root = _program()
    now = datetime.datetime.now(datetime.UTC)
    authority = certificates.make_authority(now)
    pair = certificates.make_node(authority, "localhost", "", ["127.0.0.1"], now)
    for name, data in (("ca", authority.certificate), ("cert", pair.certificate), ("key", pair.key)):
        (folder / f"{name}.pem").write_bytes(data)
    (folder / "data").mkdir()
    schema = "".join(
        f"include {root}/etc/ldap/schema/{name}.schema\n"
        for name in ("core", "cosine", "nis", "inetorgperson")
    )
    (folder / "slapd.conf").write_text(
        f"{schema}modulepath {root}/usr/lib/ldap\nmoduleload back_mdb.so\nsizelimit 2\n"
        f"TLSCertificateFile {folder}/cert.pem\nTLSCertificateKeyFile {folder}/key.pem\n"
        f'database mdb\nsuffix "{BASE}"\nrootdn "{ADMIN}"\nrootpw "{PASSWORD}"\ndirectory {folder}/data\n'
        "access to * by anonymous auth by users read\n"
    )
    environment = {**os.environ, "LD_LIBRARY_PATH": f"{root}/usr/lib/x86_64-linux-gnu"}
    subprocess.run(
        [program, "-T", "add", "-f", folder / "slapd.conf"],
        input=LDIF.encode(), env=environment, check=True, capture_output=True,
    )  # fmt: skip
    ports = _free_ports()
    urls = f"ldap://127.0.0.1:{ports[0]} ldaps://127.0.0.1:{ports[1]}"
    with (folder / "log").open("wb") as log:
        process = subprocess.Popen(
            [program, "-d", "0", "-h", urls, "-f", folder / "slapd.conf"],
            env=environment, stdout=log, stderr=log,
        )  # fmt: skip
    try:
        _wait(ports[1], process)
        yield Slapd(*ports, folder / "ca.pem")
    finally:
        process.terminate()
        process.wait()


def _free_ports() -> tuple[int, int]:
    with socket.socket() as first, socket.socket() as second:
        first.bind(("127.0.0.1", 0))
        second.bind(("127.0.0.1", 0))
        return first.getsockname()[1], second.getsockname()[1]


def _wait(port: int, process: subprocess.Popen[bytes]) -> None:
    until = time.monotonic() + 30
    while time.monotonic() < until:
        assert process.poll() is None, "slapd ended"
        try:
            socket.create_connection(("127.0.0.1", port), 1).close()
            return
        except OSError:
            time.sleep(0.02)
    raise AssertionError("slapd does not listen")
