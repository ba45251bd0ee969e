"""Runs a CA (Debian 13's pebble), its name server, and a DNS provider's API, all on loopback.

No test may contact a real CA. So each registration names ``Pebble.directory``, and each plugin names
``Provider.url``.
"""

from __future__ import annotations

import base64
import contextlib
import datetime
import fcntl
import http.client
import json
import os
import socket
import ssl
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

from kvorum.cluster.keys import certificates
from kvorum.devtools.lab import rootfs
from kvorum.node.acme import http_challenge, providers
from kvorum.node.acme.authority import new_key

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
    folder = _unpacked("pebble", "usr/bin")  # Debian 12's has no renewal information
    usage = subprocess.run(
        [folder / "pebble-challtestsrv", "-h"], capture_output=True, text=True, check=False
    ).stderr
    off = [
        f"-{name}="
        for name in ("http01", "https01", "tlsalpn01", "doh", "defaultIPv6")
        if f"-{name} " in usage
    ]
    ports = [f"-dns01=127.0.0.1:{dns_port}", f"-management=127.0.0.1:{management}"]
    return [
        [f"{folder}/pebble-challtestsrv", f"-defaultIPv4={answer}", *ports, *off],
        [f"{folder}/pebble", "-config=pebble.json", f"-dnsserver=127.0.0.1:{dns_port}"],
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
class Front:
    """A server in front of pebble that can be busy."""

    directory: str = ""
    busy: dict[str, str] = field(default_factory=dict)
    """The next request whose path has one of these words gets status 503 with this Retry-After."""
    orders: list[tuple[str, int]] = field(default_factory=list)
    """What each order was to replace, and pebble's status."""
    asked: int = 0
    """The number of requests for renewal information."""


@contextlib.contextmanager
def front_of(ca: Pebble) -> Iterator[Front]:
    front, trust = Front(), ssl.create_default_context(cafile=ca.authority)

    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if word := next((word for word in front.busy if word in self.path), None):
                status, headers, data = 503, [("Retry-After", front.busy.pop(word))], b""
            else:
                with contextlib.closing(
                    http.client.HTTPSConnection(ca.directory.split("/")[2], context=trust)
                ) as behind:
                    behind.request(self.command, self.path, body, dict(self.headers))
                    response = behind.getresponse()
                    status, headers, data = response.status, response.getheaders(), response.read()
                front.asked += "renewalInfo" in self.path
                if self.path == "/order-plz":
                    order = json.loads(base64.urlsafe_b64decode(json.loads(body)["payload"] + "=="))
                    front.orders.append((order.get("replaces", ""), status))
            self.send_response_only(status)
            for name, value in (*headers, ("Content-Length", str(len(data)))):
                if name != "Transfer-Encoding":
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(data)

        do_GET = do_HEAD = do_POST = answer

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(ca.authority.with_name("own.pem"), ca.authority.with_name("own.key"))
    with _serving(Handler, tls) as port:
        front.directory = f"https://127.0.0.1:{port}/dir"
        yield front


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

    with _serving(Handler) as port:
        provider.url = f"http://127.0.0.1:{port}"
        yield provider


@contextlib.contextmanager
def _serving(handler: type[BaseHTTPRequestHandler], tls: ssl.SSLContext | None = None) -> Iterator[int]:
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
            thread.join()


def _own_command_lines() -> Iterator[bytes]:
    for child in psutil.Process().children(recursive=True):
        with contextlib.suppress(OSError):
            yield Path(f"/proc/{child.pid}/cmdline").read_bytes()


def use_acme_sh(patch: pytest.MonkeyPatch) -> None:
    """Make the daemons in this process use the nodes' acme.sh. Debian 12 has none, so apt fetches it once."""
    if not (providers.FOLDER / "dnsapi").is_dir():
        patch.setattr(providers, "FOLDER", _unpacked("acme.sh", "usr/share/acme.sh"))


def _unpacked(package: str, part: str) -> Path:
    """Returns a folder of a package of the nodes' Debian."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "kvorum-tests"
    cache.mkdir(parents=True, exist_ok=True)
    folder = cache / f"{package}-{rootfs.SUITE}"
    with (cache / f"{package}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            with tempfile.TemporaryDirectory(dir=cache) as scratch:
                (_download(package, Path(scratch)) / part).rename(folder)
    return folder


def _download(package: str, folder: Path) -> Path:
    mirror = os.environ.get("KVORUM_DEBIAN_MIRROR", rootfs.MIRROR)
    keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
    (folder / "sources.list").write_text(f"deb [signed-by={keyring}] {mirror}/debian {rootfs.SUITE} main\n")
    (folder / "lists/partial").mkdir(parents=True)
    options = (
        f"Dir::Etc::SourceList={folder}/sources.list", "Dir::Etc::SourceParts=-", f"Dir::Cache={folder}",
        f"Dir::State::Lists={folder}/lists", "Acquire::Languages=none",
    )  # fmt: skip
    for words in (["update"], ["download", package]):
        subprocess.run(["apt-get", "-qq", *(f"-o{each}" for each in options), *words], cwd=folder, check=True)
    subprocess.run(["dpkg-deb", "-x", next(folder.glob("*.deb")), folder / "files"], check=True)
    return folder / "files"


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
