"""Builds TLS contexts from the certificates in the store. A changed certificate takes effect at once.

Private keys are passed from the store to OpenSSL in memory, without a temporary file on disk.
"""

from __future__ import annotations

import logging
import os
import ssl
from collections.abc import Sequence

from kvorum.core import linux
from kvorum.core.errors import KvorumError
from kvorum.server.node_addresses import listed_nodes
from kvorum.server.plain_http import Connection, RedirectingContext
from kvorum.store import File, Store

log = logging.getLogger(__name__)

PAGE = ("pveproxy-ssl", "former-ssl")
"""The base names of the certificate files for the web interface, in order of preference.

If neither file is usable, the web interface uses the node's own certificate.
"""


class Certificates:
    """Creates TLS contexts, and caches each until its files change."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._cache: dict[str, tuple[tuple[tuple[str, bytes], ...], ssl.SSLContext]] = {}
        self._page_context: ssl.SSLContext | None = None

    def page(self) -> ssl.SSLContext:
        """Returns the TLS context for the web page. Raises ``KvorumError`` if there is no certificate.

        The first usable certificate in this list is taken:

        1. The administrator's custom certificate, ``pveproxy-ssl.pem``.
        2. The certificate that this node had before it joined the cluster, ``former-ssl.pem``. It exists
           until the administrator switches to certificate 3, or until shortly before it expires.
        3. The node's certificate that the cluster's CA has signed.

        While the node joins or leaves a cluster, the store may have none of these. The method then returns
        the same context as last time.
        """
        for name in PAGE:
            path = f"nodes/{self._store.node}/{name}"
            files = [self._store.read(f"{path}.{suffix}") for suffix in ("pem", "key")]
            if files[0] is not None and files[1] is not None:
                try:
                    self._page_context = self._cached_server_context(name, [files[0], files[1]])
                    return self._page_context
                except ssl.SSLError:
                    continue  # keep the page reachable, so that the broken certificate can be replaced
        try:
            self._page_context = self.node()
        except KvorumError:
            if self._page_context is None:
                raise
        return self._page_context

    def node(self) -> ssl.SSLContext:
        """Returns the TLS context for connections from other nodes.

        It presents the node's certificate, which the cluster's CA has signed. Raises ``KvorumError`` if that
        certificate is missing.
        """
        return self._cached_server_context("node", self._node_files())

    def client(self) -> ssl.SSLContext:
        """Returns the TLS context for connections to other nodes.

        It trusts only the certificates of the current members, not everything that the cluster's CA has
        signed. So a removed node is rejected at once. Raises ``KvorumError`` if this node has no certificate.
        """
        own_files = self._node_files()
        member_certificates = [
            file
            for node in listed_nodes(self._store)
            if (file := self._store.read(f"nodes/{node}/pve-ssl.pem")) is not None
        ]
        files = [*own_files, *member_certificates]
        cached = self._cache.get("client")
        if cached is None or cached[0] != _cache_key(files):
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.minimum_version = ssl.TLSVersion.TLSv1_2
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the nodes' own certificates are trusted
            for file in member_certificates:
                context.load_verify_locations(cadata=file.text)
            _load(context, own_files[0], own_files[1])
            cached = self._cache["client"] = (_cache_key(files), context)
        return cached[1]

    def listener(self) -> ssl.SSLContext:
        """Returns the listener's TLS context, which picks each connection's certificate by server name (SNI).

        Raises ``KvorumError`` if there is no certificate yet.
        """
        self.page()
        context = RedirectingContext(ssl.PROTOCOL_TLS_SERVER)
        context.sslobject_class = Connection
        _set_up(context)
        node_server_name = f"{self._store.node}.nodes.kvorum"

        def choose(connection: ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> int | None:
            try:
                connection.context = self.node() if name == node_server_name else self.page()
            except KvorumError as error:  # the node is joining, or its files were removed
                log.info("refused a connection: %s", error)
                return ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
            return None

        context.sni_callback = choose
        return context

    def _node_files(self) -> list[File]:
        directory = f"nodes/{self._store.node}"
        files = [self._store.read(f"{directory}/pve-ssl.{suffix}") for suffix in ("pem", "key")]
        existing = [file for file in files if file is not None]
        if len(existing) < 2:
            raise KvorumError(
                f"'{directory}/pve-ssl.pem' or .key is missing: no certificate was "
                "created yet; see 'systemctl status pvedaemon'"
            )
        return existing

    def _cached_server_context(self, kind: str, files: Sequence[File]) -> ssl.SSLContext:
        cached = self._cache.get(kind)
        if cached is None or cached[0] != _cache_key(files):
            context = _server_context()
            _load(context, files[0], files[1])
            cached = self._cache[kind] = (_cache_key(files), context)
        return cached[1]


def _cache_key(files: Sequence[File]) -> tuple[tuple[str, bytes], ...]:
    """Returns the paths and contents of the files, for use as a cache key.

    The files' version numbers would not be enough. Joining a cluster replaces the store, and a different file
    may then have the same version number.
    """
    return tuple((file.path, file.data) for file in files)


def _server_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    _set_up(context)
    return context


def _set_up(context: ssl.SSLContext) -> None:
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1"])


def _load(context: ssl.SSLContext, certificate: File, key: File) -> None:
    """Load a certificate and its key into ``context``.

    OpenSSL can only read them from a file, so they go through a memfd, which is never written to disk.
    """
    descriptor = linux.memfd_create("certificate")
    try:
        os.write(descriptor, certificate.data + b"\n" + key.data)
        context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)
