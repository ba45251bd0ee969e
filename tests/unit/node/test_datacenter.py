"""Tests datacenter.cfg, nodes/N/config, the lists of jobs, and the methods that use them."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from built import services_in
from node_world import context
from pydantic import ValidationError

from kvorum.api.declaration import NoParameters, read_json
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.guests.model.registry import config_path
from kvorum.node import wake
from kvorum.node.datacenter import problems
from kvorum.node.methods import datacenter, index, jobs, status
from kvorum.node.methods.datacenter import Options
from kvorum.node.methods.index import NextId
from kvorum.node.methods.jobs import (
    ScheduleQuery,
)
from kvorum.node.methods.models import NodePath
from kvorum.node.methods.status import Config, ConfigQuery
from kvorum.node.node_config import WakeRequest, wake_request
from kvorum.replication.methods import status as replication
from kvorum.replication.methods.status import NodeReplication


async def test_options_are_set_shown_as_objects_and_taken_out() -> None:
    ctx = context()
    await ctx.store.write("datacenter.cfg", "#Rack 7\nunknown-thing: x\nkeyboard: de\n")
    await datacenter.set_options(
        ctx,
        Options(
            **{  # type: ignore[arg-type]
                "migration": "insecure,network=198.51.100.0/24",
                "registered-tags": "a;b",
                "max_workers": 4,
                "delete": "keyboard",
            }
        ),
    )
    assert await datacenter.read_options(ctx, NoParameters()) == {
        "unknown-thing": "x",
        "migration": {"type": "insecure", "network": "198.51.100.0/24"},
        "registered-tags": ["a", "b"],
        "max_workers": 4,
        "description": "Rack 7\n",
    }
    file = ctx.store.read("datacenter.cfg")
    assert file is not None and file.text.startswith("#Rack 7\nunknown-thing: x\n")
    await datacenter.set_options(ctx, Options(description="New"))
    assert (await datacenter.read_options(ctx, NoParameters()))["description"] == "New\n"
    with pytest.raises(ParameterError, match="can't delete 'language' and set it"):
        await datacenter.set_options(ctx, Options(language="de", delete="language"))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "invalid",
    [
        {"migration": "insecure,network=here"},
        {"migration": "sometimes"},
        {"next-id": "lower=500,upper=200"},
        {"crs": "ha=clever"},
        {"bwlimit": "clone=fast"},
        {"mac_prefix": "01:00"},
        {"language": "xx"},
        {"tag-style": "colour=red"},
        {"http_proxy": "ftp://x"},
    ],
)
def test_a_wrong_option_is_refused(invalid: dict[str, str]) -> None:
    with pytest.raises(ValidationError):
        Options(**invalid)  # type: ignore[arg-type]


async def test_without_the_right_to_audit_only_the_options_for_the_page_are_shown() -> None:
    ctx = context(None, "/ Nothing")
    await ctx.store.write("datacenter.cfg", "keyboard: de\nmax_workers: 4\n")
    assert await datacenter.read_options(ctx, NoParameters()) == {"keyboard": "de"}


async def test_the_next_id_comes_from_the_range_that_the_admin_chose() -> None:
    ctx = context()
    assert await index.cluster_nextid(ctx, NextId(vmid=None)) == "100"
    await ctx.store.write("datacenter.cfg", "next-id: lower=500,upper=502\n")
    assert await index.cluster_nextid(ctx, NextId(vmid=None)) == "500"
    await ctx.store.write(config_path("n1", 500), "")
    await ctx.store.write(config_path("n1", 501), "")
    with pytest.raises(ParameterError, match="no VM id is free"):
        await index.cluster_nextid(ctx, NextId(vmid=None))


async def test_jobs_are_listed_from_their_file(tmp_path: Path) -> None:
    ctx = context()
    ctx = replace(ctx, services=services_in(tmp_path, ctx.store))
    await ctx.store.write("replication.cfg", "local: 100-0\n\ttarget n2\n\tdisable\n")
    await ctx.store.write(config_path("n1", 100), "")
    (job,) = await replication.node_replication(ctx, NodeReplication(node="n1", guest=None))
    assert (job["guest"], job["jobnum"], job["target"], job["disable"]) == (100, 0, "n2", True)


async def test_a_schedule_is_analysed_from_the_time_that_is_given() -> None:
    rows = await jobs.schedule_analyze(
        context(), ScheduleQuery(schedule="*/15", starttime=1_800_000_000, iterations=3)
    )
    stamps = [int(str(row["timestamp"])) for row in rows]
    assert stamps[0] > 1_800_000_000 and stamps == [stamps[0], stamps[0] + 900, stamps[0] + 1800]
    assert str(rows[0]["utc"]).endswith("2027")
    with pytest.raises(ValidationError):
        ScheduleQuery(schedule="every now and then")  # type: ignore[call-arg]


async def test_a_nodes_own_options_are_kept_with_its_digest() -> None:
    ctx = context()
    await status.set_config(ctx, Config(node="n1", wakeonlan="02:00:5E:00:53:01", description="Rack 7"))
    config = await status.read_config(ctx, ConfigQuery(node="n1", property=None))
    assert (config["wakeonlan"], config["description"]) == ("02:00:5E:00:53:01", "Rack 7\n")
    one_property = await status.read_config(ctx, ConfigQuery(node="n1", property="wakeonlan"))
    assert one_property == {"wakeonlan": "02:00:5E:00:53:01"}
    with pytest.raises(Conflict):
        await status.set_config(ctx, Config(node="n1", delete="wakeonlan", digest="0" * 40))  # type: ignore[arg-type]
    with pytest.raises(ParameterError, match="is not a MAC address"):
        await status.set_config(ctx, Config(node="n1", wakeonlan="here"))


def test_a_magic_packet_is_the_address_sixteen_times() -> None:
    packet = wake.magic_packet("02:00:5e:00:53:01")
    assert packet == b"\xff" * 6 + b"\x02\x00\x5e\x00\x53\x01" * 16
    assert wake_request(
        "02:00:5e:00:53:01,bind-interface=vmbr0,broadcast-address=192.0.2.255"
    ) == WakeRequest("02:00:5e:00:53:01", "vmbr0", "192.0.2.255")


async def test_wake_on_lan_reports_missing_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    ctx, sent = context(), []
    with pytest.raises(ParameterError, match="it is already on"):
        await status.wakeonlan(ctx, NodePath(node="n1"))
    with pytest.raises(KvorumError, match="pvesh set /nodes/n2/config --wakeonlan MAC") as refused:
        await status.wakeonlan(ctx, NodePath(node="n2"))
    assert refused.value.cause == {"code": "no-wake-address", "values": {"node": "n2"}}

    async def send(request: WakeRequest, own_address: str) -> None:
        sent.append(request.mac)

    monkeypatch.setattr(wake, "send", send)
    await ctx.store.write("nodes/n2/config", "wakeonlan: 02:00:5E:00:53:01\n")
    assert await status.wakeonlan(ctx, NodePath(node="n2")) == "02:00:5E:00:53:01"
    assert sent == ["02:00:5E:00:53:01"]


def test_packages_are_read_off_dpkgs_list(tmp_path: Path) -> None:
    from kvorum.node.report import packages

    file = tmp_path / "status"
    file.write_text(
        "Package: corosync\nStatus: install ok installed\nVersion: 3.1.9\n\n"
        "Package: systemd\nStatus: deinstall ok config-files\nVersion: 1\n"
    )
    assert packages(file) == "corosync 3.1.9\n"
    assert packages(tmp_path / "none").startswith("unknown")


async def test_a_change_of_a_nodes_options_does_not_undo_a_simultaneous_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ctx = context()
    transact = ctx.store.transact

    async def overtaken(*arguments: Any, **options: Any) -> int:
        monkeypatch.setattr(ctx.store, "transact", transact)
        await status.set_config(ctx, Config(node="n1", description="Rack 7"))
        return await transact(*arguments, **options)

    monkeypatch.setattr(ctx.store, "transact", overtaken)
    await status.set_config(ctx, Config(node="n1", wakeonlan="02:00:5E:00:53:01"))
    options = await status.read_config(ctx, ConfigQuery(node="n1"))
    assert (options["description"], options["wakeonlan"]) == ("Rack 7\n", "02:00:5E:00:53:01")


async def test_an_auditor_does_not_see_the_password_of_the_proxy() -> None:
    auditor, admin = context(None, "/ Sys.Audit"), context()
    for ctx in (auditor, admin):
        await ctx.store.write(
            "datacenter.cfg", "http_proxy: http://bob:se@cret@proxy:3128\nemail_from: a@b\n"
        )
    report = await status.node_report(auditor, NodePath(node="n1"))
    assert "cret" not in report and "http_proxy: http://proxy:3128\nemail_from: a@b\n" in report
    assert (await datacenter.read_options(auditor, NoParameters()))["http_proxy"] == "http://proxy:3128"
    assert "se@cret" in str(await datacenter.read_options(admin, NoParameters()))


async def test_the_timing_that_only_0_6_obeys_is_refused_but_a_stored_one_stays_and_is_no_error() -> None:
    with pytest.raises(ValueError, match="not one of usual, fast"):
        Options(ha="timing=patient")
    ctx = context()
    await ctx.store.write("datacenter.cfg", "ha: timing=patient\n")
    assert await datacenter.read_options(ctx, NoParameters()) == {}
    await datacenter.set_options(ctx, Options(ha="shutdown_policy=freeze"))
    assert (await datacenter.read_options(ctx, NoParameters()))["ha"] == {"shutdown_policy": "freeze"}
    file = ctx.store.read("datacenter.cfg")
    assert file is not None and "timing=patient" in file.text and not problems(file.text)


async def test_the_option_that_only_0_6_obeys_stays_in_the_file_and_is_no_error() -> None:
    ctx = context()
    await ctx.store.write("datacenter.cfg", "api-quirks: clients\n")
    await datacenter.set_options(ctx, Options(keyboard="de"))
    file = ctx.store.read("datacenter.cfg")
    assert file is not None and "api-quirks: clients\n" in file.text and not problems(file.text)
    assert await datacenter.read_options(ctx, NoParameters()) == {"keyboard": "de"}


async def test_the_allowed_tags_are_a_list_that_can_be_sent_back() -> None:
    ctx = context()
    await datacenter.set_options(ctx, Options.model_validate({"user-tag-access": "user-allow-list=a;b"}))
    options = await datacenter.read_options(ctx, NoParameters())
    assert options == {"user-tag-access": {"user-allow-list": ["a", "b"]}}
    assert read_json(json.dumps(options).encode()) == [("user-tag-access", "user-allow-list=a;b")]


def test_a_refusal_leaves_the_option_s_name_to_the_answer() -> None:
    with pytest.raises(ValueError, match="error, '1' is not one of"):
        Options.model_validate({"console": "1"})


async def test_a_change_of_one_property_keeps_the_others() -> None:
    ctx = context()
    await ctx.store.write(
        "datacenter.cfg", "ha: max_replica_age=60\nreplication: secure,network=192.0.2.0/24\n"
    )

    async def after(**changes: str) -> object:
        await datacenter.set_options(ctx, Options.model_validate(changes))
        return (await datacenter.read_options(ctx, NoParameters())).get(next(iter(changes)))

    assert await after(ha="timing=usual") == {"max_replica_age": "60", "timing": "usual"}
    assert await after(ha="timing=,shutdown_policy=freeze") == {
        "max_replica_age": "60",
        "shutdown_policy": "freeze",
    }
    assert await after(ha="max_replica_age=,shutdown_policy=") is None
    assert await after(replication="insecure") == {"type": "insecure", "network": "192.0.2.0/24"}
    await after(migration="secure,network=192.0.2.0/24")
    assert await after(migration="type=secure") == {"type": "secure"}, "Terraform removes it that way"
    with pytest.raises(ValueError, match="'timeing' is not a property"):
        await after(ha="timeing=")
