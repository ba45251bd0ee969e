"""Plants secrets in the settings, and calls every reading method as an auditor and as a VM's user."""

from __future__ import annotations

import asyncio
import io
import re
import tarfile
from pathlib import Path
from typing import Any

import pytest
from generators.declarations import all_methods
from system.tables.test_secrets_stay_secret import MARK, TARGETS, b64, has_mark
from three_nodes import ThreeNodes

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.stored_secrets import MASK
from kvorum.guests.model import checks

CONTAINER = f"""entrypoint: server --token {MARK}
env: PASSWORD={MARK}\\0PATH=/bin
unprivileged: 1
lxc.environment: RAW={MARK}
"""
MISTYPED = f"env: A B={MARK}\nenv TOKEN={MARK}\nTOKEN={MARK}\nentrypoint: a\t{MARK}\n"
VM = f"args: -object secret,id=a,data={MARK}\ncipassword: {MARK}\ncicustom: user=local:snippets/user\n"
BACKUP = "local:backup/vzdump-lxc-200-2026_01_01-00_00_00.tar"
HOOK, CONFIG = f"{TARGETS}/webhook/hook", "/nodes/n1/lxc/200/config"
AUDITOR, USER, ADMIN = "auditor@pve", "user@pve", "admin@pve"
VALUES = {
    "node": ["n1"], "vmid": ["100", "200", "201", "202"], "snapname": ["then"], "name": ["hook", "push"],
    "storage": ["local"], "volume": [BACKUP], "type": ["user"], "path": ["nodes/n1/lxc/200.conf"],
    "revision": ["1"], "userid": [USER], "realm": ["pve"],
}  # fmt: skip
ELSEWHERE = re.compile(
    r"/acme/(meta|tos)|/query-|/scan/|/aplinfo|/vm-images|/apt/changelog|websocket|/journal|/syslog"
)
"""These methods ask an outside server, stream, or read the journal of the machine that runs the test."""


def with_sections(text: str) -> str:
    return f"{text}\n[PENDING]\n{text.replace(MARK, MARK + '2').partition('unprivileged')[0]}\n[then]\n{text}"


async def plant(cluster: ThreeNodes) -> None:
    for user, roles in (
        (AUDITOR, "PVEAuditor"),
        (USER, "PVEVMUser,PVEDatastoreUser"),
        (ADMIN, "Administrator"),
    ):
        await cluster.call("POST", "/access/users", {"userid": user})
        await cluster.call("PUT", "/access/acl", {"path": "/", "users": user, "roles": roles})
    for name, text in {
        "qemu-server/100": with_sections(VM),
        "lxc/200": with_sections(CONTAINER),
        "lxc/201": f"lxc.environment.runtime: TOKEN={MARK}\n",
        "lxc/202": MISTYPED,
    }.items():
        await cluster.store.write(f"nodes/n1/{name}.conf", text)
    for vmid in (100, 200):
        check = checks.Stored(checks.Check(command=("ready", MARK)))
        await checks.change(cluster.store, vmid, lambda now, check=check: check, "root@pam")
    hook = {"method": "post", "url": f"http://127.0.0.1:1/{MARK}", "body": b64(f"the token is {MARK}")}
    header = f"name=Authorization,value={b64(f'Bearer {MARK}')}"
    await cluster.call("POST", f"{TARGETS}/webhook", {"name": "hook", "header": header, **hook})
    push = {"name": "push", "server": f"http://a:{MARK}@127.0.0.1:1", "token": MARK}
    await cluster.call("POST", f"{TARGETS}/gotify", push)
    await cluster.call("PUT", "/cluster/options", {"http_proxy": f"http://a:{MARK}@127.0.0.1:1"})
    await cluster.call("PUT", "/storage/local", {"content": "images,rootdir,backup,snippets"})
    files = {}
    for volume in (BACKUP, "local:snippets/user"):
        files[volume] = Path(await cluster.call("GET", "/kvorum/nodes/n1/volume-path", {"volume": volume}))
        files[volume].parent.mkdir(parents=True, exist_ok=True)
    files["local:snippets/user"].write_text(f"#cloud-config\npassword: {MARK}\n")
    with tarfile.open(files[BACKUP], "w") as archive:
        member = tarfile.TarInfo("./etc/vzdump/pct.conf")
        member.size = len(CONTAINER)
        archive.addfile(member, io.BytesIO(CONTAINER.encode()))


def requests(upids: list[str]) -> list[tuple[str, dict[str, Any]]]:
    """Returns each reading method's path and parameters, with all values that lead to a planted secret."""
    found: list[tuple[str, dict[str, Any]]] = [(CONFIG, {"snapshot": "then"}), (CONFIG, {"current": 1})]
    for method in (each for each in all_methods() if each.verb == "GET" and not ELSEWHERE.search(each.path)):
        fields = method.parameters.model_fields
        calls: list[dict[str, str]] = [{}]
        for name in (field.alias or key for key, field in fields.items() if field.is_required()):
            values = upids if name == "upid" else VALUES.get(name, ["x"])
            calls = [{**call, name: value} for call in calls for value in values]
        for call in calls:
            path = re.sub(
                r"\{(.+?)\}", lambda name, call=call: call.pop(name[1], "x").replace("/", "%2F"), method.path
            )  # type: ignore[misc]
            found.append((path, call))
    return found


async def test_no_reading_method_gives_a_secret_to_those_who_may_not_change_it(
    three_nodes: ThreeNodes,
) -> None:
    cluster = three_nodes
    await plant(cluster)
    with pytest.raises(KvorumError):
        await cluster.call("POST", "/cluster/notifications/targets/hook/test")
    change = await cluster.run("POST", "/nodes/n1/qemu/100/config", {"args": f"-name {MARK}"})

    async def answer(path: str, parameters: dict[str, Any], user: str) -> str:
        try:
            return repr(await asyncio.wait_for(cluster.call("GET", path, parameters, user=user), 60))
        except KvorumError as error:
            return f"refused: {error} {error!r}"

    upids = [row["upid"] for row in await cluster.call("GET", "/nodes/n1/tasks")]
    assert upids, change
    leaks = {
        f"{user} {path}: {text[:500]}"
        for path, parameters in requests(upids)
        for user in (AUDITOR, USER)
        if has_mark(text := await answer(path, parameters, user))
    }
    assert not leaks, "\n".join(sorted(leaks))

    extract = "/nodes/n1/vzdump/extractconfig", {"volume": BACKUP}
    assert f"PASSWORD={MASK}" in await answer(*extract, USER)
    assert f"PASSWORD={MASK}" in await answer(CONFIG, {}, AUDITOR)
    assert "name=Authorization" in await answer(HOOK, {}, AUDITOR)
    for path, parameters in (
        extract,
        (CONFIG, {}),
        (HOOK, {}),
        ("/nodes/n1/qemu/100/cloudinit/dump", {"type": "user"}),
    ):
        assert has_mark(await answer(path, parameters, ADMIN)), path
    assert not has_mark(await answer("/nodes/n1/lxc/201/config", {}, ADMIN)), "it is privileged"


async def test_writing_back_what_an_auditor_has_read_keeps_the_secrets(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await plant(cluster)
    for path, keys in {
        CONFIG: ("env", "entrypoint"),
        "/nodes/n1/qemu/100/config": ("args", "cipassword"),
        HOOK: ("url", "header", "body"),
        f"{TARGETS}/gotify/push": ("server",),
    }.items():
        before, seen = await cluster.call("GET", path), await cluster.call("GET", path, user=AUDITOR)
        note = "description" if path.endswith("config") else "comment"
        await cluster.call("PUT", path, {note: "new", **{key: seen[key] for key in keys}}, user=ADMIN)
        after = await cluster.call("GET", path)
        assert [after[key] for key in keys] == [before[key] for key in keys] and "new" in after[note]
    assert MASK not in "".join(
        file.text for file in map(cluster.store.read, cluster.store.guests().values()) if file
    )
    with pytest.raises(ParameterError, match="mask"):
        await cluster.call("PUT", CONFIG, {"env": f"OTHER={MASK}"})
