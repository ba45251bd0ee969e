"""Tests the firewall's API, its confirmations, and how rules follow their guests."""

from __future__ import annotations

import asyncio
import time
from ipaddress import ip_address
from types import SimpleNamespace
from typing import Any

import pytest
from api_schema import answer_faults, template_of
from generators.declarations import all_methods
from go_types import type_faults
from known_api import known_methods, shape_faults
from three_nodes import ThreeNodes, until

from kvorum.api.declaration import Identity
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.network.firewall import lockout, stored, trial
from kvorum.network.firewall.loader import Loader, State
from kvorum.network.firewall.methods import trial as trial_methods
from kvorum.network.firewall.model import CLUSTER_FILE, BrokenRule
from kvorum.store import Delete

DC, HOST, TRIAL = "/cluster/firewall", "/nodes/n2/firewall", "/kvorum/firewall/trial"
VM, CT = "/nodes/n1/qemu/100/firewall", "/nodes/n1/lxc/200/firewall"
ON = "[OPTIONS]\nenable: 1\n"
SSH = {"type": "in", "action": "ACCEPT", "macro": "SSH", "enable": 1}
DROP = {"type": "in", "action": "DROP", "enable": 1}
UNDO = {"kvorum-guard": "undo"}


def text(cluster: ThreeNodes, path: str = CLUSTER_FILE) -> str:
    return stored.reader(cluster.store)(path)


async def with_guests(cluster: ThreeNodes) -> None:
    await cluster.store.write("nodes/n1/qemu-server/100.conf", "memory: 32\n")
    await cluster.store.write("nodes/n1/lxc/200.conf", "hostname: dns\n")


async def problem_codes(cluster: ThreeNodes) -> set[str]:
    return {row["code"] for row in await cluster.call("POST", "/cluster/problems")}


async def test_a_client_creates_reads_changes_and_removes_everything(three_nodes: ThreeNodes) -> None:
    await with_guests(three_nodes)
    call, group = three_nodes.call, f"{DC}/groups/web"
    await call("POST", f"{DC}/groups", {"group": "web", "comment": "für alle"})
    objects: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {}
    for base in (DC, VM, CT):
        await call("POST", f"{base}/aliases", {"name": "Office", "cidr": "192.0.2.0/24", "comment": "a # b"})
        await call("POST", f"{base}/ipset", {"name": "admins"})
        await call("POST", f"{base}/ipset/admins", {"cidr": "10.0.0.0/8", "nomatch": 1})
        objects[f"{base}/aliases/office"] = {"name": "Office", "comment": "a # b"}, {"cidr": "2001:db8::/64"}
        objects[f"{base}/ipset/admins/10.0.0.0/8"] = {"cidr": "10.0.0.0/8", "nomatch": 1}, {"comment": "new"}
    rule = {**DROP, "proto": "tcp", "dport": "80,ssh", "source": "+admins", "log": "info", "iface": "net0"}
    for rules in (f"{DC}/rules", group, f"{HOST}/rules", f"{VM}/rules", f"{CT}/rules"):
        await call("POST", rules, rule)
        objects[f"{rules}/0"] = rule, {"dest": "192.0.2.1", "enable": 0}
    for base, option in ((DC, "log_ratelimit"), (HOST, "nf_conntrack_max"), (VM, "dhcp"), (CT, "dhcp")):
        first = {option: {DC: "enable=1,rate=5/minute", HOST: 50000}.get(base, 1)}
        await call("PUT", f"{base}/options", first)
        objects[f"{base}/options"] = first, {"policy_in": "REJECT"} if base == DC else {"ndp": 0}

    names = {"node": "n2", "pos": "0", "group": "web", "cidr": "10.0.0.0%2F8"}
    for method in all_methods():
        known = known_methods().get((method.verb, method.path))
        is_firewall = "/firewall/" in method.path and not method.path.startswith("/cluster/sdn/")
        if method.verb == "GET" and is_firewall and known and "/log" not in method.path:
            name, vmid = (
                "office" if "aliases" in method.path else "admins",
                200 if "lxc" in method.path else 100,
            )
            answer = await call("GET", path := method.path.format(**names, name=name, vmid=vmid))
            assert answer and not [*answer_faults("GET", path, {"data": answer})], path
            assert not [*shape_faults(answer, known["returns"], path)]

    for path, (first, second) in reversed(objects.items()):
        row = await call("GET", path)
        assert row.items() >= first.items(), path
        await call("PUT", path, {**second, "digest": row["digest"]})
        after = await call("GET", path)
        assert after.items() >= ({**first, **second} if path[-2:] in ("/0", "ns") else second).items(), path
        with pytest.raises(KvorumError, match="detected modified configuration"):
            await call("PUT", path, {**second, "digest": row["digest"]})
        if not path.endswith("/options"):
            await call("DELETE", path, {"digest": after["digest"]})
            with pytest.raises(
                KvorumError, match=r"^no (such alias|such address|rule at position).*not exist"
            ):
                await call("GET", path)
    for path in (group, f"{DC}/ipset/admins", f"{VM}/ipset/admins"):
        await call("DELETE", path)
        with pytest.raises(KvorumError, match=r"^no such (IPSet|security group)"):
            await call("GET", path)
    with pytest.raises(KvorumError, match="no node has a CT 201"):
        await call("POST", "/nodes/n1/lxc/201/firewall/rules", DROP)


def test_every_method_of_the_published_api_exists() -> None:
    declared = {(method.verb, method.path) for method in all_methods()}
    wanted = {key for key in known_methods() if "/firewall/" in key[1] and "/sdn/" not in key[1]}
    assert wanted <= declared


async def test_changes_keep_comments_line_endings_and_unreadable_lines(three_nodes: ThreeNodes) -> None:
    lines = ["# Zürich", "[RULES]", "# for the NAS", "IN ACCEPT -sorce 192.0.2.1", "IN  DROP # last", ""]
    await three_nodes.store.write(CLUSTER_FILE, "\r\n".join(lines).encode("cp1252"))
    warnings: list[str] = []
    await three_nodes.answer(Identity("root@pam"), "POST", f"{DC}/rules", SSH, warnings=warnings)
    assert "line 5" in warnings[0] and "before you switch the firewall on" in warnings[0]
    broken = (await three_nodes.call("GET", f"{DC}/rules"))[1]
    assert broken["kvorum-line"] == lines[3] and "-sorce" in broken["kvorum-trouble"]
    with pytest.raises(KvorumError, match="can't be read"):  # it would accept everything
        await three_nodes.call("PUT", f"{DC}/rules/1", {"comment": "x"})
    await three_nodes.call("PUT", f"{DC}/rules/1", {"enable": 0})
    await three_nodes.call("PUT", f"{DC}/rules/0", {"moveto": 2})
    await three_nodes.call("PUT", f"{DC}/options", {"policy_in": "ACCEPT"})
    lines[3:4] = [f"|{lines[3]}", "IN SSH(ACCEPT)"]
    lines += ["[OPTIONS]", "", "policy_in: ACCEPT", ""]
    file = three_nodes.store.read(CLUSTER_FILE)
    assert file and file.data == "\r\n".join(lines).encode("cp1252")


async def test_a_wrong_field_is_refused_by_its_name(three_nodes: ThreeNodes) -> None:
    cases = {
        "comment": "a\nIN ACCEPT", "source": "192.0.2.1 -p tcp", "dest": "+nobody", "dport": "22#",
        "macro": "SHH", "iface": "a b", "action": "ALLOW", "icmp-type": "8", "proto": "tcpp",
    }  # fmt: skip
    for field, value in cases.items():
        with pytest.raises(ParameterError) as refusal:
            await three_nodes.call("POST", f"{DC}/rules", {**DROP, "proto": "tcp", field: value})
        assert [*refusal.value.errors] == [field]
    with pytest.raises(ParameterError, match="not a rate"):
        await three_nodes.call("PUT", f"{DC}/options", {"log_ratelimit": "rate=fast"})
    assert not text(three_nodes)


async def test_names_in_use_are_renamed_everywhere_and_not_removed(three_nodes: ThreeNodes) -> None:
    await with_guests(three_nodes)
    call, write = three_nodes.call, three_nodes.store.write
    await write(CLUSTER_FILE, "[ALIASES]\nnas 10.0.0.1\n[IPSET nas]\n!NAS\n[group nas]\n")
    await write(
        "firewall/100.fw", "[RULES]\nGROUP nas\nIN DROP -source nas,10.1.0.0/16 -dest +dc/nas # nas\n"
    )
    await write("firewall/200.fw", own := "[ALIASES]\nnas 10.0.0.2\n[RULES]\nIN DROP -source nas\n")
    await write("nodes/n2/host.fw", "[RULES]\nIN DROP -source nas -dest 10.0.0.9\n")
    for verb, path, values in (
        ("DELETE", "aliases/nas", {}), ("DELETE", "ipset/nas", {"force": 1}), ("DELETE", "groups/nas", {}),
        ("PUT", "aliases/nas", {"cidr": "2001:db8::1"}),
    ):  # fmt: skip
        with pytest.raises(KvorumError, match="uses 'nas'"):
            await call(verb, f"{DC}/{path}", values)
    await call("PUT", f"{DC}/aliases/nas", {"cidr": "10.0.0.1", "rename": "aa"})
    await call("POST", f"{DC}/ipset", {"name": "ss", "rename": "nas"})
    await call("POST", f"{DC}/groups", {"group": "gg", "rename": "nas"})
    assert [
        text(three_nodes, p) for p in (CLUSTER_FILE, "firewall/100.fw", "firewall/200.fw", "nodes/n2/host.fw")
    ] == [
        "[ALIASES]\naa 10.0.0.1\n[IPSET ss]\n!aa\n[group gg]\n",
        "[RULES]\nGROUP gg\nIN DROP -source dc/aa,10.1.0.0/16 -dest +dc/ss # nas\n",
        own,
        "[RULES]\nIN DROP -source aa -dest 10.0.0.9\n",
    ]


async def test_a_file_enabled_by_hand_works_but_an_older_one_waits(three_nodes: ThreeNodes) -> None:
    store = three_nodes.store
    await store.write(CLUSTER_FILE, ON)
    await until(lambda: stored.is_armed(store))

    for node in three_nodes.nodes.values():
        await node.kill()
    for name in three_nodes.nodes:
        three_nodes.set_online(name, True)
    await store.transact([Delete(stored.CONSENT_FILE)])  # nobody has confirmed the files
    for node in three_nodes.nodes.values():
        await node.boot()
    await until(lambda: text(three_nodes, stored.CONSENT_FILE))
    await three_nodes.call("POST", f"{DC}/rules", SSH)
    assert not stored.is_armed(store) and "firewall-unconfirmed" in await problem_codes(three_nodes)
    assert (await three_nodes.call("GET", f"{DC}/options"))["kvorum-unconfirmed"]
    await three_nodes.call("PUT", f"{DC}/options", {"enable": 1})
    assert stored.is_armed(store) and "firewall-unconfirmed" not in await problem_codes(three_nodes)


async def test_a_checked_change_is_refused_only_if_it_cuts_the_callers_access(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lockout, "way_to", lambda caller: (ip_address("192.0.2.1"), "vmbr0"))

    async def cuts(verb: str, path: str, address: str = "::ffff:198.51.100.7", **values: object) -> object:
        caller, before = Identity("root@pam", address=address), text(three_nodes)
        try:
            await three_nodes.answer(caller, verb, path, {**values, "kvorum-guard": "check"}, "n1")
        except KvorumError as error:
            assert (
                error.cause and error.cause["code"] == "firewall-cuts-access" and text(three_nodes) == before
            )
            return error.cause["values"]["node"], error.cause["values"]["port"]
        return None

    assert await cuts("PUT", f"{DC}/options", enable=1) == ("n1", 8006)
    assert not await cuts("POST", f"{DC}/ipset", name="management")
    assert not await cuts("POST", f"{DC}/ipset/management", cidr="198.51.100.0/24")
    assert not await cuts("PUT", f"{DC}/options", enable=1)
    assert await cuts("DELETE", f"{DC}/ipset/management/198.51.100.0/24") == ("n1", 8006)
    assert await cuts("POST", f"{DC}/rules", **DROP, macro="SSH", iface="vmbr0") == ("n1", 22)
    assert not await cuts("POST", f"{DC}/rules", **DROP, iface="vmbr1")
    assert not await cuts("POST", f"{DC}/rules", **DROP, source="203.0.113.0/24")
    assert await cuts("POST", f"{HOST}/rules", **DROP) == ("n2", 8006)
    assert not await cuts("POST", f"{DC}/rules", "local", **DROP)


def test_a_caller_on_the_node_arrives_by_loopback() -> None:
    assert lockout.way_to(ip_address("127.0.0.1")) == (ip_address("127.0.0.1"), "lo")


async def test_undone_rules_are_not_the_last_good_ones(three_nodes: ThreeNodes) -> None:
    loader = three_nodes["n1"].service(Loader)

    async def in_force() -> list[str]:
        await loader.sync()
        assert loader.files is not None
        return [rule.text for rule in loader.files.cluster.rules]

    await three_nodes.call("PUT", f"{DC}/options", {"enable": 1})
    assert await in_force() == []
    await three_nodes.store.write(CLUSTER_FILE, f"{ON}[RULES]\nIN DORP\n")
    await three_nodes.call("PUT", f"{DC}/rules/0", {**DROP, **UNDO})
    assert await in_force() == ["IN DROP"]
    await three_nodes.call("DELETE", TRIAL)
    assert await in_force() == []


async def test_another_node_undoes_an_unconfirmed_change_but_no_plain_one(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trial, "TRIAL_S", 2.0)
    await three_nodes.call("PUT", f"{DC}/options", {"enable": 1, **UNDO}, on="n1")
    await three_nodes.call("POST", f"{DC}/rules", SSH, on="n2")
    assert stored.is_armed(three_nodes.store)
    await three_nodes["n1"].kill()
    await until(lambda: not text(three_nodes, trial.FILE))
    assert "enable" not in text(three_nodes) and "IN SSH(ACCEPT)" in text(three_nodes)
    with pytest.raises(KvorumError, match="may have been undone"):
        await three_nodes.call("POST", TRIAL)


async def test_an_expired_change_is_not_in_force_on_a_node_without_quorum(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_nodes.call("POST", f"{DC}/rules", {**DROP, **UNDO})
    for name in ("n1", "n2"):
        await three_nodes[name].kill()
    assert "DROP" in stored.text_in_force(three_nodes["n3"].store, CLUSTER_FILE)
    monkeypatch.setattr(stored, "time", SimpleNamespace(time=lambda: time.time() + trial.TRIAL_S))
    assert "DROP" in text(three_nodes) and not stored.text_in_force(three_nodes["n3"].store, CLUSTER_FILE)
    await three_nodes["n1"].boot()
    await until(lambda: not text(three_nodes))


async def test_only_its_author_or_an_administrator_ends_a_trial(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    call, ann = three_nodes.call, "ann@pve"
    await three_nodes.store.write("user.cfg", f"user:{ann}:1:0::::::\nacl:1:/nodes/n2:{ann}:Administrator:\n")
    await call("POST", f"{DC}/rules", {**DROP, **UNDO})
    assert await call("GET", TRIAL, user=ann) is None and (await call("GET", TRIAL))["seconds"] > 30
    for verb in ("POST", "DELETE"):
        with pytest.raises(PermissionDenied):
            await call(verb, TRIAL, user=ann)
    with pytest.raises(KvorumError, match="root@pam waits for its confirmation"):
        await call("POST", f"{HOST}/rules", {**DROP, **UNDO}, user=ann)
    await call("DELETE", TRIAL)
    assert three_nodes.store.read(CLUSTER_FILE) is None

    await call("POST", f"{HOST}/rules", {**DROP, **UNDO}, user=ann)
    monkeypatch.setattr(trial_methods, "LOADED_S", 50.0)
    with pytest.raises(KvorumError, match="older than the new rules"):
        await call("POST", TRIAL, user=ann)
    monkeypatch.setattr(trial_methods, "LOADED_S", -1.0)
    await three_nodes["n1"].service(Loader).sync()
    await call("POST", TRIAL, user=ann)
    assert await call("GET", TRIAL) is None and "IN DROP" in text(three_nodes, "nodes/n2/host.fw")


@pytest.mark.parametrize("state", [State.FAILED, State.STOPPED])
async def test_rules_that_no_connection_has_passed_are_not_confirmed(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch, state: State
) -> None:
    """The node would load them later, and lock the administrator out."""
    loader = three_nodes["n1"].service(Loader)

    async def do_not_load() -> None:
        loader.state = state

    monkeypatch.setattr(loader, "_load", do_not_load)
    monkeypatch.setattr(trial_methods, "LOADED_S", -60.0)
    await three_nodes.call("PUT", f"{DC}/options", {"enable": 1, **UNDO})
    await loader.sync()
    with pytest.raises(KvorumError, match="node 'n1' has not loaded them"):
        await three_nodes.call("POST", TRIAL)
    assert await three_nodes.call("GET", TRIAL)


async def test_rules_go_into_a_clone_and_away_with_their_guest(three_nodes: ThreeNodes) -> None:
    for vmid in (100, 101):
        await three_nodes.store.write(f"firewall/{vmid}.fw", "[RULES]\nIN ACCEPT # a former guest's\n")
    await three_nodes.create(100)
    assert await three_nodes.call("GET", f"{VM}/rules") == []
    await asyncio.gather(*(three_nodes.call("POST", f"{VM}/rules", SSH, on=node) for node in ("n1", "n2")))
    await three_nodes.run("POST", "/nodes/n1/qemu/100/clone", {"newid": 101})
    await three_nodes.run("DELETE", "/nodes/n1/qemu/100")
    assert text(three_nodes, "firewall/101.fw") == "[RULES]\n\nIN SSH(ACCEPT)\nIN SSH(ACCEPT)\n"
    assert three_nodes.store.read("firewall/100.fw") is None


async def test_a_guests_status_has_the_three_switches(three_nodes: ThreeNodes) -> None:
    write, call = three_nodes.store.write, three_nodes.call
    await write("nodes/n1/qemu-server/100.conf", "net0: virtio=BC:24:11:00:00:01,firewall=1\n")
    card = "name=eth{0},bridge=vmbr0,hwaddr=BC:24:11:00:01:0{0},firewall={0}"
    await write("nodes/n1/lxc/200.conf", "".join(f"net{n}: {card.format(n)}\n" for n in (0, 1)))
    await write(CLUSTER_FILE, "[OPTIONS]\nenable: 0\n")
    status = await call("GET", f"/kvorum{VM}/status")
    assert (status["cluster"], status["enabled"]) == ("off", 0)
    assert status["cards"] == [{"key": "net0", "filter": "no-bridge"}]

    await write(CLUSTER_FILE, ON)
    await until(lambda: stored.is_armed(three_nodes.store))
    await write(stored.CONSENT_FILE, stored.AWAITED)
    assert (await call("GET", f"/kvorum{CT}/status"))["cluster"] == "on"
    for place in (DC, CT):
        await call("PUT", f"{place}/options", {"enable": 1})
    assert (await call("GET", f"/kvorum{CT}/status"))["enabled"]
    await write("firewall/200.fw", f"{ON}[RULES]\nIN DROP -p nonsense\n")
    assert await call("GET", f"/kvorum{CT}/status") == {
        "state": "unavailable",
        "cluster": "on",
        "enabled": 1,
        "cards": [{"key": "net0", "filter": "off"}, {"key": "net1", "filter": "on"}],
        "outdated-files": ["firewall/200.fw"],
    }


async def test_only_kvorum_pos_places_a_new_rule(three_nodes: ThreeNodes) -> None:
    call = three_nodes.call
    await call("POST", f"{DC}/groups", {"group": "web"})
    for rules in (f"{DC}/rules", f"{HOST}/rules", f"{DC}/groups/web"):
        for comment, place in (("a", {"pos": 0}), ("b", {"pos": 1}), ("c", {"pos": 2, "kvorum-pos": 2})):
            warnings: list[str] = []
            rule = {**SSH, "enable": 1, "comment": comment, **place}
            await three_nodes.answer(Identity("root@pam"), "POST", rules, rule, warnings=warnings)
            assert any("use 'kvorum-pos'" in text for text in warnings) == (comment == "b")
        assert [(row["pos"], row["comment"]) for row in await call("GET", rules)] == list(enumerate("bac"))
        assert (await call("GET", f"{rules}/1"))["pos"] == "1"
    await call("PUT", f"{HOST}/options", {"enable": 1, "nf_conntrack_max": 65536, "tcpflags": 1})
    for path in (f"{DC}/rules", f"{DC}/rules/1", f"{DC}/options", f"{HOST}/rules/1", f"{HOST}/options"):
        assert not list(type_faults("GET", str(template_of("GET", path)), await call("GET", path)))


async def test_rules_that_name_a_removed_set_keep_their_meaning(three_nodes: ThreeNodes) -> None:
    await with_guests(three_nodes)
    call, loader, warnings = three_nodes.call, three_nodes["n1"].service(Loader), list[str]()
    await call("POST", f"{DC}/ipset", {"name": "some"})
    for base, rule in ((DC, DROP), (VM, DROP), (CT, SSH)):
        await call("POST", f"{base}/rules", {**rule, "source": "+some"})
        await call("PUT", f"{base}/options", {"enable": 1})

    async def blocks_all() -> list[bool | None]:
        await loader.sync()
        assert loader.files is not None
        rules = (loader.files.guests[vmid].rules[0] for vmid in (100, 200))
        return [rule.blocks if isinstance(rule, BrokenRule) else None for rule in rules]

    assert await blocks_all() == [None, None]
    await three_nodes.answer(Identity("root@pam"), "DELETE", f"{DC}/ipset/some", {}, warnings=warnings)
    assert len(warnings) == 1 and "firewall/100.fw and firewall/200.fw" in warnings[0]
    await call("DELETE", f"{DC}/rules/0")
    assert await blocks_all() == [None, None] and loader.files and not loader.files.outdated
    await call("POST", f"{DC}/ipset", {"name": "some"})
    assert [(row["name"], row.get("comment")) for row in await call("GET", f"{DC}/ipset")] == [("some", None)]
    with pytest.raises(ParameterError, match="already exists"):
        await call("POST", f"{DC}/ipset", {"name": "some"})
    for path in (f"{DC}/ipset/some", f"{VM}/rules/0", f"{CT}/rules/0", f"{DC}/ipset/some"):
        await call("DELETE", path)
    assert await call("GET", f"{DC}/ipset") == []
