"""Negotiates the protocol version, and encodes and decodes messages in that version.

During an upgrade, the nodes run different versions of Kvorum, but all must be able to write to the store. So
each node announces the oldest and the newest protocol version that it supports, in its ``State`` message. The
nodes that write together use the newest version that they all support. A cluster therefore switches to a new
protocol version when its last node is upgraded, and switches back if a node is downgraded.

Some messages can be sent before the nodes have agreed on a version. They are listed in
``_HANDSHAKE_MESSAGES``, and always use version 3.

To introduce a protocol version, add its format to ``FORMATS``. Keep the oldest version as long as users may
upgrade from a release that supports nothing newer.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from kvorum.store.protocol import frames, messages
from kvorum.store.protocol.messages import Message, State


@dataclass(frozen=True, slots=True)
class Format:
    """Encodes and decodes the messages of one version. ``decode`` raises ``ValueError`` for damaged data."""

    encode: Callable[[Message], bytes]
    decode: Callable[[bytes], Message]


HANDSHAKE_VERSION = 3
"""The protocol version for messages that are sent before the members have agreed on a version. This number
must never change.
"""
_HANDSHAKE_MESSAGES = (messages.State, messages.Votes, messages.Publish)
_HANDSHAKE_FORMAT = Format(messages.encode, messages.decode)
FORMATS: Mapping[int, Format] = {3: _HANDSHAKE_FORMAT}
"""Maps each supported protocol version to its format. The version numbers must be consecutive."""


class UnknownVersion(ValueError):
    """A frame has a ``version`` that this member does not speak."""

    def __init__(self, version: int) -> None:
        super().__init__(f"this node does not support version {version} of the store's protocol")
        self.version = version


class Wire:
    """Encodes and decodes the messages of one member."""

    def __init__(self, package: str = "", formats: Mapping[int, Format] = FORMATS) -> None:
        """Start with the oldest protocol version in ``formats``.

        ``package`` is this node's version of Kvorum. Error messages on other nodes may show it.
        """
        self.package = package
        self.versions = min(formats), max(formats)
        self._formats = {HANDSHAKE_VERSION: _HANDSHAKE_FORMAT, **formats}
        self._assembly = frames.Assembly()
        self.use(self.versions[0])

    def use(self, version: int) -> None:
        """Send messages in ``version`` from now on."""
        self.version = version
        self._encode = self._formats[version].encode

    def reset(self) -> None:
        """Drop incomplete messages. Called at every membership change."""
        self._assembly.reset()

    def frames(self, message: Message) -> tuple[bytes, ...]:
        """Returns the frames that carry ``message``, in order."""
        if isinstance(message, _HANDSHAKE_MESSAGES):
            return frames.split(_HANDSHAKE_FORMAT.encode(message), HANDSHAKE_VERSION)
        return frames.split(self._encode(message), self.version)

    def decode(self, sender: int, frame: bytes) -> Message | None:
        """Returns the message if ``frame`` completes it, else ``None``.

        Each frame names its protocol version, so a frame can still be decoded after the members have switched
        to another version. Raises ``UnknownVersion`` for an unsupported version, and ``ValueError`` for
        damaged data.
        """
        wire_format = self._format_of(frame)
        data = self._assembly.add(sender, frame)
        return None if data is None else wire_format.decode(data)

    def decode_whole(self, frame: bytes) -> Message:
        """Returns the message in ``frame``, which must be the message's only frame.

        Raises the same errors as ``decode``. Also raises ``ValueError`` if the frame contains only a part of
        a message.
        """
        return self._format_of(frame).decode(frames.unwrap_single(frame))

    def _format_of(self, frame: bytes) -> Format:
        wire_format = self._formats.get(frame[0]) if frame else _HANDSHAKE_FORMAT
        if wire_format is None:
            raise UnknownVersion(frame[0])
        return wire_format


def common_version(states: Mapping[int, State]) -> int:
    """Returns the newest version that all members speak, or 0 if they have none in common."""
    newest = min(state.versions[1] for state in states.values())
    return newest if newest >= max(state.versions[0] for state in states.values()) else 0


def incompatible_message(states: Mapping[int, State]) -> str:
    """Returns the error message for members that share no protocol version.

    The message names the nodes to upgrade.
    """
    latest = max(states.values(), key=lambda state: (state.versions, state.name))
    old = [state for _, state in sorted(states.items()) if state.versions[1] < latest.versions[0]]
    names = ", ".join(f"{state.name} (now {state.package})" for state in old)
    return (
        "the nodes' versions of Kvorum are too different to make changes together; upgrade the package "
        f"'kvorum' on {names} to the version of {latest.name}, {latest.package}"
    )
