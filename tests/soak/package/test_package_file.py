"""Tests the cluster's update from a package file, with real daemons, apt and dpkg in private roots."""

from __future__ import annotations

import hashlib
import os
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from dummy_packages import Package
from three_nodes import NAMES, TaskFailed, ThreeNodes
from updating_nodes import PATH, Machines, ended, machines_of

from kvorum.cli.arguments import Presentation
from kvorum.cli.output import cluster_update as output
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.node.updates.package_file import KEPT_S
from kvorum.workflows.rolling_update import spreading
from kvorum.workflows.rolling_update.spreading import Spreader

GIVE = f"{PATH}/package"


@pytest.fixture
def machines(three_nodes: ThreeNodes) -> Machines:
    machines = machines_of(three_nodes)
    for system in machines.systems.values():
        system.install(Package("kvorum", "90.1"))
    three_nodes.patch.setattr(spreading, "PART_BYTES", 8000)
    return machines


def kept(cluster: ThreeNodes) -> dict[str, list[Path]]:
    """Returns the files in each node's folder, for the nodes that have any."""
    found = {name: sorted(cluster[name].root.glob("**/updates/package/*")) for name in NAMES}
    return {name: files for name, files in found.items() if files}


def built(cluster: ThreeNodes, version: str, name: str = "kvorum", **fields: str) -> dict[str, str]:
    return {"package": str(Package(name, version, fields=fields).build(cluster.root))}


async def test_the_update_installs_the_file_where_it_is_needed_and_then_deletes_it(
    three_nodes: ThreeNodes, machines: Machines
) -> None:
    cluster, systems = three_nodes, machines.systems
    systems["n1"].install(Package("kvorum", "90.2"))
    systems["n1"].repository.publish(Package("library", "1"))
    await cluster.run("POST", f"{PATH}/refresh")
    request = built(cluster, "90.2", Depends="library")
    checksum = hashlib.sha256(Path(request["package"]).read_bytes()).hexdigest()
    await cluster.run("POST", GIVE, {**request, "checksum": checksum.upper()})
    assert list(kept(cluster)) == ["n2", "n3"]
    plan = await cluster.call("GET", f"{PATH}/plan")
    assert output.plan(plan, Presentation()).splitlines()[:5] == [
        "1. n2: 2 updates, probably no reboot; quorum holds without it",
        "2. n3: 2 updates, probably no reboot; quorum holds without it",
        "Skipped: n1 has no updates.",
        "Kvorum 90.2 comes from a package file on n2, n3.",
        f"\tSHA-256: {checksum}",
    ]

    file = kept(cluster)["n3"][0]
    before = file.stat()
    file.write_bytes(file.read_bytes().replace(b"dummy", b"dumpy"))
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))  # as a failing disk would leave it
    await cluster.call("POST", PATH, {"digest": plan["digest"]})
    assert "n3 could not install its updates: the package file of Kvorum has changed" in await ended(cluster)
    assert systems["n3"].versions() == {"kvorum": "90.1"} and list(kept(cluster)) == ["n3"]
    os.utime(kept(cluster)["n3"][1], (0, 0))
    await cluster["n3"].service(Spreader).clean_up()
    assert list(kept(cluster)) == ["n3"], "an unfinished update keeps the file"

    await cluster.run("POST", GIVE, request)
    await cluster.call("POST", f"{PATH}/continue")
    assert (await ended(cluster)).startswith("The update has ended on n2, n3.")
    assert systems["n2"].versions() == systems["n3"].versions() == {"kvorum": "90.2", "library": "1"}
    assert kept(cluster) == {}


async def test_a_wrong_file_is_refused_in_one_sentence_and_leaves_nothing(
    three_nodes: ThreeNodes, machines: Machines
) -> None:
    cluster = three_nodes
    good, cut = built(cluster, "90.5"), cluster.root / "cut.deb"
    cut.write_bytes(Path(good["package"]).read_bytes()[:-6000])
    os.mkfifo(cluster.root / "pipe")
    machines.systems["n3"].install(Package("kvorum", "90.3"))
    for request, sentence in (
        (built(cluster, "91", "vim"), "The file is the package 'vim', not Kvorum; "),
        (built(cluster, "90.2"), "The file has Kvorum 90.2, but n3 has 90.3 already, and an update never"),
        (built(cluster, "90.3~rc1"), "The file has Kvorum 90.3~rc1, but n3 has 90.3 already"),
        (built(cluster, "92", Architecture="s390x"), "The package is for 's390x'; "),
        ({**good, "checksum": "0" * 64}, "The file's SHA-256 checksum is "),
        ({"package": str(cut)}, "The file is not a complete Debian package; "),
        ({"package": __file__}, "The file is not a complete Debian package; "),
        ({"package": str(cluster.root / "pipe")}, "pipe' is not a file; "),
        ({"package": str(cluster.root / "none")}, "none': No such file or directory."),
    ):
        with pytest.raises(KvorumError) as refusal:
            await cluster.call("POST", GIVE, request)
        assert sentence in str(refusal.value) and ". " not in str(refusal.value)
    await cluster.call("POST", "/access/users", {"userid": "anna@pve"})
    await cluster.call("PUT", "/access/acl", {"path": "/", "users": "anna@pve", "roles": "Administrator"})
    for verb, path in (("POST", GIVE), ("POST", f"{PATH}/upload"), ("DELETE", GIVE)):
        with pytest.raises(PermissionDenied):
            await cluster.call(verb, path, good, user="anna@pve")
    for name in ("n1", "n2"):
        machines.systems[name].install(Package("kvorum", "90.3"))
    with pytest.raises(KvorumError, match=r"All online nodes have Kvorum 90\.3 already"):
        await cluster.call("POST", GIVE, built(cluster, "90.3"))
    assert kept(cluster) == {}


async def test_a_node_refuses_a_copy_that_differs_and_no_node_keeps_the_file(
    three_nodes: ThreeNodes, machines: Machines
) -> None:
    cluster, files = three_nodes, three_nodes["n3"].service(Spreader)._files
    write = files._write

    async def damaged(chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        async for chunk in chunks:
            yield chunk.replace(b"dummy", b"dumpy")

    cluster.patch.setattr(files, "_write", lambda path, chunks: write(path, damaged(chunks)))
    with pytest.raises(TaskFailed, match=r"n3 can.?'t take the file: The file.?'s SHA-256 checksum is"):
        await cluster.run("POST", GIVE, built(cluster, "90.2"))
    assert kept(cluster) == {}


async def test_the_plan_names_a_node_that_would_not_get_the_version_and_old_files_go(
    three_nodes: ThreeNodes, machines: Machines
) -> None:
    cluster = three_nodes
    await cluster.run("POST", GIVE, built(cluster, "90.2"))
    before = (await cluster.call("GET", f"{PATH}/plan"))["digest"]
    await cluster.run("POST", GIVE, built(cluster, "90.3"))
    assert [len(files) for files in kept(cluster).values()] == [2, 2, 2]
    with pytest.raises(KvorumError, match="The plan has changed"):
        await cluster.call("POST", PATH, {"digest": before})

    machines.systems["n2"].mark("hold", "kvorum")
    os.utime(kept(cluster)["n3"][1], (0, time.time() - KEPT_S - 1))
    for name in NAMES:
        await cluster[name].service(Spreader).clean_up()
    assert list(kept(cluster)) == ["n1", "n2"]
    kept(cluster)["n1"][0].write_bytes(b"")
    plan = await cluster.call("GET", f"{PATH}/plan")
    damaged, held = sorted(one["message"] for one in plan["obstacles"])
    assert damaged.startswith("n1 can't install") and "has changed on this node's disk" in damaged
    assert held.startswith("n2 can't install its updates: apt keeps Kvorum 90.3 back")
    missing = [one["values"] for one in plan["warnings"] if one["code"] == "file-missing"]
    assert missing == [{"node": "n3", "version": "90.3"}]

    await cluster.call("DELETE", GIVE)
    plan = await cluster.call("GET", f"{PATH}/plan")
    assert kept(cluster) == {} and "package" not in plan and not plan["obstacles"]
