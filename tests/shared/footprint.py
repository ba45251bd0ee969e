"""Measures what a cluster in one process holds: files, the store, memory, threads and QEMU's objects.

before = await measure(cluster)
await work(cluster)
assert not growth(before, await measure(cluster))
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import gc
import re
import sys
import tempfile
import threading
from collections import Counter, deque
from collections.abc import Iterator, Mapping
from pathlib import Path

import psutil
from three_nodes import ThreeNodes

from kvorum.core.memo import MemoEach, TextMemo
from kvorum.guests.lifecycle.manager import GuestManager

_CONTAINERS = (dict, list, set, deque)
_LRU_CACHE = type(functools.lru_cache(len))
_QUERIES = ("query-named-block-nodes", "query-block-exports", "query-jobs", "query-fdsets", "query-chardev")


async def measure(cluster: ThreeNodes) -> Counter[str]:
    """Returns a number for each thing that could grow, such as ``files n1/log``, and their totals."""
    sizes, qemus = Counter[str](), await _qemus(cluster)
    TextMemo.clear_all()  # these caches have a limit, which a test is too short to reach
    for name, size in (*qemus, *_files(cluster), *_store(cluster), *_process(), *_memory()):
        sizes[name] += size
        sizes[f"total {name.split()[0]}"] += size
    return sizes


def growth(before: Mapping[str, int], after: Mapping[str, int]) -> dict[str, int]:
    """Returns by how much each number has risen."""
    return {name: size - before.get(name, 0) for name, size in after.items() if size > before.get(name, 0)}


def _kind(path: object) -> str:
    """Returns one name for all paths that differ only in ids and dates."""
    return re.sub(r"\b[0-9A-F]\b|[0-9a-f]{8,}|(?<![a-z])\d+", "#", str(path))


def _files(cluster: ThreeNodes) -> Iterator[tuple[str, int]]:
    for root, prefix in ((cluster.root, ""), (Path(tempfile.gettempdir()), "TMPDIR/")):
        for path in root.rglob("*"):
            with contextlib.suppress(FileNotFoundError):
                folder = prefix + _kind(path.parent.relative_to(root))
                yield f"files {folder}", 1
                yield f"bytes {folder}", 0 if path.is_dir() else path.lstat().st_blocks * 512


def _store(cluster: ThreeNodes, folder: str = "") -> Iterator[tuple[str, int]]:
    for name in cluster.store.names(folder):
        path = f"{folder}/{name}".lstrip("/")
        yield f"store-files {_kind(path)}", 1
        if (file := cluster.store.read(path)) is not None:
            yield f"store-bytes {_kind(path)}", len(file.data)
        else:
            yield from _store(cluster, path)


async def _qemus(cluster: ThreeNodes) -> list[tuple[str, int]]:
    sizes = []
    for node in cluster.nodes.values():
        for guest in node.service(GuestManager).all_running():
            answers = {query: await guest.monitor.execute(query) for query in _QUERIES}
            sizes += [(f"qemu {query}", len(answer)) for query, answer in answers.items()]
            nodes = answers["query-named-block-nodes"]
            sizes += [
                ("qemu bitmaps", sum(len(each.get("dirty-bitmaps", ())) for each in nodes)),
                ("qemu snapshots", sum(len(each["image"].get("snapshots", ())) for each in nodes)),
                ("qemu objects", len(await guest.monitor.execute("qom-list", {"path": "/objects"}))),
                ("qemu descriptors", psutil.Process(guest.process.pid).num_fds()),
            ]
    return sizes


def _process() -> Iterator[tuple[str, int]]:
    process = psutil.Process()
    yield "descriptors", process.num_fds()
    yield "children", len(process.children(recursive=True))
    yield "coroutines", len(asyncio.all_tasks())
    yield from ((f"threads {re.sub(r'[-_0-9]+$', '', thread.name)}", 1) for thread in threading.enumerate())


def _memory() -> Iterator[tuple[str, int]]:
    """Yields the instances of Kvorum's classes, and the entries of their and their modules' containers."""
    for name, module in list(sys.modules.items()):
        if name.startswith("kvorum."):
            yield from _entries(name, vars(module))
            for each in vars(module).values():
                if type(each) is _LRU_CACHE and each.cache_info().maxsize:
                    each.cache_clear()  # it has a limit, so its content is no growth
    gc.collect()
    slots: dict[type, list[str] | None] = {}
    for each in gc.get_objects():
        kind = type(each)
        if kind not in slots:
            is_ours = any(str(base.__module__).startswith("kvorum.") for base in kind.__mro__)
            names = (
                [name for base in kind.__mro__ for name in vars(base).get("__slots__", ())]
                if is_ours
                else None
            )
            slots[kind] = names
        if (names := slots[kind]) is not None and not isinstance(each, type):
            yield f"instances {kind.__name__}", 1
            fields = {name: getattr(each, name, None) for name in names}
            yield from _entries(kind.__name__, {**fields, **getattr(each, "__dict__", {})})


def _entries(owner: str, fields: Mapping[str, object]) -> Iterator[tuple[str, int]]:
    for name, value in list(fields.items()):
        if isinstance(value, deque) and value.maxlen:
            continue
        if isinstance(value, _CONTAINERS) and not name.startswith("__"):
            inner = value.values() if isinstance(value, dict) else value
            nested = sum(len(each) for each in list(inner) if isinstance(each, _CONTAINERS))
            yield f"entries {owner}.{name}", len(value) + nested
        elif isinstance(value, MemoEach):
            yield f"entries {owner}.{name}", len(value._cached)
        elif isinstance(value, asyncio.Queue):
            yield f"entries {owner}.{name}", value.qsize()
