"""Tests to which node a command goes, and where it takes a guest's name."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from kvorum.cli import guest_node, wait
from kvorum.cli.main import local_node, main
from kvorum.cli.table import Table

LOCATE = "GET /kvorum/cluster/locate"
HERE = local_node()


@pytest.fixture(autouse=True)
def guest_on_n2(api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KVORUM_ROOT", str(tmp_path))
    api.default_answer = ("200 OK", b'{"data":null}')
    api.answer(LOCATE, {"vmid": 100, "node": "n2"})
    api.answer("GET /cluster/replication/100-0", {"target": "n3"})


def run(line: str) -> int:
    program, *words = shlex.split(line)
    return main(program, [*words, "--quiet"])


@pytest.mark.parametrize(
    ("line", "path"),
    [
        ("qm status 100", "/nodes/n2/qemu/100/status/current"),
        ("pct snapshot db one", "/nodes/n2/lxc/100/snapshot"),
        ("qm destroy 100", "/nodes/n2/qemu/100"),
        ("qm set db --delete scsi1 --description /srv", "/nodes/n2/qemu/100/config"),
        ("pct set db --mp0 fast:1,mp=/srv --entrypoint /bin/sh", "/nodes/n2/lxc/100/config"),
        ("qm disk import db nas:import/a.raw local", "/kvorum/nodes/n2/qemu/100/import-disk"),
        ("qm monitor db info block", "/nodes/n2/qemu/100/monitor"),
        ("qm timeline db", "/kvorum/guests/100/timeline"),
        ("pct logs db", "/kvorum/nodes/n2/lxc/100/log"),
        ("pvesr run my-db-0", "/kvorum/nodes/n2/replication/100-0/run"),
        ("pvesr disable db-0", "/cluster/replication/100-0"),
        ("pvesr status --guest db", "/nodes/n2/replication"),
        ("pvesr boot-test db-0", "/kvorum/nodes/n3/replicas/100-0/boot-test"),
        ("qm status db --node n3", "/nodes/n3/qemu/100/status/current"),
        ("pvecm changes db", "/kvorum/cluster/changes"),
        ("vzdump db", "/nodes/n2/vzdump"),
        ("vzdump db --node n3", "/nodes/n3/vzdump"),
    ],
)
def test_a_command_reaches_its_guest(api, line: str, path: str) -> None:
    assert run(line) == 0
    assert api.requests[-1][1] == path


@pytest.mark.parametrize(
    "line",
    [
        "qm list",
        "qm create 100",
        "qm import 100 esxi:a/b.vmx",
        "pct restore 100 local:backup/a.tar",
        "pct leftovers",
        "pct unmount db",
        "pct push db a.txt /root/a.txt",
        "pct pull 100 /root/a.txt a.txt",
        "pct update-image 100 image.tar",
        "pct set 100 --mp0 /srv,mp=/srv",
        "pct set 100 --dev0 path=/dev/net/tun",
        "qm set 100 --scsi1 /dev/sdb",
        "qm set 100 --scsi1 local:0,import-from=a.raw",
        "qm disk import 100 a.raw local",
        "vzdump --all",
        "vzdump 100 --job-id night",
        "vzdump db --dumpdir .",
        "vzdump 100 --script hook",
        "vzdump 100 --stop",
    ],
)
def test_new_guests_jobs_and_local_paths_stay_local(api, line: str) -> None:
    assert run(line) == 0
    assert f"/nodes/{HERE}/" in api.requests[-1][1]


@pytest.mark.parametrize(
    "line",
    [
        "qm destroy db",
        "qm dest db",
        "qm unlink db --idlist scsi0",
        "qm rollback db one",
        "qm set db --delete net0,unused0",
        "qm set db --delete scsi0 --force",
        "pct timeline db --go-back one",
        "qm timeline db --delete one",
        "pct fsck db --force",
        "pvesr delete db-0",
        "pvesr update db-0 --remove_job full",
        "pvesr disable db-0 --points 1",
        "pvesr update db-0 --prune-points keep-last=1",
        "pvesr update db-0 --delete comment,points",
    ],
)
def test_what_destroys_data_needs_the_id(api, capsys, line: str) -> None:
    assert run(line) == 255
    assert capsys.readouterr().err == "this destroys data, so give the id of 'db', which is 100\n"
    assert [verb for verb, _, _ in api.requests] == ["GET"]


def test_the_lists_of_exceptions_name_real_commands_and_all_that_delete() -> None:
    table = Table.load()
    entries = {f"{p} {name}": table.entry(p, name) for p in ("qm", "pct", "pvesr") for name in table.names(p)}
    assert entries.keys() >= guest_node.DESTROYING | guest_node.NOT_FOLLOWING
    deleting = {
        name
        for name, each in entries.items()
        if each.method.verb == "DELETE" and {"vmid", "id"} & {*each.arguments}
    }
    assert deleting - guest_node.DESTROYING == {"qm check delete", "pct check delete"}


def test_vzdump_asks_each_node_for_its_guests_even_if_one_fails(api, capsys) -> None:
    api.answer(LOCATE, *({"vmid": vmid, "node": node} for vmid, node in ((1, "n2"), (2, "n3"), (3, "n2"))))
    api.refuse("POST /nodes/n2/vzdump", "595 Unreachable", {"message": "can't reach node 'n2'"})
    assert run("vzdump a,b c --storage nas") == 255
    assert capsys.readouterr().err == "can't reach node 'n2'\n"
    assert [(path, pairs) for verb, path, pairs in api.requests if verb == "POST"] == [
        ("/nodes/n2/vzdump", [("storage", "nas"), ("quiet", "1"), ("vmid", "1"), ("vmid", "3")]),
        ("/nodes/n3/vzdump", [("storage", "nas"), ("quiet", "1"), ("vmid", "2")]),
    ]


def test_ctrl_c_keeps_vzdump_from_the_next_node(api, monkeypatch: pytest.MonkeyPatch) -> None:
    outcomes = iter([KeyboardInterrupt(), "interrupted by signal"])

    def follow_task(_: object) -> str:
        if isinstance(outcome := next(outcomes), KeyboardInterrupt):
            raise outcome
        return outcome

    monkeypatch.setattr("kvorum.cli.follow._TaskFollower.run", follow_task)
    api.answer(LOCATE, {"vmid": 1, "node": "n2"}, {"vmid": 2, "node": "n3"})
    api.answer("POST /nodes/n2/vzdump", "UPID:n2:00000001:00000002:00000003:vzdump:1:root@pam:")
    assert run("vzdump 1 2") == 255
    assert [path for verb, path, _ in api.requests if verb == "POST"] == ["/nodes/n2/vzdump"]


def test_qm_wait_waits_for_a_vm_of_another_node(api, capsys, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wait.time, "sleep", lambda seconds: None)
    api.answer("GET /nodes/n2/qemu/100/status/current", {"pid": 1})
    api.answer("GET /nodes/n2/qemu", [{"pid": 1}], [{"pid": 1}], [{"vmid": 100}])
    assert run("qm wait db --timeout 0") == 255
    assert "still running" in capsys.readouterr().err
    assert run("qm wait db") == 0
    assert [path for _, path, _ in api.requests].count("/nodes/n2/qemu") == 3


def test_an_id_works_while_an_upgrade_has_not_restarted_the_daemon(api) -> None:
    api.refuse(LOCATE, "501 Not Implemented", {})
    assert run("qm status 100") == 0
    assert api.requests[-1][1] == f"/nodes/{HERE}/qemu/100/status/current"
