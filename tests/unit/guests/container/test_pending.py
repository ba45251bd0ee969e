"""A change without an effect says so, and a migration judges the settings of the next start."""

from __future__ import annotations

import pytest

from kvorum.guests.container.lxc.raw_lines import in_last_snapshot
from kvorum.guests.model.config.changes import ConfigChange, pending_notices
from kvorum.guests.model.container_config import ContainerConfig, Mount
from kvorum.guests.model.fit import Node, Run, Way
from kvorum.guests.operations.container.creation import with_host_managed
from kvorum.guests.placement.guest import Guest
from kvorum.guests.placement.rules import judge

ROOT, BIND = "rootfs: local:100/vm-100-disk-0.raw\n", "mp1: /tank,mp=/srv\n"
DELETED = ContainerConfig.parse(100, f"{ROOT}{BIND}[PENDING]\ndelete: mp1\n")


def test_only_the_pending_part_of_a_request_is_named() -> None:
    assert pending_notices(DELETED, ConfigChange({"memory": "64"})) == []
    (notice,) = pending_notices(DELETED, ConfigChange({"memory": "64"}, frozenset({"mp1"})))
    assert "of mp1 is pending" in notice and "'pct reboot 100'" in notice


@pytest.mark.parametrize("way", list(Way))
def test_a_bind_mount_holds_a_container_only_if_its_next_start_has_it(way: Way) -> None:
    for config in (DELETED, ContainerConfig.parse(100, f"{ROOT}[PENDING]\n{BIND}")):
        obstacles = judge(Guest(config, "n1", {}, Run("")), Node("n2"), way).obstacles
        assert any(each.key == "mp1" for each in obstacles) == (config is not DELETED)


def test_raw_lines_that_land_in_a_snapshot_are_named() -> None:
    text = f"{ROOT}lxc.cap.drop:\n[old]\n{ROOT}[new]\n{ROOT}lxc.cap.drop:\n"
    assert not in_last_snapshot(ContainerConfig.parse(100, text))
    notice = in_last_snapshot(ContainerConfig.parse(100, f"{text}lxc.pty.max: 9\n"))
    assert "line 8: the lines for lxc.pty.max belong to the snapshot 'new'" in notice and "[old]" in notice


@pytest.mark.parametrize("text", ["local:8,format=vmdk", "local:100/vm-100-disk-0.raw,format=qcow2"])
def test_only_a_new_volume_takes_a_format(text: str) -> None:
    Mount.parse("rootfs", "local:8,format=qcow2")
    with pytest.raises(ValueError, match="format"):
        Mount.parse("rootfs", text)


def test_the_lines_of_a_snapshot_s_image_are_no_mistake() -> None:
    text = f"{ROOT}entrypoint: /app\nlxc.init.uid: 2\n[old]\n{ROOT}lxc.init.uid: 1\n"
    assert not in_last_snapshot(ContainerConfig.parse(100, text))


@pytest.mark.parametrize("key", ["net0", "net1"])
@pytest.mark.parametrize(
    ("text", "option", "is_managed"),
    [
        ("entrypoint: /app", "", True),
        ("entrypoint: /app\nnet0: name=eth0,host-managed=1", "", True),
        ("entrypoint: /app\nnet0: name=eth0,host-managed=1", ",host-managed=0", False),
        ("entrypoint: /init\nnet0: name=eth0", "", False),
        ("net0: name=eth0,host-managed=1", "", False),
    ],
)
def test_an_application_s_cards_stay_host_managed(key: str, text: str, option: str, is_managed: bool) -> None:
    config, request = ContainerConfig.parse(100, f"{text}\n"), {key: f"name=lan,ip=dhcp{option}"}
    after = config.edit(first := with_host_managed(request, config))
    assert after.cards[key].host_managed == is_managed and with_host_managed(request, after) == first
