"""Tests that saving a file changes only the requested lines. Covers every file that people edit by hand."""

from __future__ import annotations

import difflib
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest
from declared_files import cleaned, renamed

from kvorum.api.access import edits
from kvorum.api.access.files.domains_cfg import RealmConfig
from kvorum.api.access.files.secrets_cfg import Shadow, TokenSecrets
from kvorum.api.access.files.user_cfg import UserConfig
from kvorum.core import plain_text
from kvorum.core.host_files import HostFiles
from kvorum.core.options_file import OptionsFile
from kvorum.host_network.config import change
from kvorum.host_network.interfaces import Interfaces
from kvorum.storage import StorageConfig
from kvorum.store.corosync import Configuration

SECTIONS = (
    b"\xef\xbb\xbf# B\xfcro \xe2\x80\xa8 here \r\n\n \t \n"
    b"%s: one  \n\t# inside\n    %s\t100 \n\tnodes  n1,n2\t\n\todd  \xa0 thing\r\n\n\n# free\n\n"
    b"# above\n%s: two\n\t%s 200"
)
STORAGE = SECTIONS % (b"dir", b"path", b"dir", b"path")
USERS = (
    b"# B\xfcro\n\nacl:1:/:eva@pve:Administrator:  \nuser:root@pam:1:0:::::\n"
    b"\tuser:eva@pve:1:0::::: \r\ngroup:ops:eva@pve,root@pam:x:\nsomething else\n"
    b"acl:1:/vms:@ops,eva@pve:PVEVMUser:\n\nuser:joe@pve:1:0::::B\xfcro::"
)
OPTIONS = (
    b"\xef\xbb\xbf#100 % B\xfcro\n#\x0c\nkeyboard:de  \n\n  language :  de\n# B\xfcro\nnew thing\n"
    b"future: x\r\nconsole: vv"
)
INTERFACES = (
    b"# B\xfcro\n\nauto eno1\niface eno1 inet manual\n# to the \xfc\n\n# Guests\nauto vmbr1\n"
    b"iface vmbr1 inet manual\n\tbridge_ports none\n\nauto vmbr0\niface vmbr0 inet static\n"
    b"  address 192.0.2.10\n  netmask 255.255.255.0\n  address 192.0.2.11/24 \n\tgateway 192.0.2.1\n"
    b"\tbridge-ports  eno1 \n\tpost-up echo \\\n\t  a\n\nauto bond0\niface bond0 inet manual\n"
    b"\tslaves eno2 eno3\n\tbond_mode active-backup"
)
COROSYNC = (
    b"# B\xfcro\ntotem {\n  cluster_name:   home\n\tversion: 2 \n  config_version: 3\n}\n\nnodelist {\n"
    b"  node {\n    name: n1\n    nodeid: 1\n    ring0_addr:\t192.0.2.1\n    quorum_votes: 1\n  }\n}\n"
    b"quorum {\n  provider: corosync_votequorum\n}"
)
HOSTS = b"127.0.0.1\tlocalhost\r\n192.0.2.7 drucker # B\xfcro\n\n192.0.2.8\told.example old"
RESOLV = (
    b"# B\xfcro\nsearch\texample.net\nnameserver\t192.0.2.53 \noptions edns0\nnameserver 192.0.2.54\n; last"
)
VMBR0: Mapping[str, object] = {
    "type": "bridge",
    "gateway": "192.0.2.1",
    "bridge_ports": ("eno1",),
    "autostart": True,
}


def on_host(name: str, edit: Callable[[HostFiles], None]) -> Callable[[bytes, Path], bytes]:
    def save(old: bytes, etc: Path) -> bytes:
        (etc / name).write_bytes(old)
        edit(HostFiles(etc))
        return (etc / name).read_bytes()

    return save


def in_store(edit: Callable[[str], str]) -> Callable[[bytes, Path], bytes]:
    return lambda old, etc: plain_text.encode(edit(plain_text.decode(old)))


def interface(name: str, settings: Mapping[str, object], *delete: str) -> Callable[[bytes, Path], bytes]:
    return in_store(lambda text: change(Interfaces.parse(text), name, settings, delete).render())


def shown_hosts(files: HostFiles) -> str:
    return plain_text.readable(files.hosts()[0])


CASES: Mapping[str, tuple[bytes, Callable[[bytes, Path], bytes], list[bytes], list[bytes]]] = {
    "hosts, one line": (
        HOSTS,
        on_host("hosts", lambda f: f.set_hosts(shown_hosts(f).replace("localhost", "me"))),
        [b"127.0.0.1\tlocalhost\r\n"],
        [b"127.0.0.1\tme\r\n"],
    ),
    "hosts, nothing": (HOSTS, on_host("hosts", lambda f: f.set_hosts(shown_hosts(f))), [], []),
    "resolv.conf, second server": (
        RESOLV,
        on_host("resolv.conf", lambda f: f.set_dns("example.net", ["192.0.2.53", "192.0.2.1"])),
        [b"nameserver 192.0.2.54\n"],
        [b"nameserver 192.0.2.1\n"],
    ),
    "interfaces, mtu beside two addresses": (
        INTERFACES,
        interface("vmbr0", {**VMBR0, "cidr": "192.0.2.11/24", "mtu": 1400}),
        [],
        [b"\tmtu 1400\n"],
    ),
    "interfaces, the first address": (
        INTERFACES,
        interface("vmbr0", {**VMBR0, "cidr": "192.0.2.12/24"}),
        [b"  address 192.0.2.10\n", b"  netmask 255.255.255.0\n"],
        [b"\taddress 192.0.2.12/24\n"],
    ),
    "interfaces, a bond's interfaces": (
        INTERFACES,
        interface("bond0", {"type": "bond", "slaves": ("eno2", "eno3", "eno4"), "autostart": True}),
        [b"\tslaves eno2 eno3\n"],
        [b"\tslaves eno2 eno3 eno4\n"],
    ),
    "interfaces, without eno1": (
        INTERFACES,
        in_store(lambda text: Interfaces.parse(text).without("eno1").render()),
        [b"auto eno1\n", b"iface eno1 inet manual\n", b"# to the \xfc\n", b"\n"],
        [],
    ),
    "storage.cfg, one option": (
        STORAGE,
        in_store(lambda text: StorageConfig.parse(text).update("two", {"path": "/z"}).render()),
        [b"\tpath 200"],
        [b"\tpath /z\n"],
    ),
    "storage.cfg, a storage less": (
        STORAGE,
        in_store(lambda text: StorageConfig.parse(text).remove("two").render()),
        [b"# above\n", b"dir: two\n", b"\tpath 200", b"\n"],
        [],
    ),
    "user.cfg, one user": (
        USERS,
        in_store(
            lambda text: edits.update_user(UserConfig.parse(text), "eva@pve", {"enable": False}).render()
        ),
        [b"\tuser:eva@pve:1:0::::: \r\n"],
        [b"user:eva@pve:0:0::::::\r\n"],
    ),
    "user.cfg, one right": (
        USERS,
        in_store(
            lambda text: edits.revoke_roles(UserConfig.parse(text), "/vms", ["@ops"], ["PVEVMUser"]).render()
        ),
        [b"acl:1:/vms:@ops,eva@pve:PVEVMUser:\n"],
        [b"acl:1:/vms:eva@pve:PVEVMUser:\n"],
    ),
    "domains.cfg": (
        SECTIONS % (b"ldap", b"port", b"pve", b"comment"),
        in_store(lambda text: RealmConfig.parse(text).update("one", {"port": "636"}).render()),
        [b"    port\t100 \n"],
        [b"    port\t636\n"],
    ),
    "priv/shadow.cfg": (
        b"# B\xfcro\njoe:$x:\n\neva:$y: \n",
        in_store(lambda text: Shadow.parse(text).put("eva", "$z").render()),
        [b"eva:$y: \n"],
        [b"eva:$z:\n"],
    ),
    "priv/token.cfg": (
        b"# B\xfcro\njoe@pve!a  x\n\neva@pve!b\ty",
        in_store(lambda text: TokenSecrets.parse(text).put("new@pve!c", "z").render()),
        [b"eva@pve!b\ty"],
        [b"eva@pve!b\ty\n", b"new@pve!c z\n"],
    ),
    "datacenter.cfg or a node's config": (
        OPTIONS,
        in_store(lambda text: OptionsFile.parse(text).changed({"language": "fr", "keyboard": "de"}).render()),
        [b"  language :  de\n"],
        [b"language: fr\n"],
    ),
    "corosync.conf": (
        COROSYNC,
        in_store(lambda text: Configuration.read(text).with_votes("n1", 2).text),
        [b"    quorum_votes: 1\n"],
        [b"    quorum_votes: 2\n"],
    ),
    "jobs.cfg, after a node was renamed": (
        SECTIONS.replace(b"nodes  n1,n2", b"node  n1") % (b"vzdump", b"vmid", b"vzdump", b"vmid"),
        in_store(lambda text: renamed("jobs.cfg", text, "n1", "new")),
        [b"\tnode  n1\t\n"],
        [b"\tnode  new\t\n"],
    ),
    "ha/rules.cfg, after a node has left": (
        SECTIONS % (b"node-affinity", b"resources", b"node-affinity", b"resources"),
        in_store(lambda text: cleaned("ha/rules.cfg", text, "n1")[0]),
        [b"\tnodes  n1,n2\t\n"],
        [b"\tnodes  n2\t\n"],
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_a_save_changes_only_the_lines_that_it_concerns(case: str, tmp_path: Path) -> None:
    old, save, removed, added = CASES[case]
    new = save(old, tmp_path)
    diff = list(difflib.diff_bytes(difflib.unified_diff, old.splitlines(True), new.splitlines(True), n=0))[2:]
    assert sorted(line[1:] for line in diff if line.startswith(b"-")) == sorted(removed)
    assert sorted(line[1:] for line in diff if line.startswith(b"+")) == sorted(added)
