"""Tests containers, networks, the firewall and ACME on a real node with the two usual tools.

Ansible's modules are the real ones. Terraform's requests are replayed as the provider bpg/proxmox makes them,
and the answers must have the types that it decodes.
"""

from __future__ import annotations

import base64
import contextlib
import select
import socketserver
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import ansible_modules
import lab_containers
import pytest
from acme_world import TERMS
from lab_cluster import Cluster, address
from proxmoxer import ProxmoxAPI, ResourceException
from proxmoxer.tools import Tasks
from soak.network.test_acme import start_ca

from kvorum.devtools.lab import Lab, templates
from kvorum.devtools.lab.plan import Plan

pytestmark = [
    pytest.mark.timeout(900),
    pytest.mark.filterwarnings("ignore::urllib3.exceptions.InsecureRequestWarning"),
]
NODE = lab_containers.NODE
DC, LXC = "cluster/firewall", f"nodes/{NODE}/lxc"
Values = dict[str, Any]


@dataclass
class Site:
    cluster: Cluster
    port: int
    api: Any
    template: str
    directory: str

    def module(self, name: str, arguments: Values) -> Values:
        login = {"api_host": "127.0.0.1", "api_port": self.port, "api_password": self.cluster.lab.password}
        return ansible_modules.run(name, {**login, "validate_certs": False, "api_timeout": 120, **arguments})

    def play_twice(self, *tasks: tuple[str, Values]) -> None:
        """Every task must change something in the first run, and nothing in the second."""
        assert [task for task in tasks if not self.module(*task)["changed"]] == []
        files = (
            "cd /etc/pve; grep -rs '' firewall sdn priv/acme lxc/ local/config local/*.fw local/*.pem | sort"
        )
        before = self.cluster.run_ok(NODE, "sh", "-c", files)
        assert [task for task in tasks if self.module(*task)["changed"]] == []
        assert self.cluster.run_ok(NODE, "sh", "-c", files) == before

    def call(self, verb: str, path: str, values: Values | None = None) -> Any:
        """Send a form, in which a list repeats its name. A task must end without a warning."""
        answer = getattr(self.api(path), verb.lower())(**(values or {}))
        if str(answer).startswith("UPID:"):
            status = Tasks.blocking_status(self.api, answer, polling_interval=0.3)
            assert status["exitstatus"] == "OK", self.api.nodes(NODE).tasks(answer).log.get()
        return answer

    def reads(self, path: str, wanted: Values) -> Values:
        """Terraform's next plan is empty if it reads what it has sent. An empty text equals no value."""
        found = self.call("GET", path)
        assert repr({key: found.get(key, "") for key in wanted}) == repr(wanted)
        return found

    def lacks(self, path: str, words: str = "does not exist") -> None:
        with pytest.raises(ResourceException, match=words):
            self.call("GET", path)


@contextlib.contextmanager
def forwarded(lab: Lab) -> Iterator[int]:
    """Yields a port on loopback that leads to the node's API."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with lab.socket() as node, contextlib.suppress(OSError):
                node.connect((address(lab, NODE, 0), 8006))
                other = {node: self.request, self.request: node}
                while data := (source := select.select(list(other), [], [])[0][0]).recv(1 << 16):
                    other[source].sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


@pytest.fixture(scope="module")
def site(make_module_lab: Callable[[Plan], Lab], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    cluster = Cluster(lab := make_module_lab(Plan(1)))
    cluster.run_ok(NODE, "mkdir", "-p", "/var/lib/vz/template/cache")
    template = lab_containers.offered(cluster, templates.busybox())
    directory = start_ca(cluster, tmp_path_factory.mktemp("ca"), NODE, NODE)
    with forwarded(lab) as port:
        api = ProxmoxAPI(
            "127.0.0.1", port=port, user="root@pam", password=lab.password, verify_ssl=False, timeout=120
        )
        with api._store["session"]:
            yield Site(cluster, port, api, template, directory)


def test_ansible_manages_containers(site: Site) -> None:
    one, copy = ({"vmid": id, "node": NODE, "hostname": f"ct{id}", "timeout": 300} for id in (200, 201))
    settings = {
        **one, "ostemplate": site.template, "password": "secret-word", "tags": ["b", "a"], "cores": 1,
        "memory": 64, "swap": 0, "onboot": False, "features": ["nesting=1"], "startup": ["order=2", "up=5"],
        "nameserver": "192.0.2.1", "searchdomain": "example.com", "description": "Web server\n",
        "netif": {"net0": "name=eth0,bridge=vmbr0,ip=198.18.12.140/24,firewall=0"},
        "disk_volume": {"storage": "local", "size": 1},
        "mount_volumes": [{"id": "mp0", "storage": "local", "size": 1, "mountpoint": "/srv"}],
    }  # fmt: skip
    site.play_twice(("proxmox", settings), ("proxmox", {**one, "state": "started"}))
    site.play_twice(("proxmox", {**settings, "memory": 96, "tags": ["c"], "nameserver": "192.0.2.2"}))
    site.play_twice(
        ("proxmox", {**one, "state": "stopped", "force": True}),
        ("proxmox", {**one, "state": "template"}),
        ("proxmox", {**copy, "clone": 200}),
    )
    site.play_twice(*(("proxmox", {**each, "state": "absent"}) for each in (copy, one)))


def test_ansible_manages_zones_vnets_and_subnets(site: Site) -> None:
    zone = {"zone": "nat", "type": "simple", "dhcp": "dnsmasq", "ipam": "pve"}
    vxlan = {"zone": "far", "type": "vxlan", "peers": "198.18.10.1,198.18.10.2", "mtu": 1400}
    vnet, place = {"vnet": "web", "zone": "nat", "alias": "Web servers"}, {"vnet": "web", "zone": "nat"}
    subnet, bare = ({**place, "subnet": f"10.7.{n}.0/24", "gateway": f"10.7.{n}.1"} for n in (0, 1))
    ranges = [{"start": "10.7.0.50", "end": "10.7.0.99"}]
    site.play_twice(
        *(
            ("proxmox_zone", {**each, "update": False}) for each in (zone, vxlan)
        ),  # an update always reports a change
        ("proxmox_vnet", vnet),
        ("proxmox_vnet", {"vnet": "wide", "zone": "far", "tag": 7}),
        ("proxmox_subnet", {**subnet, "snat": True, "dhcp_range": ranges}),
        ("proxmox_subnet", bare),
    )
    more = [{"start": "10.7.0.150", "end": "10.7.0.199"}]
    site.play_twice(
        ("proxmox_vnet", {**vnet, "isolate_ports": True}), ("proxmox_subnet", {**subnet, "dhcp_range": more})
    )
    site.module("proxmox_zone", {**vxlan, "mtu": 1300})
    site.cluster.until(
        NODE, "ip -o link show vxlan_wide | grep -q 'mtu 1300' && systemctl is-active kvorum-dns@web"
    )
    assert [each["zone"] for each in site.module("proxmox_zone_info", {})["zones"]] == ["far", "nat"]
    assert len(site.module("proxmox_vnet_info", {})["vnets"][0]["subnets"][0]["dhcp-range"]) == 2
    assert [each["ip"] for each in site.module("proxmox_ipam_info", {})["ipams"]["pve"]] == [
        "10.7.0.1",
        "10.7.1.1",
    ]
    site.play_twice(*(("proxmox_subnet", {**each, "state": "absent"}) for each in (subnet, bare)))
    site.play_twice(
        *(("proxmox_vnet", {"vnet": name, "state": "absent"}) for name in ("web", "wide")),
        *(("proxmox_zone", {"zone": name, "state": "absent"}) for name in ("nat", "far")),
    )
    site.cluster.until(NODE, "! ip -o link show group 27510 | grep -q .")


def test_ansible_manages_the_firewall(site: Site) -> None:
    site.call("POST", f"nodes/{NODE}/qemu", {"vmid": 210})
    rules: list[Values] = [
        {"type": "in", "action": "DROP", "source": "+dc/bad", "log": "nolog"},
        {"type": "in", "action": "ACCEPT", "macro": "SSH", "source": "office", "comment": "admins"},
        {"type": "in", "action": "ACCEPT", "proto": "tcp", "dport": "80,443"},
    ]
    placed = [{**rule, "pos": pos, "enable": True} for pos, rule in enumerate(rules)]
    members = [{"cidr": "203.0.113.0/24", "comment": "all"}, {"cidr": "203.0.113.7/32", "nomatch": True}]
    group = "proxmox_cluster_firewall_security_group"
    site.play_twice(
        ("proxmox_firewall", {"aliases": [{"name": "office", "cidr": "192.0.2.0/24"}]}),
        ("proxmox_firewall", {"ip_sets": [{"name": "bad", "cidrs": members}]}),
        ("proxmox_firewall", {"level": "vm", "vmid": 210, "rules": placed}),
        ("proxmox_firewall", {"level": "node", "node": NODE, "rules": placed}),
        (group, {"name": "web", "comment": "servers"}),  # only an existing group gets its rules in order
        (group, {"name": "web", "rules": rules, "purge_omitted_rule_fields": True}),
        ("proxmox_node_firewall_options", {"node": NODE, "state": "disabled", "tcpflags": True}),
        ("proxmox_cluster_firewall_options", {"state": "enabled", "log_ratelimit": {"burst": 10}}),
    )
    site.play_twice(
        ("proxmox_firewall", {"level": "vm", "vmid": 210, "rules": [{**placed[0], "action": "REJECT"}]}),
        ("proxmox_firewall", {"level": "vm", "vmid": 210, "pos": 2, "state": "absent"}),
        (group, {"name": "web", "state": "absent"}),
        ("proxmox_cluster_firewall_options", {"state": "disabled"}),
    )


def test_ansible_manages_acme(site: Site) -> None:
    tasks: list[tuple[str, Values]] = [
        ("proxmox_acme_account", {"contact": "a@example.com", "directory": site.directory, "tos": TERMS}),
        ("proxmox_acme_plugin_dns", {"name": "mine", "plugin": "cf", "data": {"CF_Token": "made-up"}}),
        (
            "proxmox_acme_certificate",
            {"node_name": NODE, "account": "default", "domains": [{"domain": "a.example.com"}]},
        ),
    ]
    site.play_twice(*tasks)
    site.play_twice(*((name, {**arguments, "state": "absent"}) for name, arguments in reversed(tasks)))


def test_terraform_manages_containers(site: Site) -> None:
    plain = {
        "arch": "amd64", "cmode": "tty", "console": 1, "cores": 1, "cpuunits": 1024, "hostname": "web",
        "memory": 64, "swap": 0, "onboot": 1, "ostype": "unmanaged", "protection": 0, "tags": "a;b", "tty": 2,
        "unprivileged": 1, "description": "Managed by Terraform\n", "nameserver": "192.0.2.1 192.0.2.2",
    }  # fmt: skip
    parts = {
        "features": "fuse=0,keyctl=0,nesting=1",
        "net0": "bridge=vmbr0,firewall=0,ip=198.18.12.141/24,gw=198.18.12.1,name=eth0",
        "rootfs": "acl=0,quota=0,replicate=0,volume=local:1",
        "mp0": "acl=0,backup=0,mp=/srv,quota=0,ro=0,replicate=1,shared=0,volume=local:1",
        "startup": "down=5,order=1,up=5",
    }
    new = {"vmid": 300, "ostemplate": site.template, "storage": "local", "start": 0, "template": 1}
    site.call("POST", LXC, {**plain, **parts, **new, "cpulimit": 0})
    found = site.reads(f"{LXC}/300/config", {**plain, "template": 1})
    for key, text in parts.items():
        assert {*text.split(",")} - {"volume=local:1"} <= {*found[key].split(",")}, key
    site.call("POST", f"{LXC}/300/clone", {"newid": 301, "hostname": "copy"})
    site.call("POST", f"{LXC}/301/status/start")
    changed = {"description": "", "hostname": "other", "nameserver": "", "searchdomain": "", "tags": ""}
    card, delete = "bridge=vmbr0,firewall=0,ip=198.18.12.142/24,name=eth0", [f"net{n}" for n in range(1, 10)]
    site.call("PUT", f"{LXC}/301/config", {**changed, "net0": card, "delete": [*delete, "startup"]})
    site.call("POST", f"{LXC}/301/status/reboot", {"timeout": 300})
    assert "ip=198.18.12.142/24" in site.reads(f"{LXC}/301/config", {**changed, "startup": ""})["net0"]
    status = {"status": "running", "maxmem": 64 << 20, "maxswap": 0, "name": "other", "vmid": 301}
    assert isinstance(site.reads(f"{LXC}/301/status/current", status)["uptime"], int)
    cards = {card["name"]: card for card in site.call("GET", f"{LXC}/301/interfaces")}
    assert cards["eth0"]["hardware-address"] and isinstance(cards["eth0"]["ip-addresses"], list)
    site.call("POST", f"{LXC}/301/status/shutdown", {"forceStop": 1, "timeout": 300})
    for vmid in (301, 300):
        site.call("DELETE", f"{LXC}/{vmid}")
        site.lacks(f"{LXC}/{vmid}/status/current")


def test_terraform_manages_the_firewall(site: Site) -> None:
    site.call("POST", f"nodes/{NODE}/qemu", {"vmid": 310})
    guest, blocked = f"nodes/{NODE}/qemu/310/firewall", f"{DC}/ipset/blocked"
    policies = {"policy_in": "ACCEPT", "policy_out": "ACCEPT", "enable": 1}
    for base, options in (
        (DC, {"ebtables": 1, "policy_forward": "ACCEPT", "log_ratelimit": "enable=1,burst=5,rate=1/second"}),
        (guest, {"dhcp": 0, "ipfilter": 0, "macfilter": 1, "ndp": 0, "radv": 1, "log_level_in": "nolog"}),
    ):
        site.call("PUT", f"{base}/options", {**policies, **options})
        site.reads(f"{base}/options", {**policies, **options})
    site.lacks(f"{DC}/aliases/nas", "no such alias")
    site.call("POST", f"{DC}/aliases", {"name": "nas", "cidr": "192.0.2.4", "comment": ""})
    site.call("PUT", f"{DC}/aliases/nas", {"rename": "nas", "cidr": "192.0.2.5", "comment": ""})
    site.reads(f"{DC}/aliases/nas", {"name": "nas", "cidr": "192.0.2.5", "comment": ""})
    site.lacks(blocked, "no such IPSet")
    site.call("POST", f"{DC}/ipset", {"name": "blocked"})
    site.call("POST", blocked, {"cidr": "198.51.100.0/25"})
    site.call("POST", f"{DC}/groups", {"group": "mail", "comment": ""})
    empty = dict.fromkeys(("comment", "dest", "dport", "macro", "proto", "source", "sport"), "")
    rules = [
        {**empty, "type": "in", "action": "DROP", "source": "+blocked", "enable": 1, "comment": "spam"},
        {**empty, "type": "in", "action": "ACCEPT", "proto": "tcp", "dport": "25", "enable": 0},
    ]
    for path in (f"{DC}/rules", f"{DC}/groups/mail", f"{guest}/rules"):
        for rule in reversed(rules):
            site.call("POST", path, rule)
        assert [row["pos"] for row in site.call("GET", path)] == [0, 1]
        for pos, rule in enumerate(rules):
            site.reads(f"{path}/{pos}", {**rule, "pos": str(pos)})
        site.call("PUT", f"{path}/0", {**rules[0], "pos": 0, "comment": "", "delete": ["comment", "log"]})
        site.reads(f"{path}/0", {**rules[0], "comment": ""})
        site.call("DELETE", f"{path}/1")
        site.lacks(f"{path}/1", "no rule at position")

    site.call("DELETE", f"{blocked}/198.51.100.0%2F25")
    site.call("DELETE", blocked)
    assert site.call("GET", blocked) == [], "the rules keep an empty set"
    site.call("POST", f"{DC}/ipset", {"name": "blocked"})
    site.call("POST", blocked, {"cidr": "198.51.100.128/25"})
    assert [row["cidr"] for row in site.call("GET", blocked)] == ["198.51.100.128/25"]
    site.call("PUT", f"nodes/{NODE}/firewall/options", {"enable": 1, "delete": "nf_conntrack_max"})
    site.cluster.until(NODE, "nft list ruleset | grep -q 198.51.100.128")
    site.call("PUT", f"{DC}/options", {"enable": 0})


def test_terraform_manages_acme(site: Site) -> None:
    account, plugin, config = "cluster/acme/account", "cluster/acme/plugins", f"nodes/{NODE}/config"
    site.call(
        "POST",
        account,
        {"name": "tf", "contact": "a@example.com", "directory": site.directory, "tos_url": TERMS},
    )
    site.call("PUT", f"{account}/tf", {"name": "tf", "contact": "b@example.com"})
    found = site.reads(f"{account}/tf", {"directory": site.directory, "tos": TERMS})
    assert found["account"]["contact"] == ["mailto:b@example.com"] and found["location"]
    data = "CF_Token=made-up\nCF_Zone_ID=1"
    settings = {"id": "tf", "api": "cf", "data": base64.b64encode(data.encode()).decode()}
    site.call("POST", plugin, {**settings, "type": "dns", "validation-delay": 10, "disable": 1})
    found = site.reads(f"{plugin}/tf", {"plugin": "tf", "api": "cf", "data": data, "validation-delay": 10})
    site.call("PUT", f"{plugin}/tf", {**settings, "digest": found["digest"], "delete": "disable"})
    domains, slots = (
        {"acme": "account=tf,domains=b.example.com"},
        ",".join(f"acmedomain{n}" for n in range(5)),
    )
    site.call("PUT", config, {**domains, "delete": slots})
    site.reads(config, domains)
    site.call("POST", f"nodes/{NODE}/certificates/acme/certificate", {"force": 0})
    assert ["b.example.com"] in [
        row.get("san") for row in site.call("GET", f"nodes/{NODE}/certificates/info")
    ]
    site.call("PUT", config, {"delete": f"acme,{slots}"})
    site.call("DELETE", f"nodes/{NODE}/certificates/custom")
    for path in (f"{plugin}/tf", f"{account}/tf"):
        site.call("DELETE", path)
        site.lacks(path)
