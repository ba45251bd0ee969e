"""Tests that the guest service cleans up after the previous daemon when it starts, and retries on failure."""

from __future__ import annotations

import asyncio
from pathlib import Path

from built import daemon_in
from driven_clock import hurry
from memory_store import MemoryStore

from kvorum.core.paths import Paths

HALF_MADE = '{"volume":"late:102/vm-102-disk-0.raw","file":""}'
UNFINISHED = '{"vmid":100,"purpose":"import","volumes":["late:100/vm-100-disk-0.raw"]}'


async def test_an_earlier_daemons_leftovers_are_removed_once_their_storage_is_available(
    tmp_path: Path,
) -> None:
    hurry(1000)
    paths, store = Paths.under(tmp_path), MemoryStore("n1")
    volumes = [tmp_path / f"late/images/{vmid}/vm-{vmid}-disk-0.raw" for vmid in (100, 102)]
    records = [paths.state / "half-made/a.json", paths.state / "unfinished/100-a.json"]
    for file, text in zip([*volumes, *records], ["", "", HALF_MADE, UNFINISHED], strict=True):
        file.parent.mkdir(parents=True)
        file.write_text(text)
    async with daemon_in(tmp_path, store).running():
        assert all(file.exists() for file in [*volumes, *records])
        await store.write("storage.cfg", f"dir: late\n\tpath {tmp_path}/late\n\tcontent images\n")
        async with asyncio.timeout(10):
            while any(file.exists() for file in [*volumes, *records]):
                await asyncio.sleep(0.01)
