"""Tests which settings need a restart of the installed Corosync, and compares the result with our table.

The settings come from corosync.conf(5) and votequorum(5). Each test changes a group of settings with one
reload. A setting counts as applied by the reload if a later restart changes nothing more.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

import pytest
from corosync_ring import Ring, corosync_ring, unavailable

from kvorum.store.corosync import Cfg, Cmap, Configuration, CorosyncError, Votequorum
from kvorum.store.corosync.fixed import AT_START, LINK_AT_START, ignored_changes

pytestmark = [
    pytest.mark.skipif(bool(unavailable()), reason=unavailable() or "-"),
    pytest.mark.timeout(180),
]

IGNORED_WITH_LOG = {
    "system.allow_knet_handle_fallback": "yes",
    "system.move_to_root_cgroup": "no",
    "system.priority": "min",
    "system.qb_ipc_type": "socket",
    "system.sched_rr": "no",
    "system.state_dir": "/tmp",
    "totem.ip_version": "ipv4",
    "totem.netmtu": "1400",
    "totem.rrp_mode": "passive",
    "totem.threads": "2",
    "totem.transport": "udpu",
    "totem.version": "3",
}
"""Settings that a reload ignores, with a message in Corosync's log."""
IGNORED_SILENTLY = {
    "quorum.allow_downscale": "1",
    "quorum.last_man_standing": "1",
    "quorum.wait_for_all": "1",
}
"""Settings that a reload ignores silently. votequorum's flags change only after a restart."""
APPLIED = {
    "totem.block_unlisted_ips": "no",
    "totem.cancel_token_hold_on_retransmit": "yes",
    "totem.consensus": "3000",
    "totem.downcheck": "2000",
    "totem.fail_recv_const": "3000",
    "totem.heartbeat_failures_allowed": "3",
    "totem.hold": "100",
    "totem.join": "60",
    "totem.knet_compression_level": "3",
    "totem.knet_compression_model": "zlib",
    "totem.knet_compression_threshold": "200",
    "totem.knet_mtu": "1300",
    "totem.knet_pmtud_interval": "40",
    "totem.max_messages": "20",
    "totem.max_network_delay": "60",
    "totem.merge": "300",
    "totem.miss_count_const": "6",
    "totem.send_join": "10",
    "totem.seqno_unchanged_const": "20",
    "totem.token": "2000",
    "totem.token_retransmit": "300",
    "totem.token_retransmits_before_loss_const": "6",
    "totem.token_warning": "50",
    "totem.window_size": "60",
}
"""Settings that a reload applies, as Corosync's ``runtime.config`` keys show."""


def with_settings(text: str, settings: Mapping[str, str]) -> str:
    """Returns the configuration ``text`` with these settings added, each in its section."""
    for key, value in settings.items():
        name, _, setting = key.partition(".")
        text = re.sub(rf"^  {setting}: .*\n", "", text, flags=re.M) if name == "totem" else text
        if f"{name} {{\n" not in text:
            text += f"{name} {{\n}}\n"
        text = text.replace(f"{name} {{\n", f"{name} {{\n  {setting}: {value}\n", 1)
    return text


def write_settings(ring: Ring, settings: Mapping[str, str]) -> str:
    ring.config_version += 1
    text = with_settings(ring.config(), settings)
    for node in ring.nodes.values():
        (node.directory / "etc" / "corosync.conf").write_text(text)
    return text


def reload(ring: Ring) -> None:
    with ring.inside(1), Cfg() as cfg:
        cfg.reload()


def runtime_settings(ring: Ring) -> dict[str, object]:
    with ring.inside(1), Cmap() as cmap, Votequorum() as votes:
        return {**cmap.items("runtime.config."), "flags": votes.info().flags}


def restart(ring: Ring) -> None:
    for number in ring.nodes:
        ring.stop(number)
    for number in ring.nodes:
        ring.start(number)
    for number in ring.nodes:
        ring.wait_members(number, list(ring.nodes))


def test_settings_that_a_reload_logs_as_ignored_are_in_the_table() -> None:
    with corosync_ring(1) as ring:
        old = Configuration.read(ring.config())
        write_settings(ring, IGNORED_WITH_LOG)
        reload(ring)
        logged = set(
            re.findall(r"Modified entry '([\w.]+)' in corosync.conf cannot be changed", ring.output(1))
        )
        assert logged == IGNORED_WITH_LOG.keys() <= AT_START.keys()
        unread = {"totem.version"}  # our parser rejects any other value before the comparison
        warnings = ignored_changes(
            old,
            Configuration.read(
                write_settings(ring, {k: v for k, v in IGNORED_WITH_LOG.items() if k not in unread})
            ),
        )
        assert {line.split(" ")[0] for line in warnings} == IGNORED_WITH_LOG.keys() - unread


def test_settings_that_a_reload_silently_ignores_are_in_the_table() -> None:
    with corosync_ring(1) as ring:
        before = runtime_settings(ring)
        write_settings(ring, IGNORED_SILENTLY)
        reload(ring)
        assert runtime_settings(ring) == before
        restart(ring)
        assert runtime_settings(ring) != before and IGNORED_SILENTLY.keys() <= AT_START.keys()


def test_settings_that_a_reload_applies_are_not_in_the_table() -> None:
    with corosync_ring(1) as ring:
        before = runtime_settings(ring)
        old = Configuration.read(ring.config())
        new = Configuration.read(write_settings(ring, APPLIED))
        reload(ring)
        after_reload = runtime_settings(ring)
        keys = [f"runtime.config.{key}" for key in APPLIED]
        assert [key for key in keys if after_reload[key] == before[key]] == [] and ignored_changes(
            old, new
        ) == []
        restart(ring)
        after_restart = runtime_settings(ring)
        assert [key for key in keys if after_reload[key] != after_restart[key]] == []


@pytest.mark.parametrize(("key", "value"), [("knet_transport", "sctp"), ("mcastport", "5500")])
def test_a_reload_does_not_change_a_links_transport_or_port(key: str, value: str) -> None:
    with corosync_ring(2) as ring:
        ring.config_version += 1
        text = ring.config().replace("linknumber: 0\n", f"linknumber: 0\n    {key}: {value}\n")
        for node in ring.nodes.values():
            (node.directory / "etc" / "corosync.conf").write_text(text)
        try:
            reload(ring)
        except CorosyncError as error:
            assert key == "knet_transport" and error.name == "CS_ERR_INVALID_PARAM"
        ring.stop(2)
        ring.start(2)
        ring.wait_members(2, [2])  # with the new setting, node 2 finds no peer
        ring.wait_members(1, [1])
        assert key in LINK_AT_START
