"""Sends heartbeats as encrypted datagrams between the nodes, on every link, without Corosync or pve-cluster.

A datagram is a random 12-byte nonce followed by the encrypted heartbeat. The cipher is AES-256-GCM, and all
nodes share the key in ``priv/ha.key``. A replayed datagram has no effect, because heartbeats are numbered and
a node accepts each number only once.

While the key is being renewed, a node has two keys. The node then sends each heartbeat once with each key,
and accepts both keys (see ``kvorum.cluster.keys.heartbeat_key``).
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import os
import socket
from collections.abc import Callable, Iterable

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

log = logging.getLogger(__name__)

PORT = 5414
"""The UDP port of heartbeats. The store's datagrams use 5413."""
_NONCE_BYTES = 12
_DATAGRAM_BYTES = 65536
_BATCH = 256


class Datagrams:
    """This node's sockets, one for each link."""

    def __init__(self, on_data: Callable[[bytes], None]) -> None:
        """Start without sockets. ``on_data`` is called with the decrypted content of each datagram."""
        self._on_data = on_data
        self._sockets: dict[str, socket.socket] = {}
        self._ciphers: dict[bytes, AESGCM] = {}

    def use_keys(self, keys: Iterable[bytes]) -> None:
        """Send and accept datagrams with these keys, and with no others."""
        self._ciphers = {key: self._ciphers.get(key) or AESGCM(key) for key in keys}

    def open(self, addresses: Iterable[str]) -> bool:
        """Listen on these local addresses, and close all other sockets.

        Unusable addresses are skipped. Returns whether all addresses were usable.
        """
        local_addresses = set(addresses)
        for address in self._sockets.keys() - local_addresses:
            self._close(address)
        for address in local_addresses - self._sockets.keys():
            try:
                self._sockets[address] = _bind(address)
            except OSError as error:
                log.debug("can't receive heartbeats at %s: %s", address, error)
                continue
            asyncio.get_running_loop().add_reader(self._sockets[address].fileno(), self._on_readable, address)
        return local_addresses == self._sockets.keys()

    def close(self) -> None:
        """Close all sockets."""
        for address in list(self._sockets):
            self._close(address)

    def send(self, data: bytes, routes: Iterable[tuple[str, str]]) -> None:
        """Send ``data`` over each (local address, remote address) route. Failed sends are not retried."""
        datagrams = [_encrypt(cipher, data) for cipher in self._ciphers.values()]
        for (local, remote), datagram in itertools.product(routes, datagrams):
            if local in self._sockets:
                try:
                    self._sockets[local].sendto(datagram, (remote, PORT))
                except OSError as error:
                    log.debug("can't send a heartbeat to %s: %s", remote, error)

    def _close(self, address: str) -> None:
        old = self._sockets.pop(address)
        asyncio.get_running_loop().remove_reader(old.fileno())
        old.close()

    def _on_readable(self, address: str) -> None:
        for _ in range(_BATCH):
            try:
                datagram = self._sockets[address].recv(_DATAGRAM_BYTES)
            except (OSError, KeyError):
                return
            nonce, ciphertext = datagram[:_NONCE_BYTES], datagram[_NONCE_BYTES:]
            for cipher in self._ciphers.values():
                with contextlib.suppress(InvalidTag, ValueError):
                    self._on_data(cipher.decrypt(nonce, ciphertext, None))


def _encrypt(cipher: AESGCM, data: bytes) -> bytes:
    nonce = os.urandom(_NONCE_BYTES)
    return nonce + cipher.encrypt(nonce, data, None)


def _bind(address: str) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK)
    try:
        sock.bind((address, PORT))
    except OSError:
        sock.close()
        raise
    return sock
