"""Tests the socket protocol between pve-cluster and the other daemons across package versions."""

from __future__ import annotations

import asyncio
from pathlib import Path

import msgspec
import pytest

from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.store import StoreClient, api
from kvorum.store.daemon import running_store
from kvorum.store.ipc import messages

FIRST = {
    messages.Hello: (1, "mark"),
    messages.Transact: (2, "id operations expect who timeout"),
    messages.PublishValue: (3, "id key value ttl keep"),
    messages.Adopt: (4, "id"),
    messages.ReadHistory: (5, "id path number most"),
    messages.Hold: (6, "id name owner seconds"),
    messages.Welcome: (1, "node version mark"),
    messages.Snapshot: (2, "last version mark files directories"),
    messages.Changes: (3, "version mark changes"),
    messages.Members: (4, "membership"),
    messages.Value: (5, "node key value ttl"),
    messages.Reply: (6, "id version error text"),
    messages.History: (7, "id revisions"),
    messages.Leased: (8, "id until"),
    messages.Holders: (9, "owners"),
    messages.Revision: (None, "number time version who node size before"),
    api.File: (None, "path data version mtime"),
    api.Change: (None, "version path file directory"),
    api.Member: (None, "name nodeid address online votes"),
    api.Membership: (None, "cluster members quorate version reason config_version adoptable"),
    api.Expect: (None, "path version digest"),
}
"""The messages and fields that every release sends and understands. Never change them."""


@pytest.mark.parametrize("kind", FIRST, ids=lambda kind: kind.__name__)
def test_messages_grow_only_by_fields_that_an_older_package_may_leave_out(kind: type[msgspec.Struct]) -> None:
    tag, fields = FIRST[kind]
    first = tuple(fields.split())
    assert kind.__struct_config__.tag == tag
    assert kind.__struct_encode_fields__[: len(first)] == first
    assert all(
        not field.required for field in msgspec.structs.fields(kind) if field.encode_name not in first
    ), "an older package leaves it out"


def array(*values: object) -> bytes:
    data = msgspec.msgpack.encode(values)
    return len(data).to_bytes(4, "big") + data


async def test_a_request_of_a_newer_package_is_refused_and_the_connection_goes_on(tmp_path: Path) -> None:
    paths = Paths.under(tmp_path)
    async with running_store(paths, node="n1", fuse=False, corosync=False):
        reader, writer = await asyncio.open_unix_connection(paths.store_socket)
        writer.write(array(99, 7, "new") + array(3, 8, "key", b"value", 9.0, False, "a new field"))
        answers = [messages.server_decoder.decode(await messages.read_frame(reader)) for _ in range(2)]
        writer.close()
    refused, done = answers
    assert refused.id == 7 and refused.error == "error" and "restart pve-cluster" in refused.text
    assert (done.id, done.error) == (8, "")


async def test_a_client_skips_messages_of_a_newer_pve_cluster(tmp_path: Path) -> None:
    greeted, ended = asyncio.Event(), asyncio.Event()

    async def newer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        assert isinstance(messages.client_decoder.decode(await messages.read_frame(reader)), messages.Hello)
        assert not greeted.is_set(), "the client reconnected"
        greeted.set()
        members = api.Membership(None, (api.Member("n1", 0, "::1", True),), True, 1)
        writer.write(array(1, "n1", 5, b"", "a new field") + array(42, {"of": "a new kind"}))
        writer.write(messages.frame(messages.Members(members)))
        request = messages.client_decoder.decode(await messages.read_frame(reader))
        assert isinstance(request, messages.Adopt)
        writer.write(array(6, request.id, 0, "an error of a new kind", "no"))
        await reader.read()
        writer.close()
        await writer.wait_closed()
        ended.set()

    socket_path = tmp_path / "socket"
    async with await asyncio.start_unix_server(newer, socket_path):
        async with StoreClient(socket_path) as client:
            assert client.node == "n1" and client.membership.quorate
            with pytest.raises(KvorumError, match="no"):
                await client.adopt()
        await asyncio.wait_for(ended.wait(), 5)


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x90", b"\x92\x01", b"\x01", b"\x91\xa1x", b"\x92\x02\x05"])
def test_garbage_is_not_taken_for_a_newer_package(data: bytes) -> None:
    for read in (messages.read_client_message, messages.read_server_message):
        with pytest.raises(msgspec.MsgspecError):
            read(data)
