"""Tests that an invalid entry in a cluster file is reported when the file is written.

The file's other entries must keep working.
"""

from __future__ import annotations

import asyncio

import pytest
from memory_store import MemoryStore

from kvorum.api.access.files.user_cfg import Grant, UserConfig
from kvorum.core.options_file import OptionsFile
from kvorum.node import edited_files
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store.file_checks import FileChecks


@pytest.mark.parametrize(
    ("path", "text", "messages"),
    [
        (
            "storage.cfg",
            "dir: local\n\tpath /x\n\nnfs: nas\nserver 192.0.2.5\n",
            ["storage.cfg line 5: 'server 192.0.2.5' is not indented; add a tab before it"],
        ),
        (
            "storage.cfg",
            "rubbish\n",
            [("storage.cfg line 1: 'rubbish' does not start a section; write 'TYPE: NAME'; no storage")],
        ),
        (
            "user.cfg",
            "# ours\nuser:eva@pve:maybe::::secret:\nacl:1:/vms:eva@pve:\n",
            [
                "user.cfg line 2: 'user:eva@pve' is ignored: 'maybe' is neither true nor false",
                "user.cfg line 3: 'acl:1:/vms:eva@pve:' is ignored: write acl:PROPAGATE:PATH:WHO:ROLE:",
            ],
        ),
        (
            "datacenter.cfg",
            "keybord: de\nlanguage: xx\nconsole\u00a0html5\nmax_workers: 3\n",
            [
                "datacenter.cfg line 1: 'keybord' is not an option; write 'keyboard'",
                "datacenter.cfg line 2: language: 'xx' is not one of ",
                "datacenter.cfg line 3: 'console<U+00A0>html5' is not an option; write 'KEY: VALUE'",
            ],
        ),
        (
            "jobs.cfg",
            "vzdump: a\n\tall 1\n\tall 0\n\tschedule daily\nvzdump: a\n\tall 1\nvzdump b\n\tall 1\n",
            [
                "jobs.cfg line 3: key 'all' is set twice in 'a'; remove one of them",
                "jobs.cfg line 5: 'a' is defined twice; only the definition in line 1 takes effect",
                "jobs.cfg line 7: 'vzdump b' does not start a section; write 'TYPE: NAME'",
            ],
        ),
        (
            "user.cfg",
            "user:eva@pve:1:0::::::\ruser:joe@pve:1:0::::::\r",
            ["user.cfg line 1: a carriage return does not end a line; save the file with newlines"],
        ),
        (
            "ha/resources.cfg",
            "vm: 100\n\tstate on\n",
            ["ha/resources.cfg line 2: state: 'on' is not one of started, stopped, disabled, ignored"],
        ),
        (
            "ha/rules.cfg",
            "node-affinity: home\n\tresources vm:100\n",
            ["ha/rules.cfg line 1: nodes: it is missing or empty"],
        ),
        ("nodes/n1/config", "wakeonlan\n", ["nodes/n1/config line 1: 'wakeonlan' is not an option"]),
        (
            "nodes/n1/qemu-server/100.conf",
            "rubbish\n",
            ["nodes/n1/qemu-server/100.conf line 1: 'rubbish' is"],
        ),
    ],
)
async def test_an_error_is_named_with_its_line(path: str, text: str, messages: list[str]) -> None:
    store = MemoryStore("n1")
    await store.write("nodes/n1/qemu-server/100.conf", "")
    await store.write("ha/resources.cfg", "vm: 100\n")
    await store.write(path, text)
    problems = [f"{path} {problem}" for problem in FileChecks(store, CLUSTER_FILES).problems(path)]
    assert len(problems) == len(messages)
    for problem, expected in zip(problems, messages, strict=True):
        assert problem.startswith(expected)


async def test_an_error_is_reported_once_when_it_is_written(caplog: pytest.LogCaptureFixture) -> None:
    store = MemoryStore("n1")
    await store.write("datacenter.cfg", "old rubbish\n")
    reports: asyncio.Queue[str] = asyncio.Queue()
    watching = asyncio.create_task(
        edited_files.watch(store, FileChecks(store, CLUSTER_FILES), reports.put_nowait)
    )
    async with asyncio.timeout(10):
        while "old rubbish" not in caplog.text:
            await asyncio.sleep(0)
        await store.write("datacenter.cfg", "old rubbish\nkeybord: de\n")
        await store.write("datacenter.cfg", "old rubbish\nkeybord: de\nlanguage: de\n")
        assert "'keybord'" in await reports.get()
        twice = "language: de\nlanguage: en\n"
        await store.write("datacenter.cfg", f"old rubbish\nkeybord: de\n{twice}")
        assert "already set in line 3" in await reports.get()
        await store.write("datacenter.cfg", f"console: vv\nold rubbish\nkeybord: de\n{twice}old rubbish\n")
        assert "line 6: 'old rubbish'" in await reports.get(), "the other errors have only moved"
        await store.write("storage.cfg", "dir: a1\n\tpath x\n")
        assert "not an absolute path" in await reports.get()
    watching.cancel()


@pytest.mark.parametrize("before", ["", "\ufeff", "\ufeff# ours\n", "\n \t\n"])
@pytest.mark.parametrize("after", ["", "  ", "\t", "\r", "\u00a0", "\u200b"])
def test_blanks_and_invisible_characters_take_nobodys_rights_or_options(before: str, after: str) -> None:
    text = f"{before}user:eva@pve:1:0::::::{after}\nacl:1:/:eva@pve:Administrator:{after}\n"
    users = UserConfig.parse(text)
    assert "eva@pve" in users.users and not users.problems
    assert users.grants == {Grant("/", "eva@pve", "Administrator")}
    options = OptionsFile.parse(f"{before}keyboard{after}:{after}de{after}\nlanguage: de{after}")
    assert options.values == {"keyboard": "de", "language": "de"} and not options.problems
