"""Tests that a failed connection is described in words, with real errors from servers on loopback."""

from __future__ import annotations

import ast
import asyncio
import base64
import json
import logging
import socket
import ssl
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

import aiohttp
import pytest

import kvorum
from kvorum.cluster.join.remote import RemoteNode, peer_fingerprint
from kvorum.core.connection_errors import describe, describe_unexpected, excerpt, url_secrets
from kvorum.core.errors import Unreachable
from kvorum.core.journal import SafeFormatter

OK = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 4\r\n\r\n"


@pytest.fixture
def closed_port() -> Iterator[int]:
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


@asynccontextmanager
async def answering(answer: bytes) -> AsyncIterator[int]:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(65536)
        writer.write(answer)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1]


async def failure(url: str, **options: Any) -> str:
    with pytest.raises((aiohttp.ClientError, ValueError)) as caught:
        async with aiohttp.ClientSession() as session, session.get(url, **options) as response:
            await response.json()
    return describe(caught.value)


@pytest.mark.parametrize(
    ("scheme", "answer", "expected"),
    [
        ("http", b"", "the connection ended before the answer was complete"),
        ("http", b"HTTP/1.1 200 OK\r\nServer: x\r\n", "the connection ended before the answer was complete"),
        ("http", OK + b"{", "the connection ended before the answer was complete"),
        ("http", OK + b"<h1>", "the answer is not JSON"),
        ("http", b"SSH-2.0-OpenSSH\r\n\r\n", "the answer is not valid HTTP"),
        ("https", b"", "the server closed the connection"),
        ("https", OK, "TLS failed ("),
    ],
)
async def test_a_wrong_answer_is_described(scheme: str, answer: bytes, expected: str) -> None:
    async with answering(answer) as port:
        assert (await failure(f"{scheme}://127.0.0.1:{port}/?token=secret")).startswith(expected)


async def test_a_refused_connection_is_described(closed_port: int) -> None:
    url = f"https://127.0.0.1:{closed_port}/"
    assert await failure(url, ssl=ssl.create_default_context()) == "Connection refused"
    proxy = f"http://user:secret@127.0.0.1:{closed_port}"
    assert await failure(url, proxy=proxy) == "can't connect to the proxy: Connection refused"


async def test_a_join_that_cannot_connect_says_what_to_check(closed_port: int) -> None:
    message = f"^can't connect to 127.0.0.1:{closed_port}: Connection refused; check the address"
    with pytest.raises(Unreachable, match=message):
        await peer_fingerprint("127.0.0.1", closed_port)
    with pytest.raises(Unreachable, match=message):
        async with RemoteNode("127.0.0.1", "password", ":".join(["AB"] * 32), port=closed_port):
            pass


def test_no_message_contains_the_text_of_an_aiohttp_error() -> None:
    offenders = []
    for path in Path(kvorum.__file__).parent.rglob("*.py"):
        if "aiohttp.Client" not in (source := path.read_text()):
            continue
        for handler in ast.walk(ast.parse(source)):
            if isinstance(handler, ast.ExceptHandler) and handler.name and handler.type:
                text = ast.unparse(handler)
                uses_text = f"{{{handler.name}}}" in text or f"str({handler.name})" in text
                if "aiohttp." in ast.unparse(handler.type) and uses_text:
                    offenders.append(f"{path.name}:{handler.lineno}")
    assert offenders == []


async def errors_that_know_a_secret() -> list[BaseException]:
    errors: list[BaseException] = [
        subprocess.CalledProcessError(1, ["mount", "-o", "password=MARK"]),
        subprocess.TimeoutExpired(["mount", "MARK"], 5),
        ValueError("Invalid URL https://example.com/botMARK/send"),
        KeyError("MARK"),
        RuntimeError("can't use http://u:MARK@proxy"),
    ]
    for answer, scheme in ((b"HTTP/1.1 403 MARK\r\n\r\n", "https"), (b"MARK\r\n\r\n", "http")):
        async with answering(answer) as port, aiohttp.ClientSession() as session:
            with pytest.raises(aiohttp.ClientError) as caught:
                url, proxy = f"{scheme}://127.0.0.1:{port}/MARK", f"http://u:MARK@127.0.0.1:{port}"
                await session.get(url, proxy=proxy)  # a traceback quotes this line
            errors.append(caught.value)
    mark = "MARK"
    with pytest.raises(ValueError, match=mark) as invalid:
        int(mark)
    return [*errors, invalid.value]


async def test_no_description_and_no_log_line_has_the_secret_of_an_error() -> None:
    for error in await errors_that_know_a_secret():
        assert "MARK" in repr(error)
        outer = RuntimeError("outer")
        outer.__cause__ = BaseExceptionGroup("group", [error])
        records = [
            {"msg": "failed: %s", "args": (error,)},
            {"msg": "failed", "exc_info": (RuntimeError, outer, None)},
            {"name": "asyncio", "msg": f"future: <Task finished exception={error!r}>"},
        ]
        lines = [SafeFormatter().format(logging.makeLogRecord(record)) for record in records]
        assert type(error).__name__ in lines[1]
        assert "MARK" not in " ".join([describe(error), describe_unexpected(error), *lines])


def test_an_excerpt_hides_a_secret_in_each_spelling_before_it_is_cut() -> None:
    secret = 'p@ss/"wörd'
    login = base64.b64encode(f"u:{secret}".encode()).decode()
    text = f"{secret}\n{quote(secret, safe='')} {json.dumps(secret)} Basic {login}\x1b"
    secrets = url_secrets(f"http://u:{quote(secret, safe='')}@proxy")
    assert excerpt(text, secrets) == '*** *** "***" Basic ***?'
    assert excerpt(text, secrets, limit=6) == "*** **…"
