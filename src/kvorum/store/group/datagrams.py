"""Sends encrypted UDP datagrams between the store daemons of a cluster's nodes, bypassing Corosync.

The store prefers datagrams because each Corosync message costs processor time on every node. A datagram may
be reordered, repeated or lost. The modules ``protocol.datagram_sequencer`` and ``protocol.acks`` handle these
cases.

Each node listens at the address of its first Corosync link, and encrypts its datagrams with a key of its own.
It announces the address and the key through Corosync, whose messages are encrypted. The node generates a new
key at each membership change, and receivers accept only the current key. So a former member's datagrams are
rejected. A datagram does not name its receiver, so it is encrypted only once for all receivers.

A datagram consists of the sender's node id (4 bytes), a counter (8 bytes), and the message encrypted with
AES-256-GCM. The first 12 bytes serve as the nonce. The counter never repeats under the same key, as NIST SP
800-38D, 8.2.1 requires.
"""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import socket
import struct
from collections.abc import Callable, Iterable, Mapping

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

log = logging.getLogger(__name__)

PORT = 5413
"""The UDP port. Corosync's own links use 5405 to 5412."""
_DATAGRAM_BYTES = 65536
_HEADER = struct.Struct("!IQ")
_BATCH = 64
_BUFFER_BYTES = 1 << 20


class PeerAddress(msgspec.Struct, frozen=True, array_like=True):
    """A node's IP address and port, and the key with which the node encrypts its datagrams."""

    address: str
    port: int
    key: bytes


class DatagramTransport:
    """The socket of one node. Call all methods from the event loop's thread."""

    def __init__(self, nodeid: int, on_datagram: Callable[[int, bytes], None]) -> None:
        """Create the transport. It has no socket until ``open`` is called.

        ``on_datagram(node id, message)`` is called for each datagram that arrives. The call comes from the
        event loop, never from within a public method of this class.
        """
        self._nodeid = nodeid
        self._on_datagram = on_datagram
        self._loop = asyncio.get_running_loop()
        self._socket: socket.socket | None = None
        self._cipher = AESGCM(_new_key())
        self._send_counter = 0
        """The counter in the header of the last datagram sent. It is part of the encryption nonce."""
        self._members: dict[int, tuple[tuple[str, int], AESGCM]] = {}

    def open(self, host: str, port: int = PORT) -> None:
        """Listen at an address or name of this node. Raises ``OSError`` if that fails."""
        family, _, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)[0]
        udp_socket = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK)
        try:
            for buffer in (socket.SO_RCVBUF, socket.SO_SNDBUF):
                udp_socket.setsockopt(socket.SOL_SOCKET, buffer, _BUFFER_BYTES)
            udp_socket.bind(address)
        except OSError:
            udp_socket.close()
            raise
        self._socket = udp_socket
        self._loop.add_reader(udp_socket.fileno(), self._on_readable)

    def close(self) -> None:
        """Stop listening."""
        if self._socket is not None:
            self._loop.remove_reader(self._socket.fileno())
            self._socket.close()
            self._socket = None

    def rotate_key(self) -> bytes:
        """Generate a new key, and forget the other members' addresses and keys.

        Call this at each membership change. Returns this node's address and the new key as an encoded
        ``PeerAddress``, to be sent to the other members. Returns empty bytes if the socket is not open.
        """
        self._members = {}
        if self._socket is None:
            return b""
        key = _new_key()
        self._cipher = AESGCM(key)
        address, port = self._socket.getsockname()[:2]
        return msgspec.msgpack.encode(PeerAddress(address, port, key))

    def set_peers(self, peers: Mapping[int, bytes]) -> None:
        """Set the peers. ``peers`` maps each member's node id to its encoded address and key."""
        self._members = {}
        for nodeid, encoded in peers.items():
            try:
                peer = msgspec.msgpack.decode(encoded, type=PeerAddress)
                ipaddress.ip_address(peer.address.partition("%")[0])
                self._members[nodeid] = (peer.address, peer.port), AESGCM(peer.key)
            except (msgspec.MsgspecError, ValueError) as error:
                log.warning("can't send datagrams to node id %d: %s", nodeid, error)

    def send(self, receivers: Iterable[int], message: bytes) -> None:
        """Send a datagram to each of these members. If a send would block or fails, that copy is dropped."""
        if self._socket is None:
            return
        self._send_counter += 1
        header = _HEADER.pack(self._nodeid, self._send_counter)
        datagram = header + self._cipher.encrypt(header, message, None)
        for member in receivers:
            if member in self._members:
                try:
                    self._socket.sendto(datagram, self._members[member][0])
                except (OSError, OverflowError) as error:
                    log.debug("lost a datagram to node id %d: %s", member, error)

    def _on_readable(self) -> None:
        for _ in range(_BATCH):
            if self._socket is None:
                return
            try:
                datagram = self._socket.recv(_DATAGRAM_BYTES)
            except BlockingIOError:
                return
            except OSError as error:
                log.debug("can't receive a datagram: %s", error)
                return
            self._decrypt(datagram)

    def _decrypt(self, datagram: bytes) -> None:
        header = datagram[: _HEADER.size]
        if len(header) < _HEADER.size:
            return
        sender, _ = _HEADER.unpack(header)
        if sender not in self._members:
            return
        try:
            message = self._members[sender][1].decrypt(header, datagram[_HEADER.size :], None)
        except InvalidTag:
            return
        self._on_datagram(sender, message)


def _new_key() -> bytes:
    return AESGCM.generate_key(256)
