"""Orders, installs and revokes the certificate of this node's web page.

The certificate replaces ``pveproxy-ssl.pem`` together with its key, in one transaction. pveproxy takes it for
each new connection, and open connections go on. Connections between nodes never use it.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import shutil
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from kvorum.api.declaration import TaskLog
from kvorum.cluster.keys.page_certificate import OWN
from kvorum.core import clock, durable
from kvorum.core.connection_errors import describe_unexpected
from kvorum.core.errors import Conflict, KvorumError, NoQuorum, ParameterError
from kvorum.core.task_lines import result
from kvorum.node.acme import accounts, dns_challenge, http_challenge, request
from kvorum.node.acme.authority import Authority, connected, new_key
from kvorum.node.acme.renewal import Attempt, Installed
from kvorum.node.acme.retry_after import Busy
from kvorum.node.certificates import check_pair
from kvorum.store import Edit, File, Store, edit_files

logger = logging.getLogger(__name__)

_LONGEST_COMMON_NAME = 64
"""RFC 5280, appendix A."""

OpenPort = Callable[[], contextlib.AbstractAsyncContextManager[None]]


class Certificates:
    """Changes this node's certificate, one operation at a time.

    ``state`` is the file for the last attempt. ``scratch`` is a folder in memory for the DNS scripts.
    ``on_change`` is called after each operation. ``open_port`` lets the CA through the firewall.
    """

    def __init__(
        self, store: Store, state: Path, scratch: Path, on_change: Callable[[], None], open_port: OpenPort
    ) -> None:
        self._open_port = open_port
        self._store, self._state, self._scratch, self._on_change = store, state, scratch, on_change
        self._busy = asyncio.Lock()
        self.last = Attempt()

    def recover(self) -> None:
        """Read the last attempt, and remove what a crash has left of it. Blocks on the disk."""
        shutil.rmtree(self._scratch, ignore_errors=True)
        with contextlib.suppress(OSError, msgspec.DecodeError):
            self.last = msgspec.json.decode(self._state.read_bytes(), type=Attempt)

    @property
    def path(self) -> str:
        """The path of the certificate and its key in the store, without their suffixes."""
        return f"nodes/{self._store.node}/{OWN}"

    @property
    def file(self) -> File | None:
        """The node's custom certificate."""
        return self._store.read(f"{self.path}.pem")

    @property
    def installed(self) -> Installed | None:
        """The facts of the node's custom certificate, if it has a valid one."""
        return Installed.of(file.data) if (file := self.file) else None

    def check_ready(self) -> None:
        """Raise ``KvorumError`` unless an operation can begin."""
        if self._busy.locked():
            raise Conflict(
                f"another task is changing the certificate of node '{self._store.node}'; wait for it"
            )
        if not self._store.membership.quorate:
            raise NoQuorum("this node has no quorum, so it could not save a change of its certificate")

    async def order(self, log: TaskLog, who: str) -> None:
        """Get a certificate for the node's domains, and install it. A failure keeps the present one."""
        async with self._operation():
            before, installed = self.file, self.installed
            await self._note(self.last.next(int(time.time()), installed), is_running=True)
            try:
                wanted = await request.collect(self._store)
                replaces = installed.id if installed else ""
                chain, key = await _issue(self._store, wanted, replaces, self._scratch, self._open_port, log)
                await self._replace(before, {"pem": chain, "key": key}, who)
            except (Exception, asyncio.CancelledError) as error:
                is_stop = isinstance(error, asyncio.CancelledError)
                reason = "its task was stopped" if is_stop else describe_unexpected(error).rstrip(".")
                not_before = int(time.time()) + error.retry_s if isinstance(error, Busy) else 0
                await self._note(replace(self.last, error=reason, not_before=not_before))
                raise
            await self._note(replace(self.last, error=""))
            log.line(
                result("The web page uses the new certificate from now on. The node renews it by itself.")
            )

    async def revoke(self, account: accounts.Account, file: File, log: TaskLog, who: str) -> None:
        """Revoke the node's certificate ``file``, and delete it."""
        async with self._operation():
            async with connected(self._store, account.directory, log) as authority:
                await authority.log_in(account)
                await authority.call("revoke the certificate", "revoke", file.text)
            log.line(result("The CA has revoked the certificate."))
            await self._replace(file, {}, who)
            log.line("The web page uses a generated certificate again.")

    @contextlib.asynccontextmanager
    async def _operation(self) -> AsyncIterator[None]:
        self.check_ready()
        try:
            async with self._busy:
                yield
        finally:
            self._on_change()

    async def _replace(self, before: File | None, texts: Mapping[str, str], who: str) -> None:
        def change(edit: Edit) -> None:
            now = edit.original(f"{self.path}.pem")
            if (now and now.data) != (before and before.data):
                raise Conflict("somebody has changed the node's certificate meanwhile, and that change stays")
            for suffix in ("key", "pem"):
                if texts:
                    edit.write(f"{self.path}.{suffix}", texts[suffix])
                else:
                    edit.delete(f"{self.path}.{suffix}")

        await edit_files(self._store, change, who=who)

    async def _note(self, attempt: Attempt, *, is_running: bool = False) -> None:
        """Remember an attempt. A running one is saved as failed, because only a crash leaves that record."""
        self.last = attempt
        saved = replace(attempt, error="pvedaemon ended during the order") if is_running else attempt
        try:
            await durable.in_thread(durable.write, self._state, msgspec.json.encode(saved))
        except OSError as error:  # a full disk must not let the certificate expire
            logger.warning("can't save the state of the certificate's renewal: %s", error)


async def _issue(
    store: Store, wanted: request.Request, replaces: str, scratch: Path, open_port: OpenPort, log: TaskLog
) -> tuple[str, str]:
    """Returns a new certificate with its chain, and its key, both in PEM form."""
    for warning in wanted.warnings:
        log.warn(warning)
    key, key_text = new_key()
    types = {each.name: "dns-01" if each.plugin in wanted.scripts else "http-01" for each in wanted.domains}
    log.line(f"Ordering a certificate for {', '.join(types)}")
    async with connected(store, wanted.account.directory, log) as authority:
        await authority.log_in(wanted.account)
        proofs = await authority.call("order a certificate", "order", _csr(key, list(types)), types, replaces)
        # One domain after the other, because some providers keep only one TXT record for a name.
        for domain in wanted.domains:
            if domain.name not in proofs:
                log.line(f"The CA still accepts the last validation of {domain.name}")
                continue
            path, value = proofs[domain.name]
            if script := wanted.scripts.get(domain.plugin):
                async with dns_challenge.record(script, domain.record, value, scratch, log):
                    log.line(f"Waiting {script.plugin.delay_s} s for the record to reach all name servers")
                    await clock.sleep(script.plugin.delay_s)
                    await _validate(authority, domain.name, log)
            else:
                async with http_challenge.serving({path: value}), open_port():
                    log.line(f"Waiting for the CA to reach {domain.name} on port {http_challenge.PORT}")
                    await _validate(authority, domain.name, log)
        chain = await authority.call("get the certificate", "finalize")
    try:
        check_pair(chain.encode(), key_text.encode())
    except ParameterError:
        raise KvorumError("the CA has not sent a certificate for the node's new key") from None
    return chain, key_text


async def _validate(authority: Authority, name: str, log: TaskLog) -> None:
    await authority.call(f"validate {name}", "validate", name)
    log.line(f"The CA has validated {name}")


def _csr(key: ec.EllipticCurvePrivateKey, names: Sequence[str]) -> str:
    common = [name for name in names if len(name) <= _LONGEST_COMMON_NAME][:1]
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name) for name in common])
    builder = x509.CertificateSigningRequestBuilder(subject).add_extension(
        x509.SubjectAlternativeName([x509.DNSName(name) for name in names]), critical=not common
    )
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()
