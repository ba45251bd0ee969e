"""Tests that the code of an error reaches the client, also through other nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, NoQuorum, ParameterError
from kvorum.server import peers, replies

if TYPE_CHECKING:
    from server_fixtures import Cluster


async def test_answers_have_codes_beside_their_messages(cluster: Cluster) -> None:
    async def get(path: str, headers: dict[str, str]) -> Any:
        async with cluster.client.get(f"{cluster.n1.url}/api2/json{path}", headers=headers) as answer:
            return await answer.json()

    headers = await cluster.login()
    assert await get("/cluster/tasks", {}) == {
        "data": None,
        "message": "No ticket\n",
        "cause": {"code": "session-expired", "values": {}},
    }
    forwarded = await get("/nodes/n2/tasks?limit=-1&nothing=1", headers)
    assert (forwarded["cause"]["code"], set(forwarded["errors"])) == (
        "invalid-parameters",
        {"limit", "nothing"},
    )
    assert forwarded["causes"] == {"limit": {"code": "too-small", "values": {"minimum": "0"}}}
    lost = await get("/nodes/gone/tasks/UPID:gone:00000001:00000001:00000001:x::root@pam:/status", headers)
    assert lost["cause"] == {"code": "node-unreachable", "values": {"node": "gone"}}


@pytest.mark.parametrize(
    "error",
    [
        KvorumError("no code"),
        NoQuorum("no quorum"),
        KvorumError("locked").because(ErrorCode.GUEST_LOCKED, vmid=100, lock="backup"),
        ParameterError({"scsi0": "off"}).because(ErrorCode.STORAGE_DISABLED, storage="nas"),
    ],
)
def test_a_node_that_calls_another_raises_an_error_that_gives_the_same_answer(error: KvorumError) -> None:
    body = replies.failure(error, "json").body
    assert isinstance(body, bytes)
    with pytest.raises(KvorumError) as raised:
        peers._data("n2", error.code, "", body)
    assert replies.failure(raised.value, "json").body == body
