"""Tests the format of a container's configuration."""

from __future__ import annotations

import pytest

from kvorum.core.errors import ParameterError
from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.config.pending import Pending
from kvorum.guests.model.container_config import (
    DEFAULT_ID_MAP,
    Card,
    ContainerConfig,
    Device,
    Features,
    Source,
)
from kvorum.guests.model.container_config.meanings import meaning
from kvorum.guests.model.vm_config import VmConfig

SCHEMA = ContainerConfig.schema
ROOT = "rootfs: local:100/vm-100-disk-0.raw,size=8G\n"
RAW = (
    "lxc.cgroup2.devices.allow: c 10:200 rwm\n"
    "lxc.cap.drop: \n"
    "lxc.cgroup2.devices.allow = c 226:* rwm  # the GPU\n"
    'lxc.mount.auto: "proc:rw sys:rw"\n'
    "lxc.environment:COLOUR=red #1\n"
)


def parse(text: str) -> ContainerConfig:
    return ContainerConfig.parse(100, text)


def raw_text(config: ContainerConfig) -> list[str]:
    return [config.document.lines[line.line - 1].rstrip("\n") for line in config.raw]


def edited(config: ContainerConfig) -> ContainerConfig:
    """Returns the configuration after every kind of edit."""
    config = config.edit({"arch": "arm64", "tty": "1", "description": "notes"}, frozenset({"swap"}))
    return config.with_pending(Pending({"memory": "64"}, {"mp0": False})).applied()


def test_raw_lines_are_read_in_order_and_survive_every_edit() -> None:
    config = parse(ROOT + RAW + "swap: 0\n")
    assert [(line.line, line.key, line.unquoted) for line in config.raw] == [
        (2, "lxc.cgroup2.devices.allow", "c 10:200 rwm"),
        (3, "lxc.cap.drop", ""),
        (4, "lxc.cgroup2.devices.allow", "c 226:* rwm"),
        (5, "lxc.mount.auto", "proc:rw sys:rw"),
        (6, "lxc.environment", "COLOUR=red #1"),
    ]
    assert config.faults == () and RAW in edited(config).document.render()
    assert len(VmConfig.parse(100, RAW).faults) == 5


def test_raw_lines_that_were_appended_below_pending_changes_count_and_stay() -> None:
    config = parse(ROOT + "lxc.a: 1\n\n[PENDING]\nmemory: 64\n" + RAW)
    assert raw_text(config) == ["lxc.a: 1", *RAW.splitlines()]
    assert config.applied().document.render() == "memory: 64\n" + ROOT + "lxc.a: 1\n" + RAW


def test_the_typed_values() -> None:
    config = parse(
        ROOT + "mp10: /tank/a b,mp=data//a/,ro=1,shared=1,backup=1,idmap=u:33:1000:1;g:33:1000:1\n"
        "mp2: volume=/dev/sdb1,mp=/disk,mountoptions=noatime;nodev,idmap=passthrough\n"
        "mp0: local:100/vm-100-disk-1.raw,mp=/srv,backup=yes\ndev0: /dev/dri/card0,gid=44,deny-write=1\n"
        "features: nesting=1,mount=nfs;cifs\nenv: A=1\0B=x #y\\0C=\nunprivileged: 1\n"
        "net1: bridge=vmbr0,name=eth1,hwaddr=bc-24-11-00-00-01,tag=5,rate=1.5,mtu=9000,ip=dhcp,ip6=auto\n"
    )
    assert [(key, m.source, m.path, m.backup) for key, m in config.mounts.items()] == [
        ("rootfs", Source.VOLUME, "/", True),
        ("mp0", Source.VOLUME, "/srv", True),
        ("mp2", Source.DEVICE, "/disk", False),
        ("mp10", Source.BIND, "/data/a", False),
    ]
    bind, device, card = config.mounts["mp10"], config.mounts["mp2"], config.cards["net1"]
    assert (bind.read_only, bind.shared, bind.id_map.outside("g", 33)) == (True, True, 1000)
    assert (device.options, device.passthrough, bool(device.id_map)) == (("noatime", "nodev"), True, False)
    assert (card.mac, card.nic.tag, card.nic.rate_bytes_s, card.mtu) == (
        "BC:24:11:00:00:01",
        5,
        1_500_000,
        9000,
    )
    assert Card.parse(str(card)) == card and str(card).startswith("name=eth1,bridge=vmbr0,hwaddr=BC:")
    assert config.devices == {"dev0": Device("/dev/dri/card0", 0, 44, 0o660, True)}
    assert config.features == Features(nesting=True, mount=("nfs", "cifs"))
    assert config.env == {"A": "1", "B": "x #y", "C": ""} and "\0" not in config.settings["env"]
    assert (config.id_map, config.bridges, config.faults) == (DEFAULT_ID_MAP, {"net1": "vmbr0"}, ())


def test_a_file_without_the_key_is_privileged_and_raw_lines_replace_the_map_of_ids() -> None:
    assert not parse(ROOT).unprivileged and parse(ROOT).id_map.outside("u", 5) == 5
    id_map = parse("unprivileged: 1\nlxc.idmap: u  0 100000 1000\nlxc.idmap = u 1000 1000 1\n").id_map
    assert [id_map.outside("u", id) for id in (999, 1000, 1001)] == [100_999, 1000, None]


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("mp0: /a", "path inside the container is missing"),
        ("mp0: /a,mp=/", "mp=/ is the place of rootfs"),
        ("mp0: /a,mp=/b/../..", "'.' or '..'"),
        ("mp0: /a/../b,mp=/b", "'.' or '..'"),
        ("mp0: local:1,mp=/proc", "can't be mounted in /proc"),
        ("mp0: local:1,mp=//proc/self/root/tmp/a", "can't be mounted in /proc"),
        ("mp0: local:1,mp=dev/", "can't be mounted in /dev"),
        ("mp0: local:1,mp=/sys/fs", "can't be mounted in /sys"),
        ("mp0: none,mp=/b", "neither a volume nor"),
        ("mp0: local:8G,mp=/b", "without a unit"),
        ("mp0: /a,mp=/b,mountoptions=suid", "'suid' is unknown"),
        ("mp0: /a,mp=/b,idmap=u:0:0", "not a range of ids"),
        ("mp0: /a,mp=/b,mp=/c", "set twice"),
        ("mp0: local:1,mp=/b,import-from=/a", "not an option"),
        ("net0: bridge=vmbr0", "add name=eth0"),
        ("net0: name=a/b", "not a card's name"),
        ("net0: name=eth0,ip=192.0.2.1", "prefix length"),
        ("net0: name=eth0,gw6=fe80::1%a b", "not an IP address"),
        ("net0: name=eth0,mtu=1", "from 64 to"),
        ("dev0: /etc/shadow", "not the path of a device"),
        ("dev0: /dev/../etc/shadow", "'.' or '..'"),
        ("dev0: /dev/a,mode=4777", "octal mode"),
        ("features: docker=1", "not an option"),
        ("env: A", "NAME=VALUE"),
        ("unprivileged: perhaps", "neither true nor false"),
        ("unprivileged = 1", "not a setting"),
        ("unpriviledged: 1", "unknown setting"),
        ("lxc.idmap: u 0 100000", "not a range of ids"),
        ("lxc.idmap: u 0 4294967295 2", "not a range of ids"),
    ],
)
def test_a_wrong_line_keeps_the_container_from_starting_and_is_named(line: str, cause: str) -> None:
    config = parse(f"{ROOT}{line}\n")
    _ = config.mounts, config.cards, config.devices, config.features, config.env, config.id_map
    with pytest.raises(GuestConfigError, match=r"CT 100 can't start: 100\.conf line 2") as raised:
        config.check_complete()
    assert cause in str(raised.value)


def test_overlapping_ids_and_a_missing_root_volume_are_named() -> None:
    with pytest.raises(GuestConfigError, match=r"line 3: lxc\.idmap: the ids of 'u 1000 1000 1' overlap"):
        parse(ROOT + "lxc.idmap: u 0 100000 65536\nlxc.idmap: u 1000 1000 1\n").check_complete()
    with pytest.raises(GuestConfigError, match="no root volume"):
        parse("memory: 64\n").check_complete()
    parse(ROOT + "ostype: plan9\ntimezone: ../x\n").check_complete()


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("mp0: /a,mp=/x\nmp1: /b,mp=x/\n", "mp1"),
        ("mp0: local:100/vm-100-disk-0.raw,mp=/x\n", "mp0"),
        ("net0: name=eth0\nnet1: name=eth0\n", "net1"),
    ],
)
def test_a_new_setting_may_not_repeat_a_path_a_volume_or_a_name(text: str, key: str) -> None:
    parse(ROOT + text).check_distinct({"memory"})
    with pytest.raises(ParameterError, match="too; choose another"):
        parse(ROOT + text).check_distinct({key})


def test_an_option_without_effect_is_reported_and_prevents_no_start() -> None:
    config = parse(ROOT + "mp0: local:100/vm-100-disk-1.raw,mp=/a,quota=1,keepattrs=0\n")
    config.check_complete()
    assert config.fault_summary == "100.conf line 2: quota=1 in mp0 is not supported"


def test_every_setting_has_a_meaning() -> None:
    assert [key for key in SCHEMA.names() if not meaning(key)] == []
