"""Tests both sides of NBD's handshake against each other."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvorum.storage.blocks.nbd_handshake import ALLOCATION, Refused, offer_exports, open_export


def shake(export: str, context: str) -> tuple[object, ...]:
    client, server = socket.socketpair()
    with server, ThreadPoolExecutor(1) as pool, client:
        offered = pool.submit(offer_exports, server, {"disk": 1 << 40}, 3)
        return *open_export(client, export, context), *offered.result()


@pytest.mark.parametrize("context", ["", ALLOCATION])
def test_only_a_context_brings_structured_replies(context: str) -> None:
    assert shake("disk", context) == (1 << 40, 3, "disk", bool(context))


@pytest.mark.parametrize(
    ("export", "context", "reason"), [("x", "", "no such disk"), ("disk", "y", "has no 'y'")]
)
def test_a_refusal_has_its_reason(export: str, context: str, reason: str) -> None:
    with pytest.raises(Refused, match=reason):
        shake(export, context)
