"""Tests a guest's cloud-init data and its drive."""

from __future__ import annotations

import ctypes
import io
import json
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from urllib.parse import quote

import guests_world
import pycdlib
import pytest
from guests_world import MemoryStore, Node
from hypothesis import given
from hypothesis import strategies as st
from permits import ANYTHING
from skips import require_qemu

from kvorum.core.guest_errors import GuestError
from kvorum.core.resolver import Resolver
from kvorum.guests.model import node_dns
from kvorum.guests.model.config.references import own_volumes
from kvorum.guests.model.credentials import is_hash
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.vm.cloudinit import hashed, notices
from kvorum.guests.vm.cloudinit.disc import Disc, disc, read_disc
from kvorum.guests.vm.cloudinit.documents import delivered, files, generated, meta_data
from kvorum.guests.vm.cloudinit.drive import CloudInit, pending_rows
from kvorum.guests.vm.cloudinit.instance import foreign_id, instance_id
from kvorum.guests.vm.cloudinit.password import without_plain_passwords
from kvorum.guests.vm.cloudinit.settings import Cloud, written_settings

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ7 admin@example.org"
TEXT = f"""name: web
ciuser: admin
cipassword: $6$salt$hash
ciupgrade: 0
sshkeys: {quote(KEY, safe="")}
nameserver: 192.0.2.53 2001:db8::53
searchdomain: example.org
net0: virtio=BC:24:11:00:00:01,bridge=vmbr0
net1: virtio=BC:24:11:00:00:02,bridge=vmbr0
net2: virtio=BC:24:11:00:00:03,bridge=vmbr0
ipconfig0: ip=192.0.2.7/24,gw=192.0.2.1,ip6=2001:db8::7/64,gw6=2001:db8::1
ipconfig1: ip=dhcp,ip6=auto
"""


def generated_from(text: str) -> dict[str, str]:
    cloud = Cloud.of(VmConfig.parse(100, text))
    return {**generated(cloud), "meta": meta_data(cloud, instance_id(cloud, generated(cloud)))}


def test_nocloud_has_user_network_and_meta_data() -> None:
    texts = generated_from(TEXT)
    assert (
        texts["user"]
        == f"""#cloud-config
hostname: "web"
manage_etc_hosts: true
fqdn: "web.example.org"
user: "admin"
password: "$6$salt$hash"
ssh_authorized_keys:
  - "{KEY}"
chpasswd:
  expire: false
users:
  - default
package_upgrade: false
"""
    )
    assert (
        texts["network"]
        == """version: 1
config:
  - type: physical
    name: "eth0"
    mac_address: "bc:24:11:00:00:01"
    subnets:
      - type: static
        address: "192.0.2.7/24"
        gateway: "192.0.2.1"
      - type: static6
        address: "2001:db8::7/64"
        gateway: "2001:db8::1"
  - type: physical
    name: "eth1"
    mac_address: "bc:24:11:00:00:02"
    subnets:
      - type: dhcp4
      - type: ipv6_slaac
  - type: nameserver
    address:
      - "192.0.2.53"
      - "2001:db8::53"
    search:
      - "example.org"
"""
    )
    assert texts["meta"].startswith('instance-id: "')


def test_the_instance_id_changes_only_with_the_settings() -> None:
    assert generated_from(TEXT) == generated_from(TEXT)
    assert generated_from(TEXT)["meta"] != generated_from(TEXT.replace("192.0.2.7", "192.0.2.8"))["meta"]
    assert generated_from(TEXT)["meta"] == generated_from(TEXT + "memory: 1024\n")["meta"]


@pytest.mark.parametrize(
    ("text", "id"),
    [
        ("", "9a2968871904b903a6f92cc0b807f99abece30e6"),
        (TEXT, "396542e23a951fca5cd3c431b7b04b92926e7d7e"),
        (TEXT + "ostype: win11\n", "5cf60e97-a3eb-17b8-b56d-8cace1655b68"),
        (
            "name: a.example.org\nciuser: root\nnet0: e1000=BC:24:11:00:00:01\nipconfig0: ip6=dhcp\n",
            "0cd8e5eee8d2a0f7ca6dd415aa5cf4e45da8cc46",
        ),
    ],
)
def test_the_instance_id_is_that_of_the_releases(text: str, id: str) -> None:
    """The ids come from versions 0.1.0 to 0.3.0. With another id, the guest would get new SSH host keys."""
    assert f'"{id}"' in generated_from(text)["meta"]


def test_a_drive_of_an_earlier_release_is_not_foreign() -> None:
    for text in (TEXT, TEXT + "ostype: win11\n"):
        label, texts = files(Cloud.of(VmConfig.parse(100, text)), generated_from(text))
        assert foreign_id(Disc(label, False, texts)) == ""


@pytest.mark.parametrize(
    ("label", "meta", "id"),
    [
        ("cidata", "instance-id: 1a2b\n", "1a2b"),
        ("CIDATA", "local-hostname: a\r\ninstance-id: 'iid-1'\r\n", "iid-1"),
        ("cidata", '{"instance-id": "iid-1"}', "iid-1"),
        ("config-2", '{\n     "uuid": "1a2b",\n     "network_config": {}\n}\n', "1a2b"),
        ("cidata", "instance-id: a,b\n", ""),
        ("cidata", "instance-id:\nother: 1\n", ""),
        ("config-2", "[]", ""),
        ("config-2", '{"uuid": null}', ""),
        ("", "", ""),
    ],
)
def test_the_id_on_a_foreign_drive(label: str, meta: str, id: str) -> None:
    assert (
        foreign_id(Disc(label, False, {"/meta-data": meta, "/openstack/latest/meta_data.json": meta})) == id
    )


def test_a_damaged_drive_has_no_files() -> None:
    image = disc("cidata", {"/meta-data": "instance-id: a\n"})
    assert read_disc(image, ["/meta-data", "/a/b"]) == Disc(
        "cidata", True, {"/meta-data": "instance-id: a\n"}
    )
    for damaged in (b"", bytes(1 << 20), image[:34000], image[:40000] + b"\xff" * 40000):
        assert not read_disc(damaged, ["/meta-data"]).files


@pytest.mark.parametrize(
    ("own", "upstream", "servers", "domains"),
    [
        ("search a b\nnameserver 192.0.2.53 # one\n", "nameserver 192.0.2.9", "192.0.2.53", "a b"),
        ("nameserver 127.0.0.1\r\nnameserver 2001:db8::53\r\ndomain a # b", "", "2001:db8::53", "a"),
        ("nameserver 127.0.0.53\nsearch .", "nameserver 192.0.2.9\nsearch a.org", "192.0.2.9", "a.org"),
        ("nameserver ::1\nnameserver ::ffff:127.0.0.1\nnameserver 0.0.0.0", "nameserver 127.0.1.1", "", ""),
        ("nameserver fe80::1%vmbr0\nnameserver ns.a.org\nsearch \udcff", "", "", ""),
        ("nameserver 100.100.100.100\nnameserver fd7a:115c:a1e0::53", "nameserver 10.0.0.1", "10.0.0.1", ""),
        ("", "nameserver 192.0.2.9", "", ""),
    ],
)  # fmt: skip
def test_a_guest_gets_the_name_servers_that_it_can_reach(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, own: str, upstream: str, servers: str, domains: str
) -> None:
    (tmp_path / "own").write_text(own, errors="surrogateescape")
    (tmp_path / "upstream").write_text(upstream)
    monkeypatch.setattr(node_dns, "RESOLV_CONF", tmp_path / "own")
    monkeypatch.setattr(node_dns, "UPSTREAM_FILES", (tmp_path / "missing", tmp_path / "upstream"))
    assert node_dns.node_dns() == Resolver(tuple(servers.split()), tuple(domains.split()))


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("ipconfig0: ip=192.0.2.7/24", "names none that a guest can reach; run 'qm set 100 --nameserver"),
        ("ipconfig0: ip=192.0.2.7/24\nsearchdomain: a.org", "count only without 'searchdomain'"),
        ("ipconfig0: ip=192.0.2.7/24\nnameserver: 192.0.2.53", ""),
        ("ipconfig0: ip=192.0.2.7/24\ncicustom: network=local:snippets/n", ""),
        ("ipconfig0: ip=dhcp", ""),
        ("cipassword: $6$salt$hash", ""),
        ("ostype: win11\ncipassword: $6$salt$hash", "only the password's hash is known"),
        ("ostype: win11\ncipassword: $6$salt$hash\ncitype: nocloud", "--citype configdrive2"),
        ("ostype: win11\ncipassword: plain", "in plain text"),
    ],
)
def test_a_start_says_what_the_guest_will_lack(text: str, warning: str) -> None:
    cloud = Cloud.of(VmConfig.parse(100, f"net0: virtio=BC:24:11:00:00:01\n{text}\n"))
    found = list(notices.warnings(100, cloud, Resolver(), has_password="plain" in text))
    assert [warning in each for each in found] == ([True] if warning else [])


def test_plain_passwords_leave_every_part_of_a_configuration() -> None:
    text = "cipassword: one # 1\r\n[PENDING]\r\ncipassword: t w o\r\n[a]\r\ncipassword: one # 1\r\nname: one"
    after, passwords = without_plain_passwords(VmConfig.parse(100, text))
    assert sorted(passwords.values()) == ["one # 1", "t w o"] and all(map(is_hash, passwords))
    for password_hash, password in passwords.items():
        text = text.replace(password, password_hash)
    assert after.document.render() == text
    assert without_plain_passwords(after) == (after, {})


def test_windows_gets_one_static_stanza_for_each_card_with_its_name_servers() -> None:
    text = TEXT.replace("nameserver:", "#").replace("searchdomain:", "#")
    cloud = Cloud.of(VmConfig.parse(100, f"{text}ipconfig2: ip=dhcp,ip6=2001:db8::9/64\nostype: win11\n"))
    network = delivered(cloud, Resolver(("192.0.2.53",)))["network"]
    assert [line.strip() for line in network.splitlines()[2:] if line] == [
        *("auto eth0", "iface eth0 inet static", "address 192.0.2.7", "netmask 255.255.255.0"),
        *("gateway 192.0.2.1", "dns-nameservers 192.0.2.53"),
        "post-up ip -6 addr add 2001:db8::7/64 dev eth0",
        "post-up ip -6 route add default via 2001:db8::1 dev eth0",
        *("auto eth2", "iface eth2 inet6 static", "address 2001:db8::9", "netmask 64"),
        "dns-nameservers 192.0.2.53",
    ]


def test_root_may_log_in_when_it_is_the_user() -> None:
    texts = generated_from("ciuser: root\n")
    assert "disable_root: false\n" in texts["user"]
    assert "default" not in texts["user"]


def test_a_config_drive_has_openstacks_file_layout() -> None:
    cloud = Cloud.of(VmConfig.parse(100, TEXT + "citype: configdrive2\n"))
    label, drive_files = files(cloud, generated_from(TEXT + "citype: configdrive2\n"))
    assert label == "config-2"
    meta = json.loads(drive_files["/openstack/latest/meta_data.json"])
    assert (meta["hostname"], meta["public_keys"]) == ("web", {"SSHKEY0": KEY})
    network = drive_files[f"/openstack{meta['network_config']['content_path']}"]
    assert "iface eth0 inet static\n        address 192.0.2.7\n        netmask 255.255.255.0\n" in network
    assert "iface eth0 inet6 static\n        address 2001:db8::7\n        netmask 64\n" in network
    assert "dns-nameservers 192.0.2.53 2001:db8::53\n" in network
    assert "iface eth1 inet dhcp\niface eth1 inet6 auto\n" in network
    assert Cloud.of(VmConfig.parse(100, "ostype: win11\n")).kind == "configdrive2"


@given(
    st.text(min_size=1, max_size=40, alphabet=st.characters(codec="utf-8", exclude_categories=["Cc", "Cs"]))
)
def test_a_comment_of_a_key_stays_in_its_place(comment: str) -> None:
    line = f"ssh-ed25519 AAAA {comment}".strip()
    texts = generated_from(f"sshkeys: {quote(line, safe='')}\n")
    entry = next(line for line in texts["user"].splitlines() if line.startswith('  - "ssh'))
    assert json.loads(entry.removeprefix("  - ")) == line


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("ipconfig0: ip=192.0.2.7", "not an address with a prefix length, such as 192.0.2.7/24"),
        ("ipconfig0: ip=2001:db8::7/64", "not an address with a prefix length"),
        ("ipconfig0: gw=192.0.2.1", "needs a static address in ip"),
        ("ipconfig0: ip=dhcp,gw=192.0.2.1", "needs a static address in ip"),
        ("ipconfig0: ip6=2001:db8::7/64,gw6=192.0.2.1", "not an IPv6 address"),
        ("nameserver: ns.example.org", "nameserver=ns.example.org is not an IP address"),
        ("searchdomain: a_b", "'a_b' is not a domain"),
        ("citype: floppy", "nocloud, configdrive2"),
        ("sshkeys: secret", "'secret' is not a public SSH key"),
        ("cicustom: user=local:iso/x", "is not a snippet; write STORAGE:snippets/NAME"),
        ("cicustom: password=local:snippets/x", "'password' is not an option of cicustom"),
    ],
)
def test_a_wrong_value_is_one_sentence(line: str, reason: str) -> None:
    assert reason in VmConfig.parse(100, line + "\n").fault_summary


def test_a_password_is_hashed_with_a_new_salt_and_a_hash_is_kept() -> None:
    first, second = hashed("secret"), hashed("secret")
    assert first != second and hashed(first) == first
    crypt = ctypes.CDLL("libcrypt.so.1").crypt
    crypt.restype = ctypes.c_char_p
    assert crypt(b"secret", first.encode()).decode() == first


def contents(image: bytes) -> tuple[str, dict[str, str]]:
    """Returns the label and the files of an ISO image.

    Also checks that the image's Rock Ridge and Joliet directories have the same files.
    """
    iso = pycdlib.PyCdlib()
    iso.open_fp(io.BytesIO(image))
    listings: list[dict[str, str]] = []
    for path_kind in ("rr_path", "joliet_path"):
        texts = {}
        for folder, _, names in iso.walk(**{path_kind: "/"}):
            for name in names:
                out = io.BytesIO()
                path = f"{folder.rstrip('/')}/{name}"
                iso.get_file_from_iso_fp(out, **{path_kind: path})
                texts[path] = out.getvalue().decode()
        listings.append(texts)
    assert listings[0] == listings[1]
    label = iso.pvd.volume_identifier.decode().strip()
    iso.close()
    return label, listings[0]


def test_a_drive_reads_as_it_was_written() -> None:
    for citype in ("nocloud", "configdrive2"):
        cloud = Cloud.of(VmConfig.parse(100, TEXT + f"citype: {citype}\n"))
        label, texts = files(cloud, generated(cloud))
        assert contents(disc(label, texts)) == (label, texts)


def test_data_that_is_too_large_for_the_drive_is_reported() -> None:
    with pytest.raises(ValueError, match="at most 4194304 fit"):
        disc("cidata", {"/user-data": "x" * (5 << 20)})


# Tests with real guests


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    require_qemu()
    node = Node("n1", tmp_path, MemoryStore("n1"), await guests_world.qemu_facts())
    await node.store.write("nodes/n1/qemu-server/100.conf", "memory: 32\nvga: none\nname: web\n")
    yield node
    await node.close()


async def change(node: Node, changes: dict[str, str], *delete: str) -> None:
    changer = Changes(node.manager, node.storages, node.unfinished)
    await changer.make(100, ConfigChange(changes, frozenset(delete)), who="root@pam")


def config(node: Node) -> VmConfig:
    current: VmConfig = node.manager.registry.config(100)
    return current


def on_disk(node: Node) -> dict[str, str]:
    path = node.storages.get("local").root / "images/100/vm-100-cloudinit.raw"
    return contents(path.read_bytes())[1]


async def test_the_drive_is_created_and_matches_the_configuration_at_each_start(node: Node) -> None:
    await change(node, {"ide2": "local:cloudinit", "ciuser": "admin"})
    assert config(node).settings["ide2"] == "local:100/vm-100-cloudinit.raw,media=cdrom,size=4M"
    await node.manager.start(100)
    assert 'user:\n  name: "admin"\n' in on_disk(node)["/user-data"]
    assert written_settings(config(node)) == {"ciuser": "admin", "name": "web"}
    await change(node, {"ciuser": "other"})
    rows = {row.pop("key"): row for row in pending_rows(config(node))}
    assert rows == {"ciuser": {"value": "admin", "pending": "other"}, "name": {"value": "web"}}
    assert 'user:\n  name: "admin"\n' in on_disk(node)["/user-data"], "not before it is asked for"
    await node.manager.stop(100)
    await node.manager.start(100)
    assert 'user:\n  name: "other"\n' in on_disk(node)["/user-data"]


async def test_the_drive_is_regenerated_while_the_guest_runs(node: Node) -> None:
    await change(node, {"ide2": "local:cloudinit"})
    await node.manager.start(100)
    await change(node, {"cipassword": "$6$salt$hash"})
    await Changes(node.manager, node.storages, node.unfinished).renew_cloudinit(100, who="root@pam")
    assert 'password: "$6$salt$hash"\n' in on_disk(node)["/user-data"]
    assert all("pending" not in row for row in pending_rows(config(node)))
    assert next(r for r in pending_rows(config(node)) if r["key"] == "cipassword")["value"] == "**********"
    blocks = await node.manager.require_running(100).monitor.execute("query-block")
    drive = next(block for block in blocks if block["qdev"] == "ide2")
    assert drive["inserted"]["file"].endswith("vm-100-cloudinit.raw")


async def test_deleting_the_drive_deletes_its_volume(node: Node) -> None:
    await change(node, {"ide2": "local:cloudinit"})
    await change(node, {}, "ide2")
    assert node.storages.get("local").list_blocking(100) == []
    assert not config(node).unused
    await change(node, {"ide2": "local:cloudinit"})
    await node.manager.start(100)
    await change(node, {}, "ide2")
    assert len(node.storages.get("local").list_blocking(100)) == 1, "the running guest has it"
    await node.manager.stop(100)
    await node.manager.start(100)
    assert node.storages.get("local").list_blocking(100) == []


async def test_a_guest_has_only_one_drive_and_owns_it(node: Node) -> None:
    await change(node, {"ide2": "local:cloudinit"})
    assert [str(volume) for volume in own_volumes(config(node))] == ["local:100/vm-100-cloudinit.raw"]
    await change(node, {"sata0": "local:cloudinit"})
    with pytest.raises(GuestError, match="two cloud-init drives, ide2 and sata0; delete one"):
        await node.manager.start(100)


async def test_a_lost_drive_is_made_again_at_the_start(node: Node) -> None:
    await change(node, {"ide2": "local:cloudinit"})
    await node.manager.start(100)
    await node.manager.stop(100)
    await node.storages.get("local").free(own_volumes(config(node))[0], ANYTHING)
    await node.manager.start(100)
    assert "/meta-data" in on_disk(node)


async def test_snippets_replace_the_generated_data(node: Node) -> None:
    folder = node.storages.get("local").root / "snippets"
    folder.mkdir(parents=True)
    (folder / "u.yml").write_text("#cloud-config\nown: true\n")
    (folder / "v.yml").write_text("#cloud-config\nvendor: true\n")
    await change(node, {
        "ide2": "local:cloudinit", "cicustom": "user=local:snippets/u.yml,vendor=local:snippets/v.yml",
    })  # fmt: skip
    before = (await CloudInit(node.storages, node.store).shown(config(node)))["meta"]
    await node.manager.start(100)
    assert on_disk(node)["/user-data"] == "#cloud-config\nown: true\n"
    assert on_disk(node)["/vendor-data"] == "#cloud-config\nvendor: true\n"
    await node.manager.stop(100)
    (folder / "u.yml").write_text("\ufeff#cloud-config\nown: false\n")
    await node.manager.start(100)
    assert on_disk(node)["/user-data"] == "#cloud-config\nown: false\n", "a snippet may change by itself"
    assert on_disk(node)["/meta-data"] != before
    await node.manager.stop(100)
    (folder / "v.yml").unlink()
    with pytest.raises(GuestError, match=r"vendor=local:snippets/v.yml can't be read: No such file"):
        await node.manager.start(100)


JUNK = {
    "nothing": None,
    "an empty file": b"",
    "a larger file": b"x" * (5 << 20),
    "a link": Path("elsewhere"),
}


@pytest.mark.parametrize("existing", JUNK)
@pytest.mark.parametrize(
    "name", ["100/vm-100-cloudinit.raw", "100/vm-100-cloudinit.qcow2", "101/vm-101-cloudinit.qcow2"]
)
async def test_the_drive_gets_its_own_name_and_format_whatever_file_exists(
    node: Node, name: str, existing: str
) -> None:
    """The cloud-init drive can have an unusual name.

    A configuration from Proxmox VE names a qcow2 image. A copied configuration names another guest's image.
    """
    path = node.storages.get("local").root / "images" / name
    path.parent.mkdir(parents=True)
    junk, elsewhere = JUNK[existing], path.parent / "elsewhere"
    elsewhere.write_bytes(b"another file")
    if isinstance(junk, Path):
        path.symlink_to(junk)
    elif junk is not None:
        path.write_bytes(junk)
    text = f"memory: 32\nvga: none\nciuser: admin\nide2: local:{name},media=cdrom\n"
    await node.store.write("nodes/n1/qemu-server/100.conf", text)
    await node.manager.start(100)
    assert config(node).settings["ide2"] == f"local:{name},media=cdrom"
    raw = path.parent / "raw"
    command = ["qemu-img", "convert", "-U", "-f", path.suffix[1:], "-O", "raw", str(path), str(raw)]
    subprocess.run(command, check=True)
    assert 'user:\n  name: "admin"\n' in contents(raw.read_bytes())[1]["/user-data"]
    assert elsewhere.read_bytes() == b"another file"
    assert {entry.name for entry in path.parent.iterdir()} == {path.name, "raw", "elsewhere"}


def test_a_key_that_cloud_init_has_disabled_for_root_works_and_other_options_stay() -> None:
    refusal = r"""no-port-forwarding,command="echo 'Please login as the user \"debian\".';exit 142" """
    own = f'from="192.0.2.1",command="uptime" {KEY}'
    keys = quote(f"{refusal}{KEY}\n{own}", safe="")
    cloud = Cloud.of(VmConfig.parse(100, f"citype: configdrive2\nsshkeys: {keys}\n"))
    assert f"  - {json.dumps(KEY)}\n  - {json.dumps(own)}\n" in delivered(cloud, Resolver())["user"]
    assert list(json.loads(meta_data(cloud, "id"))["public_keys"].values()) == [KEY, own]
    assert "exit 142" in generated(cloud)["user"], "the instance id stays"


def test_only_a_guest_without_dhcp_gets_name_servers_in_its_user_data() -> None:
    for text, has_them in ((TEXT, False), (TEXT.replace("ip=dhcp,", ""), True)):
        user = delivered(Cloud.of(VmConfig.parse(100, text)), Resolver())["user"]
        assert ('nameservers: ["192.0.2.53", "2001:db8::53"]' in user) == has_them
