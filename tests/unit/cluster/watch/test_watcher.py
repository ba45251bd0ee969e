"""Tests over real TLS that a node monitors its links and its peers' clocks, and reports each change once."""

from __future__ import annotations

import datetime
import ssl
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web

from kvorum.api.declaration import Context, NoParameters
from kvorum.cluster.keys import certificates
from kvorum.cluster.keys.node_files import CA, CA_KEY
from kvorum.cluster.methods.link_status import LinksRow, link_status
from kvorum.cluster.status.links import Key, LinkStats
from kvorum.cluster.watch import watcher
from kvorum.cluster.watch.report import KEY, Report, decode, encode, warnings
from kvorum.cluster.watch.watcher import Watcher
from kvorum.store import Member, Membership
from kvorum.store.corosync import CorosyncGone

N1, N2 = Member("n1", 1, "127.0.0.1", True), Member("n2", 2, "127.0.0.1", True)


class Counters:
    """Fakes Corosync's link counters."""

    def __init__(self) -> None:
        self.lost, self.connected, self.gone, self.pings = 0.0, True, False, 0

    def __call__(self, keys: list[Key]) -> dict[Key, LinkStats]:
        if self.gone:
            raise CorosyncGone("cmap_initialize", "CS_ERR_LIBRARY", "corosync does not run")
        return {
            key: LinkStats(self.connected, 300, self.pings, round(self.pings * (1 - self.lost)), 0)
            for key in keys
        }


class Clock:
    """The state of n2's fake clock endpoint."""

    def __init__(self) -> None:
        self.ahead, self.requests, self.port = 0.0, 0, 0


@pytest.fixture
async def two(ctx: Context, tmp_path: Path) -> AsyncIterator[tuple[Context, Clock]]:
    """Yields n1's context and n2's fake clock. n2 answers at 127.0.0.1 with a certificate of the cluster."""
    store = ctx.store
    store.set_membership(Membership("home", (N1, N2), quorate=True, version=2, config_version=1))
    authority, key = store.read(CA), store.read(CA_KEY)
    assert authority and key
    pair = certificates.make_node(
        certificates.Pair(authority.data, key.data), "n2", "n2", ["127.0.0.1"],
        datetime.datetime.now(datetime.UTC),
    )  # fmt: skip
    await store.write("nodes/n2/pve-ssl.pem", pair.certificate.decode())
    (tmp_path / "n2.pem").write_bytes(pair.certificate + pair.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "n2.pem")
    clock = Clock()

    async def answer(request: web.Request) -> web.Response:
        clock.requests += 1
        return web.json_response({"data": time.time() + clock.ahead})

    app = web.Application()
    app.router.add_get(watcher.CLOCK, answer)
    runner = web.AppRunner(app)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context)
    await site.start()
    clock.port = runner.addresses[0][1]
    yield ctx, clock
    await runner.cleanup()


async def published_row(ctx: Context) -> LinksRow:
    return await link_status(ctx, NoParameters())


async def test_links_and_clocks_are_published_to_all_nodes(two: tuple[Context, Clock]) -> None:
    ctx, clock = two
    counters = Counters()
    watcher = Watcher(ctx.store, lambda text: None, read_stats=counters, port=clock.port)
    assert (await published_row(ctx))["silent"] == ["n1", "n2"]
    await watcher.check_once(0)
    counters.pings = 40
    await watcher.check_once(10)
    row = await published_row(ctx)
    (link,) = row["links"]
    assert link["node"] == "n1" and link["to"] == "n2" and link["connected"] and link["loss_percent"] == 0.0
    assert link["address"] == "10.0.0.1" and link["latency_us"] == 300
    (peer_clock,) = row["clocks"]
    assert peer_clock["to"] == "n2" and abs(peer_clock["ahead_ms"]) <= peer_clock["unsure_ms"] + 1
    assert row["warnings"] == [] and row["silent"] == ["n2"]
    assert clock.requests == 3  # once a minute, however often the links are checked


async def test_a_problem_and_its_end_are_each_reported_once(two: tuple[Context, Clock]) -> None:
    ctx, clock = two
    counters, notes = Counters(), []
    clock.ahead = 300
    watcher = Watcher(ctx.store, notes.append, read_stats=counters, port=clock.port)
    counters.connected = False
    for at in (0, 10, 20):
        await watcher.check_once(at)
    assert len(notes) == 2
    assert any(note.startswith("Link 0 between n1 and n2 is down") for note in notes)
    assert any(note.startswith("The clocks of n1 and n2 differ by 300 s") for note in notes)
    assert [w["kind"] for w in (await published_row(ctx))["warnings"]] == ["clock-apart", "link-down"]
    counters.connected, clock.ahead = True, 0.0
    await watcher.check_once(60)
    await watcher.check_once(70)
    assert notes[2:] == ["resolved: n1, n2 (clock-apart)", "resolved: link 0 between n1 and n2 (link-down)"]
    assert (await published_row(ctx))["warnings"] == []


async def test_an_unlisted_peer_is_not_trusted(
    two: tuple[Context, Clock], caplog: pytest.LogCaptureFixture
) -> None:
    ctx, clock = two
    listed = ctx.store.read("nodes/n1/pve-ssl.pem")
    assert listed is not None
    await ctx.store.write("nodes/n2/pve-ssl.pem", listed.text)  # n2's certificate is signed but not listed
    report = await Watcher(ctx.store, lambda text: None, read_stats=Counters(), port=clock.port).check_once(0)
    assert report.clocks == () and clock.requests == 0


async def test_without_corosync_no_links_are_reported(two: tuple[Context, Clock]) -> None:
    ctx, clock = two
    counters = Counters()
    watcher = Watcher(ctx.store, lambda text: None, read_stats=counters, port=clock.port)
    await watcher.check_once(0)
    counters.gone = True
    assert (await watcher.check_once(10)).links == ()
    counters.gone = False
    assert len((await watcher.check_once(20)).links) == 1


async def test_both_ends_of_a_link_make_one_warning(two: tuple[Context, Clock]) -> None:
    ctx, clock = two
    counters = Counters()
    counters.connected = False
    report = await Watcher(ctx.store, lambda text: None, read_stats=counters, port=clock.port).check_once(0)
    both = decode({"n1": encode(report), "n2": encode(report), "n3": b"of another version"})
    assert set(both) == {"n1", "n2"}
    assert len(warnings(both)) == 1
    assert decode({"n1": encode(Report())}) == {"n1": Report()}
    assert ctx.store.published(KEY)
