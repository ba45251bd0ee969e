"""Describes every kind of object that clients create, read, change and delete through the API.

In all texts, ``#`` stands for a number from 100 to 199. So a test can make several objects of one kind. The
kinds are in the order of their creation, and refer to the earlier objects with the same number.
"""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass, field
from typing import Any

import pyotp
from three_nodes import ThreeNodes

Values = dict[str, Any]
NEVER = "2099-1-1"


@dataclass(frozen=True)
class Kind:
    """A kind of object, with an example."""

    path: str
    created_by: str
    """The verb and path that create the object."""
    identity: Values
    """The parameters that only the creation takes."""
    settings: Values
    """Maps each setting to a pair: its first value, and another one."""
    required: Values = field(default_factory=dict)
    """The parameters that every PUT needs."""
    deleted_at: str = ""
    listed_at: str = ""
    """The list that shows the object, if ``path`` has no GET."""
    file: tuple[str, ...] = ()
    """The path and the text of a file that stands in for the creation, because that would mount a volume."""


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


_COMMENT = {"comment": ("first", "second")}
_SWITCH = {**_COMMENT, "disable": (1, 0)}
_MAIL = {
    **_SWITCH, "mailto": (["a@example.org", "b@example.org"], ["c@example.org"]), "author": ("Ann", "Bob"),
    "mailto-user": (["root@pam", "u#@pve"], ["root@pam"]), "from-address": ("x@example.org", "y@example.org"),
}  # fmt: skip
_TARGETS = "/cluster/notifications/endpoints"
_STORAGE = {"content": ("backup", "backup,iso"), "prune-backups": ("keep-last=2", "keep-daily=1")}

# No test uses the servers below: their realms are never asked, their storages and devices are switched off or
# not installed, and no matcher sends to their targets.
KINDS = (
    Kind(
        "/nodes/n1/qemu/#/config",
        "POST /nodes/n1/qemu",
        {"vmid": "#", "scsi0": "local:0.001,format=qcow2", "scsihw": "virtio-scsi-pci", "vga": "none"},
        {
            "name": ("a#", "b#"),
            "memory": (32, 48),
            "cores": (2, 1),
            "onboot": (1, 0),
            "tags": ("a;b", "c"),
            "description": ("one\ntwo", "three"),
            "cipassword": ("first-secret", None),
            "sshkeys": ("ssh-ed25519%20AAAAC3NzaC1lZDI1NTE5AAAAIA%20ann", None),
            "startup": ("order=1", "order=2"),
        },
        deleted_at="/nodes/n1/qemu/#",
    ),
    Kind(
        "/nodes/n1/qemu/2#/config",
        "POST /nodes/n1/qemu",
        {"vmid": "2#"},
        {"name": ("a", "b")},
        deleted_at="/nodes/n1/qemu/2#",
    ),
    Kind(
        "/nodes/n1/qemu/2#/snapshot/first/config",
        "POST /nodes/n1/qemu/2#/snapshot",
        {"snapname": "first"},
        {"description": ("first", "second")},
        deleted_at="/nodes/n1/qemu/2#/snapshot/first",
    ),
    Kind(
        "/nodes/n1/lxc/3#/config",
        "PUT /nodes/n1/lxc/3#/config",
        {},
        {
            "hostname": ("a#", "b#"),
            "memory": (32, 48),
            "cpulimit": (1.5, 0),
            "description": ("one\ntwo", "three"),
            "features": ("nesting=1", "keyctl=1"),
            "net0": ("name=eth0,bridge=vmbr0,ip=dhcp", "name=eth0,bridge=vmbr0,tag=5"),
            "mp0": ("/tank,mp=/a", "/tank,mp=/b"),
        },
        deleted_at="/nodes/n1/lxc/3#",
        file=("nodes/n1/lxc/3#.conf", "rootfs: local:3#/vm-3#-disk-0.raw,size=1G\nlxc.cap.drop:\n"),
    ),
    Kind("/access/groups/g#", "POST /access/groups", {"groupid": "g#"}, _COMMENT),
    Kind("/access/groups/h#", "POST /access/groups", {"groupid": "h#"}, _COMMENT),
    Kind("/access/roles/r#", "POST /access/roles", {"roleid": "r#"}, {"privs": ("VM.Audit,VM.Backup", None)}),
    Kind(
        "/access/users/u#@pve",
        "POST /access/users",
        {"userid": "u#@pve"},
        {
            **_COMMENT,
            "email": ("a@example.org", "b@example.org"),
            "groups": ("g#,h#", "g#"),
            "enable": (0, 1),
            "expire": (4_000_000_000, 0),
            "firstname": ("Ann", "Bob"),
            "lastname": ("Ash", "Birch"),
        },
    ),
    Kind(
        "/access/users/u#@pve/token/ci",
        "POST /access/users/u#@pve/token/ci",
        {},
        {**_COMMENT, "privsep": (0, 1), "expire": (4_000_000_000, 0)},
    ),
    *(
        Kind(
            f"/cluster/mapping/{kind}/m#",
            f"POST /cluster/mapping/{kind}",
            {"id": "m#"},
            {
                "map": ([f"node=n1,{entry}", f"node=n2,{entry}"], [f"node=n3,{entry}"]),
                "description": ("a", "b"),
                **more,
            },
        )
        for kind, entry, more in (
            ("pci", "path=0000:01:00,id=10de:2786", {"mdev": (1, 0)}),
            ("usb", "id=1050:0407", {}),
            ("dir", "path=/srv/m#", {}),
        )
    ),
    Kind("/pools/p#", "POST /pools", {"poolid": "p#"}, _COMMENT),
    Kind(
        "/access/domains/ldap#",
        "POST /access/domains",
        {"realm": "ldap#", "type": "ldap"},
        {
            **_COMMENT,
            "server1": ("a.invalid", "b.invalid"),
            "base_dn": ("dc=a", "dc=b"),
            "port": (636, 389),
            "user_attr": ("uid", "cn"),
            "mode": ("ldaps", "ldap"),
            "verify": (1, 0),
            "sync-defaults-options": ("scope=users", "scope=both"),
        },
    ),
    Kind(
        "/access/domains/oidc#",
        "POST /access/domains",
        {"realm": "oidc#", "type": "openid", "username-claim": "email"},
        {
            **_COMMENT,
            "issuer-url": ("https://a.invalid", "https://b.invalid"),
            "client-id": ("a", "b"),
            "autocreate": (1, 0),
            "scopes": ("email", "email profile"),
        },
    ),
    Kind(
        "/cluster/jobs/realm-sync/sync#",
        "POST /cluster/jobs/realm-sync/sync#",
        {"realm": "ldap#"},
        {
            **_COMMENT,
            "enabled": (0, 1),
            "scope": ("users", "both"),
            "enable-new": (0, 1),
            "remove-vanished": ("acl;entry", "none"),
        },
        required={"schedule": NEVER},
    ),
    Kind(
        "/kvorum/snapshot-jobs/auto#",
        "POST /kvorum/snapshot-jobs",
        {"id": "auto#", "all": 1},
        {
            **_COMMENT,
            "enabled": (0, 1),
            "schedule": (NEVER, "2098-1-1"),
            "prune-snapshots": ("keep-last=2", "keep-daily=1"),
        },
    ),
    Kind(
        "/storage/dir#",
        "POST /storage",
        {"storage": "dir#", "type": "dir", "path": "ROOT/dir#"},
        {**_STORAGE, "nodes": ("n1,n2", "n1"), "shared": (1, 0), "disable": (1, 0)},
    ),
    Kind(
        "/storage/nfs#",
        "POST /storage",
        {"storage": "nfs#", "type": "nfs", "server": "nas.invalid", "export": "/x", "disable": 1},
        {**_STORAGE, "options": ("vers=4", "vers=3")},
    ),
    Kind(
        "/cluster/backup/b#",
        "POST /cluster/backup",
        {"id": "b#"},
        {
            **_COMMENT,
            "schedule": (NEVER, "2098-1-1"),
            "all": (1, 1),
            "exclude": ("#", "#,999"),
            "storage": ("shared", "local"),
            "mode": ("stop", "suspend"),
            "enabled": (0, 1),
            "bwlimit": (10, 0),
            "prune-backups": ("keep-last=2,keep-daily=3", "keep-all=1"),
            "fleecing": ("0", "1,storage=local"),
            "performance": ("max-workers=4", "max-workers=2"),
            "exclude-path": (["/a", "/b"], ["/c"]),
            "mailto": ("a@example.org", "b@example.org"),
            "compress": ("zstd", "0"),
            "repeat-missed": (1, 0),
        },
    ),
    Kind(
        "/cluster/replication/#-0",
        "POST /cluster/replication",
        {"id": "#-0", "type": "local", "target": "n2"},
        {**_COMMENT, "schedule": (NEVER, "2098-1-1"), "rate": (1.5, 10), "points": (2, 3), "disable": (1, 0)},
        deleted_at="/cluster/replication/#-0?force=1",
    ),
    Kind(
        "/cluster/ha/groups/g#",
        "POST /cluster/ha/groups",
        {"group": "g#"},
        {**_COMMENT, "nodes": ("n1:2,n2", "n1,n2"), "restricted": (1, 0), "nofailback": (1, 0)},
    ),
    Kind(
        "/cluster/ha/resources/vm:2#",
        "POST /cluster/ha/resources",
        {"sid": "vm:2#"},
        {
            **_COMMENT,
            "state": ("ignored", "disabled"),
            "max_restart": (3, 0),
            "max_relocate": (2, 0),
            "failback": (0, 1),
        },
    ),
    Kind(
        "/cluster/ha/rules/r#",
        "POST /cluster/ha/rules",
        {"rule": "r#", "resources": "vm:2#"},
        {**_SWITCH, "nodes": ("n1:2,n2", "n1,n2"), "strict": (1, 0)},
        required={"type": "node-affinity"},
    ),
    Kind(
        "/kvorum/cluster/ha/fence-devices/d#",
        "PUT /kvorum/cluster/ha/fence-devices/d#",
        {"agent": "fence_not_installed"},
        {
            **_COMMENT,
            "node": ("n3", "n2"),
            "options": ("plug=1", "plug=2"),
            "level": (2, 3),
            "timeout": (30, 40),
        },
        listed_at="/kvorum/cluster/ha/fence-devices",
    ),
    Kind(f"{_TARGETS}/sendmail/m#", f"POST {_TARGETS}/sendmail", {"name": "m#"}, _MAIL),
    Kind(
        f"{_TARGETS}/smtp/s#",
        f"POST {_TARGETS}/smtp",
        {"name": "s#", "password": "smtp-secret"},
        {
            **_MAIL,
            "server": ("a.invalid", "b.invalid"),
            "port": (587, 25),
            "mode": ("starttls", "tls"),
            "username": ("a", "b"),
        },
    ),
    Kind(
        f"{_TARGETS}/gotify/g#",
        f"POST {_TARGETS}/gotify",
        {"name": "g#", "token": "gotify-secret"},
        {**_SWITCH, "server": ("https://a.invalid", "https://b.invalid")},
    ),
    Kind(
        f"{_TARGETS}/webhook/w#",
        f"POST {_TARGETS}/webhook",
        {"name": "w#", "secret": [f"name=key,value={_base64('webhook-secret')}"]},
        {
            **_SWITCH,
            "url": ("https://a.invalid", "https://b.invalid"),
            "method": ("post", "put"),
            "body": (_base64("{{ message }}"), _base64("{{ title }}")),
            "header": (
                [f"name={name},value={_base64('1')}" for name in "AB"],
                [f"name=C,value={_base64('2')}"],
            ),
        },
    ),
    Kind(
        "/cluster/metrics/server/influx#",
        "POST /cluster/metrics/server/influx#",
        {"type": "influxdb", "token": "influx-secret", "disable": 1},
        {
            "server": ("127.0.0.1", "127.0.0.2"),
            "port": (8086, 8087),
            "influxdbproto": ("https", "http"),
            "bucket": ("first", "second"),
            "verify-certificate": (0, 1),
            "max-body-size": (1000, 2000),
        },
        required={"disable": 1},
    ),
    Kind(
        "/cluster/sdn/zones/z#",
        "POST /cluster/sdn/zones",
        {"zone": "z#", "type": "vxlan"},
        {"mtu": (1400, 1300), "nodes": ("n1,n2", "n3"), "peers": ("192.0.2.1,192.0.2.2", "192.0.2.3")},
    ),
    Kind(
        "/cluster/sdn/vnets/v#",
        "POST /cluster/sdn/vnets",
        {"vnet": "v#", "zone": "z#", "tag": "#"},
        {"alias": ("first", "second"), "isolate-ports": (1, 0), "vlanaware": (1, 0)},
    ),
    Kind(
        "/cluster/sdn/vnets/v#/subnets/z#-10.7.#.0-24",
        "POST /cluster/sdn/vnets/v#/subnets",
        {"subnet": "10.7.#.0/24", "type": "subnet"},
        {"gateway": ("10.7.#.1", "10.7.#.2"), "snat": (1, 0), "dhcp-dns-server": ("192.0.2.1", "192.0.2.2")},
    ),
    Kind(
        "/cluster/acme/plugins/dns#",
        "POST /cluster/acme/plugins",
        {"id": "dns#", "type": "dns", "api": "acmeproxy", "data": _base64("ACMEPROXY_USERNAME=anna\n")},
        {"validation-delay": (10, 20), "nodes": ("n1,n2", "n3"), "disable": (1, 0)},
    ),
    Kind(
        "/cluster/notifications/matchers/a#",
        "POST /cluster/notifications/matchers",
        {"name": "a#"},
        {
            **_COMMENT,
            "target": (["m#", "mail-to-root"], ["m#"]),
            "mode": ("any", "all"),
            "invert-match": (1, 0),
            "match-severity": (["warning,error", "info"], ["error"]),
            "match-calendar": (["mon..fri 8-17"], ["sat 8-12"]),
            "match-field": (["exact:type=vzdump", "regex:hostname=n.*"], ["exact:type=fencing"]),
            "disable": (1, 0),
        },
    ),
)
SINGLE = (
    Kind(
        "/cluster/options",
        "PUT /cluster/options",
        {},
        {
            "crs": ("ha=static,ha-rebalance-on-start=1", "ha=basic"),
            "ha": ("shutdown_policy=freeze", "shutdown_policy=migrate"),
            "migration": ("secure", "type=insecure"),
            "replication": ("secure", "insecure"),
            "max_workers": (2, 3),
            "next-id": ("lower=200,upper=300", "lower=100"),
            "notify": ("fencing=never", "fencing=always"),
            "tag-style": ("case-sensitive=1,shape=full", "shape=none"),
            "u2f": ("appid=a", "appid=b"),
            "user-tag-access": ("user-allow=list,user-allow-list=a;b", "user-allow=free"),
            "webauthn": ("id=example.org,allow-subdomains=0", "id=example.com,allow-subdomains=1"),
            "registered-tags": ("a;b", "c"),
            "bwlimit": ("default=100000", "move=100000"),
            "description": ("one\ntwo", "three"),
            "keyboard": ("de", "fr"),
            "migration_unsecure": (0, 1),
            "mac_prefix": ("BC:24:11", "02:00"),
        },
    ),
    Kind(
        "/nodes/n1/config",
        "PUT /nodes/n1/config",
        {},
        {
            "description": ("one\ntwo", "three"),
            "startall-onboot-delay": (5, 0),
            "ballooning-target": (70, 90),
            "wakeonlan": ("00:00:5e:00:53:01", "00:00:5e:00:53:02"),
        },
    ),
    Kind(
        "/nodes/n1/network/vmbr9",
        "POST /nodes/n1/network",
        {"iface": "vmbr9"},
        {
            "autostart": (1, 0),
            "mtu": (1400, 1300),
            "comments": ("first", "second"),
            "cidr": ("192.0.2.9/24", "192.0.2.10/24"),
        },
        required={"type": "bridge"},
    ),
)
"""The objects of which a test makes only one."""


class Client:
    """Sends the requests for the objects with one number to one node."""

    def __init__(self, cluster: ThreeNodes, number: int = 100, node: str = "n1") -> None:
        self.cluster, self._number, self._node = cluster, number, node

    def filled(self, value: Any) -> Any:
        """Returns a text, or any JSON value, with this client's number in place of ``#``."""
        text = json.dumps(value).replace("#", str(self._number))
        return json.loads(text.replace("ROOT/", f"{self.cluster.root}/"))

    async def call(self, verb: str, path: str, parameters: Values | None = None) -> Any:
        """Returns a method's answer. If the method starts a task, waits for the task's success."""
        path, _, query = self.filled(path).partition("?")
        values = self.filled(parameters or {}) | dict([query.split("=")] if query else [])
        answer = await self.cluster.call(verb, path, values, on=self._node)
        if isinstance(answer, str) and answer.startswith("UPID:"):
            task = await self.cluster.wait(answer)
            assert task.succeeded, task.log
        return answer

    async def create(self, kind: Kind) -> None:
        first = {name: values[0] for name, values in kind.settings.items()}
        verb, path = kind.created_by.split()
        if kind.file:
            await self.cluster.store.write(*self.filled(kind.file))
        await self.call(verb, path, kind.identity | kind.required | first)

    async def read(self, kind: Kind) -> Values:
        if not kind.listed_at:
            return dict(await self.call("GET", kind.path))
        name = self.filled(kind.path).rpartition("/")[2]
        return next(row for row in await self.call("GET", kind.listed_at) if name in row.values())

    async def change(self, kind: Kind, values: Values) -> None:
        await self.call("PUT", kind.path, kind.required | values)

    async def delete(self, kind: Kind) -> None:
        await self.call("DELETE", kind.deleted_at or kind.path)

    async def add_second_factor(self) -> str:
        """Gives the user a TOTP key, and returns its path."""
        key = pyotp.TOTP(pyotp.random_base32(), name="ann")
        new = {"type": "totp", "totp": key.provisioning_uri(), "value": key.now(), "description": "app"}
        answer = await self.call("POST", "/access/tfa/u#@pve", new)
        return str(self.filled(f"/access/tfa/u#@pve/{answer['id']}"))

    async def back_up(self) -> str:
        """Backs up the VM to the storage ``shared``, and returns the backup's volume."""
        await self.call(
            "POST", "/nodes/n1/vzdump", {"vmid": "#", "storage": "shared", "notes-template": "old"}
        )
        (backup,) = await self.call(
            "GET", "/nodes/n1/storage/shared/content", {"content": "backup", "vmid": "#"}
        )
        return str(backup["volid"])
