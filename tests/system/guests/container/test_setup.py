"""A container gets its names, addresses and login in the formats of its distribution."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from container_files import everything, make_tree, needs_root
from stand_ins import Lines

from kvorum.core.errors import ParameterError
from kvorum.core.resolver import Resolver
from kvorum.guests.container import inside
from kvorum.guests.container.inside import Tree, Volume, setup
from kvorum.guests.container.inside.files import BEGIN, END, Entry, Files
from kvorum.guests.model.container_config import ContainerConfig

WANTS = "/etc/systemd/system/multi-user.target.wants"
INTERFACES, ETH0 = "/etc/network/interfaces", "/etc/systemd/network/eth0.network"
CONNECTION = "/etc/NetworkManager/system-connections/eth0.nmconnection"
SYSTEMD = {"/sbin/init": "", "/lib/systemd/systemd": "", "/lib/systemd/systemd-networkd": ""}
NETWORKD = {
    **SYSTEMD,
    f"{WANTS}/systemd-networkd.service": "-> /lib/systemd/system/systemd-networkd.service",
    ETH0: "[Match]\nName=eth0\n\n[Network]\nDHCP=true\n\n[DHCPv4]\nUseDomains=true\n",
}
IFUPDOWN = {
    **SYSTEMD,
    "/sbin/ifup": "",
    "/sbin/ifquery": "",
    f"{WANTS}/networking.service": "-> /lib/systemd/system/networking.service",
    f"{WANTS}/systemd-networkd.service": "-> /lib/systemd/system/systemd-networkd.service",
    INTERFACES: "source /etc/network/interfaces.d/*\n",
}
NETPLAN = {**SYSTEMD, "/etc/netplan/10-lxc.yaml": "network:\n  ethernets:\n    eth0:\n      dhcp4: true\n"}
NETWORK_MANAGER = {
    **SYSTEMD,
    f"{WANTS}/NetworkManager.service": "-> /usr/lib/systemd/system/NetworkManager.service",
}
BUSYBOX = {
    "/sbin/init": "",
    "/sbin/ifup": "",
    "/sbin/getty": "",
    INTERFACES: "auto eth0\niface eth0 inet dhcp\nhostname $(hostname)\n",
    "/etc/inittab": "::sysinit:/sbin/openrc sysinit\n"
    + "".join(f"tty{n}::respawn:/sbin/getty 38400 tty{n}\n" for n in (1, 3)),
}
ALPINE = {
    **BUSYBOX,
    "/sbin/ifquery": "",
    "/usr/libexec/ifupdown-ng": "",
    INTERFACES: "auto eth0\niface eth0 inet dhcp\niface eth0 inet6 dhcp\nhostname $(hostname)\n",
}
DHCPCD = {**ALPINE, "/sbin/dhcpcd": "", "/etc/runlevels/default/dhcpcd": "", "/etc/init.d/networking": ""}
NIXOS = {"/sbin/init": "-> /nix/store/a-system/init", "/nix/store": ""}
SCRIPTS, WICKED, UCI = "/etc/sysconfig/network-scripts", "/etc/sysconfig/network", "/etc/config/network"
ROCKY_8 = {
    **SYSTEMD,
    "/sbin/ifup": "",
    f"{SCRIPTS}/ifup-eth": "",
    f"{SCRIPTS}/ifcfg-eth0": "DEVICE=eth0\nBOOTPROTO=dhcp\nDHCP_HOSTNAME=LXC_NAME\n",
}
SUSE = {**SYSTEMD, "/sbin/ifup": "", "/usr/sbin/wicked": "", f"{WICKED}/ifcfg-eth0": "BOOTPROTO='dhcp'\n"}
OPENWRT = {
    "/sbin/init": "",
    "/sbin/ifup": "",
    "/sbin/netifd": "",
    UCI: "config interface 'wan'\n option ifname 'eth0'\n option proto 'dhcp'\n\n"
    "config interface wan6\n option device eth0\n option proto dhcpv6\n",
}
STATIC = "ip=192.0.2.7/24,gw=192.0.2.1,ip6=2001:db8::7/64,gw6=fe80::1"
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGx zoë@laptop"


def config(card: str = STATIC, more: str = "") -> ContainerConfig:
    net = f"net0: name=eth0,bridge=vmbr0,hwaddr=BC:24:11:00:00:01,{card}\n" if card else ""
    return ContainerConfig.parse(100, f"hostname: web\nrootfs: local:100/vm-100-disk-0.raw\n{net}{more}")


def started(tree: dict[str, str], card: str = STATIC, more: str = "") -> dict[str, str]:
    """Returns a tree after a start, and checks that a second start changes nothing."""
    tree = dict(tree)
    for is_second in (False, True):
        entries = {
            path: Entry(link=text[3:]) if text[:3] == "-> " else Entry(text=text)
            for path, text in tree.items()
        }
        plan = setup.plan_start(Files(entries), config(card, more), Resolver(("192.0.2.53",), ("lan",)), None)
        assert not (is_second and plan.changes)
        for change in plan.changes:
            tree[change.path] = f"-> {change.link}" if change.link else change.text  # type: ignore[assignment]
        tree = {path: text for path, text in tree.items() if text is not None}
    return {**tree, "warnings": "\n".join(plan.warnings)}


def settings(text: str) -> list[str]:
    return [line.strip() for line in text.splitlines() if line.strip() and not line.strip().startswith("#")]


def test_ifupdown_gets_both_families() -> None:
    assert settings(started(IFUPDOWN)[INTERFACES])[1:] == [
        "auto eth0", "iface eth0 inet static", "address 192.0.2.7/24", "gateway 192.0.2.1",
        "iface eth0 inet6 static", "address 2001:db8::7/64", "gateway fe80::1",
    ]  # fmt: skip


def test_ifupdown_keeps_the_users_lines_where_they_are() -> None:
    part = "/etc/network/interfaces.d/eth0"
    own = ["post-up nft -f /etc/nat", "iface eth0 inet static", "address 10.0.0.1/8", "iface wg0 inet manual"]
    old = "auto eth0\r\niface eth0 inet static\r\n address 192.0.2.9\r\n netmask 255.0.0.0\r\n" + "\r\n".join(
        own
    )
    tree = started({**IFUPDOWN, part: old}, "ip=dhcp")
    assert settings(tree[part]) == ["auto eth0", "iface eth0 inet dhcp", *own]
    assert tree[INTERFACES] == IFUPDOWN[INTERFACES]


def test_busybox_gets_a_netmask_and_its_ttys() -> None:
    tree = started(BUSYBOX, "ip=192.0.2.7/24,ip6=auto")
    assert settings(tree[INTERFACES]) == [
        "auto eth0", "iface eth0 inet static", "address 192.0.2.7", "netmask 255.255.255.0",
        "hostname $(hostname)", "iface eth0 inet6 manual",
    ]  # fmt: skip
    assert [line[:4] for line in settings(tree["/etc/inittab"])[1:]] == ["tty1", "tty2"]
    assert "\ntty3::" in started(tree, more="tty: 3\n")["/etc/inittab"]


def test_networkd_keeps_what_is_not_an_address() -> None:
    old = "[Match]\nName = eth0\n[Network]\nAddress = 192.0.2.9/24\nLLMNR=no\n"
    old += "[Route]\nDestination=10.0.0.0/8\nGateway=192.0.2.2\n"
    assert settings(started({**NETWORKD, ETH0: old})[ETH0]) == [
        "[Match]", "Name = eth0", "[Network]", "LLMNR=no", "[Route]", "Destination=10.0.0.0/8",
        "Gateway=192.0.2.2", "[Network]", "Address=192.0.2.7/24", "Gateway=192.0.2.1",
        "Address=2001:db8::7/64", "Gateway=fe80::1", "DHCP=no", "IPv6AcceptRA=no",
    ]  # fmt: skip


def test_netplans_file_gives_way_while_the_card_has_an_address() -> None:
    tree, mask = started(NETPLAN, "ip=dhcp"), "/etc/systemd/network/10-netplan-eth0.network"
    assert (
        tree[mask] == "-> /dev/null"
        and "DHCP=ipv4" in tree[ETH0]
        and f"{WANTS}/systemd-networkd.service" in tree
    )
    assert not {mask, ETH0} & started(tree, "ip=manual").keys()


def test_network_manager_gets_addresses_and_name_servers() -> None:
    tree = started(NETWORK_MANAGER, "ip=192.0.2.7/24,gw=192.0.2.1")
    expected = ["[ipv4]", "method=manual", "address1=192.0.2.7/24", "gateway=192.0.2.1", "dns=192.0.2.53;"]
    assert settings(tree[CONNECTION])[-6:-1] == expected
    tree[CONNECTION] += "route1=10.0.0.0/8\n"
    assert settings(started(tree, "ip=dhcp")[CONNECTION])[-4:-2] == ["route1=10.0.0.0/8", "method=auto"]


@pytest.mark.parametrize(
    "tree",
    [IFUPDOWN, BUSYBOX, NETWORKD, NETPLAN, NETWORK_MANAGER, ALPINE, DHCPCD, NIXOS, ROCKY_8, SUSE, OPENWRT],
)
@pytest.mark.parametrize("later", ["", "ip=manual", "ip=dhcp,ip6=auto", "ip=192.0.2.8/24,host-managed=1"])
def test_an_address_that_the_card_has_lost_is_gone(tree: dict[str, str], later: str) -> None:
    first = started(tree, "ip=192.0.2.7/32,gw=198.51.100.1,ip6=2001:db8::7/64")
    assert any("198.51.100.1" in text for text in first.values())
    assert not [
        text
        for text in started(first, later).values()
        if any(old in text for old in ("2.7", ".100.1", "::7"))
    ]


def test_a_container_without_a_network_program_is_told() -> None:
    assert "eth0 gets no address" in started({"/sbin/init": ""})["warnings"]
    assert not started({"/sbin/init": ""}, "ip=dhcp")["warnings"]


@pytest.mark.parametrize("six", ["", ",ip6=dhcp", ",ip6=auto"])
@pytest.mark.parametrize("tree", [ALPINE, {**ALPINE, "/sbin/dhcpcd": ""}, DHCPCD])
def test_alpine_starts_no_client_that_flushes_its_fixed_address(tree: dict[str, str], six: str) -> None:
    after = started(tree, f"ip=192.0.2.7/24{six}")
    assert "dhcp" not in after[INTERFACES].split() and "address 192.0.2.7/24" in after[INTERFACES]
    if tree is DHCPCD:
        assert (
            "interface eth0\nnoipv4" in after["/etc/dhcpcd.conf"]
            and "/etc/runlevels/default/networking" in after
        )
    elif "dhcp" in six:
        assert ("up dhcpcd -6" in after[INTERFACES]) != bool(after["warnings"])


def test_nixos_gets_its_address_and_name_and_keeps_its_links() -> None:
    tree = started(NIXOS)
    assert {"Address=192.0.2.7/24", "DNS=192.0.2.53"} <= {*settings(tree.pop(ETH0))}
    first = {"/etc/systemd/network/10-kvorum-eth0.network": "-> eth0.network"}
    assert tree == {**NIXOS, **first, "/etc/hostname": "web\n", "warnings": ""}
    assert started({**NIXOS, "/etc/hostname": "-> static/hostname"})["/etc/hostname"] == "-> static/hostname"


def test_ifcfg_files_get_both_families() -> None:
    def values(text: str, names: str) -> list[str]:
        return subprocess.check_output(["sh", "-c", f"{text}echo {names}"], text=True).split()

    names = "$BOOTPROTO $IPADDR $PREFIX $GATEWAY $IPV6ADDR $DHCP_HOSTNAME"
    expected = ["none", "192.0.2.7", "24", "192.0.2.1", "2001:db8::7/64", "web"]
    assert values(started(ROCKY_8)[f"{SCRIPTS}/ifcfg-eth0"], names) == expected
    suse = started({**SUSE, f"{WICKED}/ifroute-eth0": "default 192.0.2.9 - -\n10.0.0.0/8 192.0.2.2 - -\n"})
    assert values(suse[f"{WICKED}/ifcfg-eth0"], "$BOOTPROTO $IPADDR $IPADDR_6") == [
        "static",
        "192.0.2.7/24",
        "2001:db8::7/64",
    ]
    routes = ["10.0.0.0/8 192.0.2.2 - -", "default 192.0.2.1 - eth0", "default fe80::1 - eth0"]
    assert settings(suse[f"{WICKED}/ifroute-eth0"]) == routes


def test_openwrt_gets_addresses_unless_its_owner_has_set_the_card_up() -> None:
    _, wan, wan6 = started(OPENWRT)[UCI].split("config interface")
    assert {"'wan'", "option proto 'static'", "option ipaddr '192.0.2.7/24'"} <= {*settings(wan)}
    assert {"option proto 'static'", "option ip6gw 'fe80::1'"} <= {*settings(wan6)}
    assert started(OPENWRT, "ip=dhcp")[UCI] == OPENWRT[UCI]
    assert "option device 'eth0'" in started({**OPENWRT, UCI: ""})[UCI]
    for own in (OPENWRT[UCI].replace("'dhcp'", "pppoe"), "config device\n list ports 'eth0'\n"):
        after = started({**OPENWRT, UCI: own})
        assert after[UCI] == own and "eth0 keeps the settings" in after["warnings"]


@needs_root
@pytest.mark.parametrize("name", ["debian-13-standard_1_amd64.tar.xz", "own.tar"])
async def test_only_a_standard_template_installs_packages(tmp_path: Path, name: str) -> None:
    tree = Tree(Volume(make_tree(tmp_path, {**NETWORKD, "/usr/bin/apt-get": ""})))
    await inside.personalise(tree, log := Lines(), ssh_keys=KEY, template=name)
    assert await inside.set_up(tree, config(), log) == (not log.warnings) == ("standard" in name)


@needs_root
async def test_a_new_systemd_without_distrobuilders_generator_is_told_about_nesting(tmp_path: Path) -> None:
    tree = Tree(Volume(make_tree(tmp_path, {**NETWORKD, "/usr/bin/run0": ""})))
    for more in ("", "features: nesting=1\n"):
        await inside.set_up(tree, config(more=more), log := Lines(), has_apparmor=True)
        assert ("--features nesting=1" in log.text) == (not more)
        assert (tmp_path / "etc/systemd/system.conf.d/10-kvorum.conf").exists() == (not more)


def test_names_replace_the_templates_and_keep_the_users() -> None:
    old = {
        "/etc/hosts": "127.0.1.1\tLXC_NAME\n127.0.0.1 localhost\n10.0.0.1 db\n",
        "/etc/resolv.conf": "nameserver 10.0.0.1\noptions edns0\n",
    }
    tree = started(old)
    assert settings(tree["/etc/hosts"]) == ["127.0.0.1 localhost", "10.0.0.1 db", "192.0.2.7 web.lan web"]
    assert tree["/etc/resolv.conf"] == f"{BEGIN}\nsearch lan\nnameserver 192.0.2.53\n{END}\noptions edns0\n"
    tree["/etc/resolv.conf"] += "nameserver 10.0.0.2\n"
    again = started(tree, more="nameserver: 192.0.2.54\n")["/etc/resolv.conf"]
    assert settings(again) == ["search lan", "nameserver 192.0.2.54", "options edns0", "nameserver 10.0.0.2"]


@needs_root
@pytest.mark.parametrize("shift", [0, 100_000])
async def test_a_start_writes_as_the_containers_root(tmp_path: Path, shift: int) -> None:
    files = {
        "/etc/resolv.conf": "-> ../run/stub.conf",
        "/etc/hostname": "mine\n",
        "/etc/.pve-ignore.hostname": "",
    }
    root = make_tree(tmp_path, NETWORKD | files)
    (root / "etc/hosts").write_bytes(b"10.0.0.1 db # \xe4 \xc3\x85\n")
    for path in (root, *root.rglob("*")):
        os.lchown(path, shift, shift)
    tree = Tree(Volume(root, inside.SHIFTED if shift else inside.UNSHIFTED))
    before = everything(root)
    await inside.set_up(tree, config(more="ostype: unmanaged\n"), log := Lines())
    assert everything(root) == before
    await inside.set_up(tree, config(more="nameserver: 192.0.2.53\ntimezone: Europe/Vienna\n"), log)
    assert {entry[1] for entry in everything(root, shift).values()} == {(0, 0)} and not log.warnings
    assert "nameserver 192.0.2.53" in (root / "etc/resolv.conf").read_text() and not (root / "run").exists()
    assert (root / "etc/hostname").read_text() == "mine\n"
    assert b"db # \xe4 \xc3\x85\n" in (root / "etc/hosts").read_bytes()
    assert (root / "etc/localtime").read_bytes() == Path("/usr/share/zoneinfo/Europe/Vienna").read_bytes()
    assert (root / "etc/systemd/system/sys-kernel-debug.mount").readlink() == Path("/dev/null")


@needs_root
async def test_a_containers_links_pipes_and_huge_files_do_no_harm(tmp_path: Path) -> None:
    outside = make_tree(tmp_path / "outside", {"file": "root:x:0:0\n"})
    links = {
        "/etc/hostname": f"-> {outside}/file",
        "/etc/shadow": "-> ../../outside/file",
        "/root": "-> ../outside",
    }
    root = make_tree(
        tmp_path / "root", SYSTEMD | links | {"/etc/passwd": "root:x:0:0\n", "/etc/systemd": "-> systemd"}
    )
    os.mkfifo(root / "etc/resolv.conf")
    with (root / "etc/hosts").open("wb") as file:
        file.truncate(1 << 40)
    before = everything(outside)
    await inside.personalise(Tree(Volume(root)), log := Lines(), password="secret", ssh_keys=KEY)
    await inside.set_up(Tree(Volume(root)), config(), log)
    assert everything(outside) == before
    assert (
        "/etc/hosts in the container stays as it is" in log.text
        and "eth0.network' in the container can't" in log.text
    )


@needs_root
async def test_a_new_container_is_unique_and_has_roots_login(tmp_path: Path) -> None:
    files = {
        "/etc/os-release": "-> ../usr/lib/os-release",
        "/usr/lib/os-release": 'ID="rocky"\nID_LIKE="rhel centos"\n',
        "/etc/passwd": "root:x:0:0::/root:/bin/sh\n", "/etc/shadow": "root:*:1:0:99999:7:::\nbin:*:1::::::\n",
        "/etc/machine-id": "same\n", "/usr/sbin/sshd": "", "/etc/ssh/ssh_host_rsa_key": "same",
        "/bin/.keep": "",
    }  # fmt: skip
    root = make_tree(tmp_path, files)
    shutil.copy("/bin/sh", root / "bin/sh")
    os.chown(root / "etc/shadow", 0, 42)
    (root / "etc/shadow").chmod(0o640)
    found = await inside.personalise(
        Tree(Volume(root)), log := Lines(), password="pä ss", ssh_keys=f"{KEY}\r\n"
    )
    assert found == inside.Found("centos", "amd64") and not log.warnings
    hashed = (root / "etc/shadow").read_text().split(":")[1]
    check = ["openssl", "passwd", "-6", "-salt", hashed.split("$")[2], "pä ss"]
    assert subprocess.check_output(check, text=True).strip() == hashed
    state = everything(root)
    assert state["etc/shadow"][:2] == (0o100640, (0, 42)) and state["root/.ssh"][0] == 0o40700
    assert settings((root / "root/.ssh/authorized_keys").read_text()) == [KEY]
    assert len((root / "etc/machine-id").read_text()) == 33 and "etc/ssh/ssh_host_rsa_key" not in state
    assert state["etc/ssh/ssh_host_ed25519_key"][0] == 0o100600


@needs_root
async def test_keys_without_a_server_give_a_warning(tmp_path: Path) -> None:
    await inside.personalise(Tree(Volume(tmp_path)), log := Lines(), ssh_keys=KEY)
    assert "has no SSH server" in log.warnings[0]


def test_a_private_key_is_refused() -> None:
    with pytest.raises(ParameterError, match="ssh-public-keys: '-----BEGIN"):
        inside.check_credentials("secret", "-----BEGIN OPENSSH PRIVATE KEY-----\n")
