"""Tests what clients read from a cluster that has one of everything: every answer, and every "not found"."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator
from typing import Any

import pytest
from api_objects import KINDS, SINGLE, Client, Values
from api_schema import answer_faults
from generators.declarations import all_methods
from go_types import FIELDS, type_faults
from known_api import NAME, known_methods, shape_faults
from sample_appliance import write_ova
from sample_vmware import write_vm
from setting_samples import samples
from three_nodes import ThreeNodes

from kvorum.api.declaration import Method, NodeOnly
from kvorum.core.errors import KvorumError
from kvorum.node.acme.accounts import Account
from kvorum.node.facts import Sampler
from kvorum.store import Delete

pytestmark = pytest.mark.timeout(600)

Examples = dict[str, list[str]]
OUT_OF_REACH = re.compile(
    # These contact other servers.
    r".*/(query-url-metadata|scan/(nfs|cifs|iscsi|pbs)|cluster/fingerprint|qdevice/hostkey)"
    r"|.*/(aplinfo|query-oci-repo-tags|acme/(meta|tos))"
    # These ask the programs of a real node, such as systemd, Corosync and apt. The lab's tests call them.
    r"|.*/(services|services/.*/state|journal|syslog|report|apt/(update|changelog)|cluster/links/.*)"
    # These need ZFS or LVM, and a node that has started without the others.
    r"|.*/scan/(zfs|lvmthin)|.*/disks/zfs/.*|/kvorum/cluster/adopt(ion-plan)?"
    # This needs a move that waits for its confirmation. test_move_in.py calls it.
    r"|/kvorum/move-in/confirm"
    # A container's snapshot needs a real volume. test_containers_move.py reads one.
    r"|.*/lxc/{vmid}/snapshot/.*"
    # This needs a storage for templates. test_launch_applications.py calls it.
    r"|.*/applications/image"
    # These need a file system. test_single_files.py calls them.
    r"|.*/file-restore/.*"
    # test_firewall_api.py makes these checks with the firewall's objects.
    r"|.*/firewall/(rules|aliases|ipset|groups)/.*"
    # These need a guest with an agent, or answer with something other than JSON.
    r"|.*/agent/.*|.*/(vncwebsocket|spicesocket|screenshot|preview|rrd)|/kvorum/metrics"
)
"""Matches the GETs that the test does not call. Every other GET must answer at least once."""
QUERY = {
    "timeframe": "hour", "schedule": "*/15", "node": "n1", "votes": 1, "path": "user.cfg", "disk": "/dev/sda",
    "type": "user", "feature": "snapshot", "fingerprint": ":".join(["00"] * 32), "poolid": "p100",
    "volume-group": "vg", "source": "shared:import/web/web.vmx", "copy": "disks", "vms": 100,
    "zone": "z100", "ip": "10.7.100.9", "id": "root@pam", "guest": 100, "port": 8080, "vmid": 100,
}  # fmt: skip
"""The values of the required parameters that are not in the path."""
EXPECTED = {
    "/cluster/ha/rules": {"order"},
    "/nodes/{node}/replication": {"fail_count", "duration"},
    "/nodes/{node}/disks/list": {"wearout"},
}
"""The fields that Ansible and check_pve read from each row, although the schema lacks them."""
BEGINNINGS = {
    "/cluster/ha/resources/{sid}": "no such resource",
    "/cluster/ha/rules/{rule}": "no such ha rule ",
}
"""Telmate's library recognizes a missing object by these words. Other clients look for "does not exist"."""
MISSING = {
    "qemu": "999", "resources": "vm:999", "users": "nobody@pve", "tfa": "nobody@pve", "tokens": "abcdef",
    "replication": "999-0", "replicas": "999-0", "history": "999999", "copies": "999", "lxc": "999",
    "content": "shared:backup/vzdump-qemu-999-2020_01_01-00_00_00.vma", "guests": "999",
    "forwards": "999",
    "tasks": "UPID:n1:00000001:00000001:00000001:qmstart:999:root@pam:",
}  # fmt: skip
"""The names of missing objects, by their folder in the path. The default is ``nothing``."""
NO_LOOKUP = re.compile(
    # Lists of subpaths, and lists that are empty for an unknown VM.
    r"GET .*((qemu|lxc)/{vmid}(/agent|/status|/firewall.*)?|{snapname}|{service}|{upid}|/rrddata)"
    r"|GET .*/(copies/{vmid}|{vmid}/timeline)"
    # A guest that does not exist can go back to a backup or a replica.
    r"|GET .*/{vmid}/go-back"
    r"|GET .*/{pci-id-or-mapping}"
    r"|GET /nodes/{node}/(replication/{id}|storage/{storage})"
    # This PUT creates the device, and removing a missing volume succeeds.
    r"|PUT .*/fence-devices/.*|DELETE .*/content/.*"
)
"""Matches the methods for which a missing object is no error."""
BAD_PARAMETER = re.compile(r".*/(network|tokens)/.*")
"""Matches the paths that report a missing object with the status 400. Proxmox VE's interfaces do so too."""
FULL_CONTAINER = (
    "#notes\narch: amd64\ncmode: tty\nconsole: 1\ncpulimit: 0.5\ncpuunits: 50\ndebug: 1\ndev0: /dev/null\n"
    "entrypoint: /app\nenv: A=1\nfeatures: nesting=1\nhostname: 1\nmemory: 64\nmp0: /tank,mp=/a\n"
    "nameserver: 192.0.2.1\nnet0: name=eth0,bridge=vmbr0\nonboot: 1\nostype: debian\nprotection: 1\n"
    "rootfs: local:111/vm-111-disk-0.raw,size=1G\nsearchdomain: example.com\nstartup: 1\nswap: 0\ntags: 1\n"
    "template: 0\ntimezone: host\ntty: 2\nunprivileged: 1\nlxc.cap.drop: sys_time\n"
)
METHODS = [
    method
    for method in all_methods()
    if not OUT_OF_REACH.fullmatch(method.path) and not isinstance(method.permission, NodeOnly)
]


async def furnish(cluster: ThreeNodes) -> Examples:
    """Creates one of everything. Returns the names of the objects, by their folder in the path."""
    client = Client(cluster)
    for kind in (*KINDS, *SINGLE):
        await client.create(kind)
    await client.call("PUT", "/pools/p#", {"vms": "#", "storage": "local"})
    await client.call(
        "PUT",
        "/access/acl",
        {"path": "/", "users": "u#@pve", "tokens": "u#@pve!ci", "groups": "g#", "roles": "r#"},
    )
    await client.call("PUT", "/storage/shared", {"content": "images,backup,iso,import"})
    (cluster.root / "shared/import").mkdir(parents=True, exist_ok=True)
    write_ova(cluster.root / "shared/import/x.ova")
    write_vm(cluster.root / "shared/import/web/web.vmx")
    await cluster.create(101, scsi0="local:0.001,format=qcow2", ide2="shared:cloudinit", ciuser="ann")
    await cluster.create(102, scsi0="local:0.001,format=qcow2", template=1)
    await client.call("POST", "/cluster/backup", {"id": "new", "schedule": "2099-1-1", "vmid": 101})
    examples: Examples = {
        "nodes": ["n1", "n2"], "qemu": ["2100", "100", "101", "102"], "copies": ["101"], "targets": ["m100"],
        "storage": ["shared", "local"], "backup": ["b100", "new"], "services": ["pvedaemon"],
        "replication": ["100-0", "101-0", "101-1"], "replicas": ["101-0"], "resources": ["vm:2100", "vm:101"],
        "tfa": ["u100@pve"], "{userid}": [(await client.add_second_factor()).rpartition("/")[2]],
        "domains": ["pam", "pve"], "ipams": ["pve"], "content": [await client.back_up()],
        "history": [str((await cluster.store.history("user.cfg"))[0].number)],
    }  # fmt: skip
    await cluster.store.write("priv/acme/default", Account("https://ca.invalid", "url", "key").text())
    examples["account"], examples["guests"] = ["default"], ["100", "101"]
    examples["tasks"] = [task.upid for task in await cluster.tasks("n1", "vzdump")]
    for kind in (*KINDS, *SINGLE):
        folder, name = client.filled(kind.path).removesuffix("/config").split("/")[-2:]
        examples[folder] = [*dict.fromkeys([*examples.get(folder, ()), name])]
    return examples


def paths(method: Method, examples: Examples) -> Iterator[str]:
    """Yields the method's path for each combination of objects."""
    parts = method.path.split("/")
    choices = [examples[parts[n - 1]] if part.startswith("{") else [part] for n, part in enumerate(parts)]
    return map("/".join, itertools.product(*choices))


def query(method: Method, examples: Examples) -> Values:
    fields = {field.alias or name: field for name, field in method.parameters.model_fields.items()}
    values = {
        **QUERY,
        "volume": f"{examples['storage'][0]}:import/x.ova"
        if "import" in method.path
        else examples["content"][0],
    }
    values["state"] = examples["content"][0]
    if method.verb == "PUT":
        values |= next(
            (
                kind.required
                for kind in (*KINDS, *SINGLE)
                if kind.path.split("/")[-2] == method.path.split("/")[-2]
            ),
            {},
        )
        values |= {"disk": "rootfs" if "/lxc/" in method.path else "scsi0"}
        values |= {"size": "+1M", "key": "a", "idlist": "scsi0"}
    required = [
        name for name, field in fields.items() if field.is_required() and f"{{{name}}}" not in method.path
    ]
    change = {"description": "new"} if method.verb == "PUT" and "description" in fields else {}
    return {name: values[name] for name in required} | change


class Reader:
    """Calls every GET for every object, and collects the faults of the answers."""

    def __init__(self, cluster: ThreeNodes, examples: Examples) -> None:
        self._cluster, self._examples = cluster, examples
        self.faults: dict[str, None] = {}
        self._methods = [method for method in METHODS if method.verb == "GET"]
        self.unanswered = dict.fromkeys((method.path for method in self._methods), "")

    async def read_all(self) -> None:
        self._cluster["n1"].service(Sampler).sample()
        for method in self._methods:
            for path in paths(method, self._examples):
                try:
                    answer = await self._cluster.call("GET", path, query(method, self._examples))
                except KvorumError as error:
                    if method.path in self.unanswered:
                        self.unanswered[method.path] = self.unanswered[method.path] or str(error)
                else:
                    self.unanswered.pop(method.path, None)
                    self.faults |= dict.fromkeys(self._faults(method, path, answer))

    def _faults(self, method: Method, path: str, answer: Any) -> Iterator[str]:
        yield from answer_faults("GET", path, {"data": answer})
        yield from type_faults("GET", method.path, answer)
        if known := known_methods().get(("GET", method.path)):
            yield from shape_faults(answer, known["returns"], f"GET {method.path}")
        if fields := EXPECTED.get(method.path):
            yield from (f"GET {path} lacks {name}" for row in answer for name in fields - row.keys())


class GoReader(Reader):
    """Reads what the clients in Go read, and collects what they or the reference would refuse."""

    def __init__(self, cluster: ThreeNodes, examples: Examples) -> None:
        super().__init__(cluster, examples)
        self._methods = [method for method in self._methods if ("GET", method.path) in FIELDS]

    def _faults(self, method: Method, path: str, answer: Any) -> Iterator[str]:
        yield from answer_faults("GET", path, {"data": answer})
        yield from type_faults("GET", method.path, answer)


async def go_faults(cluster: ThreeNodes, examples: Examples) -> list[str]:
    """Adds guests that have every setting, and returns the faults of the answers."""
    settings = "".join(f"{key}: {value}\n" for key, (_, value) in samples().items())
    await cluster.store.write("nodes/n1/qemu-server/110.conf", settings)
    await cluster.store.write("nodes/n1/lxc/111.conf", FULL_CONTAINER)
    examples = examples | {"qemu": [*examples["qemu"], "110"], "lxc": [*examples["lxc"], "111"]}
    await (reader := GoReader(cluster, examples)).read_all()
    await cluster.store.transact([Delete("nodes/n1/qemu-server/110.conf"), Delete("nodes/n1/lxc/111.conf")])
    return list(reader.faults)


async def test_every_get_fits_the_schemas_in_every_state(three_nodes: ThreeNodes) -> None:
    examples = await furnish(three_nodes)
    reader, call = Reader(three_nodes, examples), three_nodes.call
    await reader.read_all()  # Everything is new or disabled.

    await three_nodes.replicate(101, "n2")
    await three_nodes.replicate(101, "n3", 1)
    await three_nodes.manage(101)
    await call("PUT", "/nodes/n1/qemu/101/config", {"cores": 2, "ciuser": "bob", "delete": "scsihw"})
    await call("PUT", "/cluster/ha/rules/r100", {"type": "node-affinity", "disable": 0})
    await reader.read_all()  # Everything has run.
    refused = await go_faults(three_nodes, examples)
    assert not refused, "\n".join(refused)

    await three_nodes["n3"].kill()
    await call("PUT", "/storage/dir100", {"disable": 0, "is_mountpoint": 1})
    failing = (
        ("/kvorum/nodes/n1/replication/101-1/run", {}),
        ("/nodes/n1/vzdump", {"vmid": 101, "storage": "dir100"}),
    )  # fmt: skip
    for path, parameters in failing:
        task = await three_nodes.wait(await call("POST", path, parameters))
        assert not task.succeeded
        examples["tasks"].append(task.upid)
    with pytest.raises(KvorumError):
        await call("POST", "/cluster/notifications/targets/m100/test")  # the nodes have no sendmail
    await call("POST", "/cluster/problems")
    await reader.read_all()  # A node, a storage, a target, a backup and a replication have failed.

    assert not reader.faults, "\n".join(reader.faults)
    assert not reader.unanswered, "\n".join(map(str, reader.unanswered.items()))
    if not known_methods():
        pytest.skip(f"checked only openapi.json; the comparison with Proxmox VE needs ../{NAME}")


async def test_a_missing_object_is_reported_in_the_words_that_clients_know(three_nodes: ThreeNodes) -> None:
    examples = {folder: names[:1] for folder, names in (await furnish(three_nodes)).items()}
    faults = []
    for method in METHODS:
        parts = method.path.split("/")
        folders = [parts[n - 1] for n, part in enumerate(parts) if part.startswith("{") and part != "{node}"]
        if method.verb == "POST" or not folders:
            continue
        if NO_LOOKUP.fullmatch(f"{method.verb} {method.path}"):
            continue
        missing = {folders[-1]: [MISSING.get(folders[-1], "nothing")]}
        (path,) = paths(method, examples | missing)
        try:
            answer = await three_nodes.call(method.verb, path, query(method, examples | missing))
            faults.append(f"{method.verb} {method.path} succeeds: {str(answer)[:60]}")
        except KvorumError as error:
            status = 400 if BAD_PARAMETER.fullmatch(method.path) else 500
            reason = str(error).splitlines()[status == 400]
            if not (
                error.code == status
                and "does not exist" in reason
                and reason.startswith(BEGINNINGS.get(method.path, ""))
            ):
                faults.append(f"{method.verb} {method.path}: {error.code} {error!s}")
    assert not faults, "\n".join(faults)
