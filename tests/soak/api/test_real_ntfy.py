"""Sends notifications to ntfy's own server, and reads them as a phone does."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import pytest
from metrics_world import ask, eventually, free_port, started
from unit.notifications.test_presets import FAILED, MARKUP, Node

from kvorum.notifications import presets
from kvorum.notifications.errors import LoginRefused, Refused
from kvorum.notifications.model import Notification

NTFY = shutil.which("ntfy", path=Path(__file__).parents[3] / "build/servers/bin")
TOPIC = "kvorum-x7Qp2m"
pytestmark = pytest.mark.skipif(not NTFY, reason="needs ntfy, which 'make soak-tools' gets with micromamba")


class Server(NamedTuple):
    url: str
    token: str

    async def messages(self) -> list[dict[str, Any]]:
        login = {"Authorization": f"Bearer {self.token}"}
        async with aiohttp.request("GET", f"{self.url}/{TOPIC}/json?poll=1", headers=login) as answer:
            return [json.loads(line) for line in (await answer.text()).splitlines()]


@pytest.fixture
async def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Server]:
    """A server that only its one user may use."""
    port, config = free_port(), tmp_path / "server.yml"
    config.write_text(
        f'listen-http: "127.0.0.1:{port}"\nauth-file: {tmp_path}/users.db\nauth-default-access: deny-all\n'
    )
    monkeypatch.setenv("NTFY_CONFIG_FILE", str(config))
    monkeypatch.setenv("NTFY_PASSWORD", "long enough")

    async def ntfy(*arguments: str) -> str:
        command = [NTFY, *arguments]
        return await asyncio.to_thread(subprocess.check_output, command, stderr=subprocess.STDOUT, text=True)

    with started(tmp_path / "log", NTFY, "serve"):
        await eventually(lambda: ask(port, "/v1/health"))
        await ntfy("user", "add", "--role=admin", "anna")
        (token,) = re.findall(r"tk_\w+", await ntfy("token", "add", "anna"))
        yield Server(f"http://127.0.0.1:{port}", token)


async def test_ntfy_shows_any_text_as_it_is_and_takes_a_long_one_as_a_message(server: Server) -> None:
    await (node := Node()).add("ntfy", server=server.url, topic=TOPIC, token=server.token)
    await node.send(Notification(MARKUP, MARKUP, "error", 0, {}))
    fillers = ("x", "🎉", "<", "\\", "\n\x01", "_&")
    for filler in fillers:
        await node.send(Notification("ö" * 300, f"start{filler * 9000}end", "info", 0, {}))
    await node.send(Notification("Title", "", "unknown", 0, {}))

    first, *long, last = await server.messages()
    assert (first["title"], first["message"], first["priority"]) == (MARKUP, MARKUP, 4)
    assert [each["message"].endswith(presets.CUT) for each in long] == [True] * len(fillers)
    assert last["message"] == "Title"


@pytest.mark.parametrize(("login", "error"), [({}, Refused), ({"token": "tk_" + "a" * 29}, LoginRefused)])
async def test_a_missing_or_wrong_token_fails_with_ntfys_own_hint(
    server: Server, login: Any, error: Any
) -> None:
    await (node := Node()).add("ntfy", server=server.url, topic=TOPIC, **login)
    with pytest.raises(error, match="#authentication"):
        await node.send(FAILED)
    assert await server.messages() == []
