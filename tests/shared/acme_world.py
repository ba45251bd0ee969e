"""Runs a CA (Debian's pebble), its name server, and a DNS provider's API, all on loopback.

No test may contact a real CA. So each registration names ``Pebble.directory``, and each plugin names
``Provider.url``.
"""

from __future__ import annotations

import base64
import contextlib
import datetime
import fcntl
import json
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import psutil
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from kvorum.acme import http_challenge, providers
from kvorum.acme.authority import new_key
from kvorum.cluster.keys import certificates
from kvorum.lab import rootfs

TERMS = "data:text/plain,Do%20what%20thou%20wilt"
"""pebble's terms of service."""
EAB = {"eab-kid": "kid-1", "eab-hmac-key": base64.b64encode(b"\xfb\xff" * 16).decode()}
"""The external account that pebble knows."""
_LOOPBACK = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [each.getsockname()[1] for each in sockets]


def has_ipv6() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@dataclass
class Pebble:
    """A running CA. Its name server answers 127.0.0.1 for every name."""

    directory: str
    authority: Path
    """The certificate that a client must trust to reach ``directory``."""
    http_port: int
    """The port at which the CA validates http-01."""
    management: str
    process: subprocess.Popen[bytes]

    @property
    def account(self) -> dict[str, str]:
        """The parameters of a registration."""
        return {"directory": self.directory, "contact": "admin@example.com", "tos_url": TERMS}

    def dns(self, action: str, **values: object) -> None:
        """Change the name server's records, for example with ``set-txt``."""
        _LOOPBACK.open(f"{self.management}/{action}", json.dumps(values).encode(), timeout=10).close()

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def trust(self, patch: pytest.MonkeyPatch) -> None:
        """Make the daemons in this process trust the CA, and answer it on loopback."""
        patch.setenv("SSL_CERT_FILE", str(self.authority))
        patch.setattr(http_challenge, "PORT", self.http_port)
        patch.setattr(http_challenge, "ADDRESSES", ["127.0.0.1", *(["::1"] if has_ipv6() else [])])


@contextlib.contextmanager
def pebble(
    folder: Path, *, refused_nonces: int = 0, reused_authorizations: int = 0, needs_binding: bool = False
) -> Iterator[Pebble]:
    """Run a CA. The numbers are percentages of the valid nonces and of the valid authorizations."""
    assert shutil.which("pebble"), "pebble is missing; run: sudo make packages"
    port, http_port, dns_port, management = free_ports(4)
    write_server_files(folder, "127.0.0.1", port, http_port, needs_binding=needs_binding)
    environment = {"PEBBLE_VA_NOSLEEP": "1", "PATH": os.environ["PATH"]}
    environment["PEBBLE_AUTHZREUSE"] = str(reused_authorizations)
    environment["PEBBLE_WFE_NONCEREJECT"] = str(refused_nonces)
    with contextlib.ExitStack() as stack:
        log = stack.enter_context((folder / "pebble.log").open("w"))
        for command in commands("127.0.0.1", dns_port, management):
            process = subprocess.Popen(command, env=environment, cwd=folder, stdout=log, stderr=log)
            stack.enter_context(process)
            stack.callback(process.kill)
        for number in (port, dns_port, management):
            _wait_for_port(number)
        url = f"https://127.0.0.1:{port}/dir"
        yield Pebble(url, folder / "ca.pem", http_port, f"http://127.0.0.1:{management}", process)


def write_server_files(folder: Path, address: str, port: int, http_port: int, *, needs_binding: bool) -> None:
    """Write pebble's configuration, its certificate for ``address``, and the ca.pem that has signed that."""
    now = datetime.datetime.now(datetime.UTC)
    authority = certificates.make_authority(now)
    own = certificates.make_node(authority, "ca", "ca", [address], now)
    key = EAB["eab-hmac-key"].translate(str.maketrans("+/", "-_", "="))
    settings = {
        "listenAddress": f"{address}:{port}",
        "certificate": "own.pem",
        "privateKey": "own.key",
        "httpPort": http_port,
        "externalAccountBindingRequired": needs_binding,
        "externalAccountMACKeys": {EAB["eab-kid"]: key},
    }
    for name, data in (("ca.pem", authority.certificate), ("own.pem", own.certificate), ("own.key", own.key)):
        (folder / name).write_bytes(data)
    (folder / "pebble.json").write_text(json.dumps({"pebble": settings}))


def commands(answer: str, dns_port: int, management: int) -> list[list[str]]:
    """Returns the commands of the name server, which gives ``answer`` for every name, and of the CA."""
    usage = subprocess.run(["pebble-challtestsrv", "-h"], capture_output=True, text=True, check=False).stderr
    off = [
        f"-{name}="
        for name in ("http01", "https01", "tlsalpn01", "doh", "defaultIPv6")
        if f"-{name} " in usage
    ]
    ports = [f"-dns01=127.0.0.1:{dns_port}", f"-management=127.0.0.1:{management}"]
    return [
        ["pebble-challtestsrv", f"-defaultIPv4={answer}", *ports, *off],
        ["pebble", "-config=pebble.json", f"-dnsserver=127.0.0.1:{dns_port}"],
    ]


def _wait_for_port(port: int) -> None:
    deadline = time.monotonic() + 60
    while True:
        try:
            socket.create_connection(("127.0.0.1", port), 5).close()
            return
        except OSError:
            assert time.monotonic() < deadline, f"nothing listens on port {port}"
            time.sleep(0.02)


@dataclass
class Provider:
    """The API that acme.sh's script ``acmeproxy`` calls. It keeps its records in pebble's name server."""

    url: str = ""
    calls: list[tuple[str, str]] = field(default_factory=list)
    """The action and the record's name of each call."""
    logins: list[str] = field(default_factory=list)
    command_lines: list[bytes] = field(default_factory=list)
    """The command lines of the test's processes during the calls."""
    refuses: str = ""
    """The action that fails."""

    def data(self, password: str) -> str:
        """Returns a plugin's ``data`` for this API."""
        return f"ACMEPROXY_ENDPOINT={self.url}\nACMEPROXY_USERNAME=anna\nACMEPROXY_PASSWORD={password}\n"


@contextlib.contextmanager
def dns_provider(ca: Pebble) -> Iterator[Provider]:
    provider = Provider()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body, action = self.rfile.read(int(self.headers["Content-Length"])), self.path.strip("/")
            record = json.loads(body)
            provider.calls.append((action, record["fqdn"]))
            provider.logins.append(base64.b64decode(self.headers["Authorization"].split()[1]).decode())
            provider.command_lines += _own_command_lines()
            if action == provider.refuses:
                body = b"{}"
            elif action == "present":
                ca.dns("set-txt", host=record["fqdn"], value=record["value"])
            else:
                ca.dns("clear-txt", host=record["fqdn"])
            self.send_response(200)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: Any) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        provider.url = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield provider
        finally:
            server.shutdown()
            thread.join()


def _own_command_lines() -> Iterator[bytes]:
    for child in psutil.Process().children(recursive=True):
        with contextlib.suppress(OSError):
            yield Path(f"/proc/{child.pid}/cmdline").read_bytes()


def use_acme_sh(patch: pytest.MonkeyPatch) -> None:
    """Make the daemons in this process use the nodes' acme.sh. Debian 12 has none, so apt fetches it once."""
    if (providers.FOLDER / "dnsapi").is_dir():
        return
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "kvorum-tests"
    cache.mkdir(parents=True, exist_ok=True)
    folder = cache / f"acme.sh-{rootfs.SUITE}"
    with (cache / "acme.sh.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            with tempfile.TemporaryDirectory(dir=cache) as scratch:
                _download_acme_sh(Path(scratch)).rename(folder)
    patch.setattr(providers, "FOLDER", folder)


def _download_acme_sh(folder: Path) -> Path:
    mirror = os.environ.get("KVORUM_DEBIAN_MIRROR", rootfs.MIRROR)
    keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
    (folder / "sources.list").write_text(f"deb [signed-by={keyring}] {mirror}/debian {rootfs.SUITE} main\n")
    (folder / "lists/partial").mkdir(parents=True)
    options = (
        f"Dir::Etc::SourceList={folder}/sources.list", "Dir::Etc::SourceParts=-", f"Dir::Cache={folder}",
        f"Dir::State::Lists={folder}/lists", "Acquire::Languages=none",
    )  # fmt: skip
    for words in (["update"], ["download", "acme.sh"]):
        subprocess.run(["apt-get", "-qq", *(f"-o{each}" for each in options), *words], cwd=folder, check=True)
    subprocess.run(["dpkg-deb", "-x", next(folder.glob("*.deb")), folder / "files"], check=True)
    return folder / "files/usr/share/acme.sh"


def own_certificate(days_old: float, days_left: float) -> dict[str, str]:
    """Returns the parameters that install a self-signed certificate."""
    (key, text), now, day = new_key(), datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "old.example.com")])
    builder = (
        x509.CertificateBuilder()
        .issuer_name(name)
        .subject_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - days_old * day)
        .not_valid_after(now + days_left * day)
    )
    pem = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    return {"certificates": pem.decode(), "key": text, "force": "1"}
