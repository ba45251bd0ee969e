"""Lists the JSON types that clients written in Go accept, by answer and field.

One field of another type makes Go refuse the whole answer. The facts come from the declarations of the
Terraform providers of bpg and Telmate, of go-proxmox and of Pulse. Each field has the type that all of the
named clients accept. A client ignores a field that it doesn't declare, and accepts a missing one.

- ``a.b`` is a field of an object, ``a[]`` stands for each item of a list, and ``#`` for a number.
- If the answer is a list, the fields are those of its rows.

No answer can suit all clients in the fields below. They follow the client that is named first.

- A container's ``cpulimit`` is a text for Telmate, and an integer for go-proxmox.
- One firewall rule's ``pos`` is a text for bpg, and an integer for go-proxmox.
- A backup job's ``prune-backups`` is an object for bpg, and a text for go-proxmox.
- The cluster's ``tag-style`` is an object for bpg, and a text for Pulse.
- A backup's ``verification`` is an object for Pulse, and a text for go-proxmox.
- A program's ``signal`` is the guest agent's number, and a boolean for go-proxmox.

Two fields follow Proxmox VE instead of a client's declaration. ``out-truncated`` is a number in its answers
(go-proxmox, pull request 231), and ``tfa-locked-until`` is a number in its schema.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import NamedTuple


class Type(enum.Enum):
    """What a client accepts in a field."""

    TEXT = enum.auto()
    NOTES = enum.auto()
    """A text without a last line end. Terraform compares it with what the user has written."""
    TEXTS = enum.auto()
    """A list of texts."""
    INTEGER = enum.auto()
    """A number without a point. Go refuses ``2.0``."""
    COUNT = enum.auto()
    """An integer that is not negative."""
    NUMERAL = enum.auto()
    """An integer, or a text that holds one."""
    NUMBER = enum.auto()
    BOOLEAN = enum.auto()
    """``true`` or ``false``."""
    FLAG = enum.auto()
    """0 or 1."""


class Answers(NamedTuple):
    """The answers of some GET methods, which have the same fields. Spaces separate the words of each text."""

    paths: str
    clients: str
    fields: Mapping[Type, str]


TEXT, NOTES, TEXTS, INTEGER, COUNT, NUMERAL, NUMBER, BOOLEAN, FLAG = Type
_NODE, _VM, _CT = "/nodes/{node}", "/nodes/{node}/qemu/{vmid}", "/nodes/{node}/lxc/{vmid}"
_USAGE = "mem maxmem disk maxdisk netin netout diskread diskwrite uptime"
_RULE = "type action comment dest dport icmp-type iface log macro proto source sport"
_FIREWALLS = ("/cluster/firewall", f"{_NODE}/firewall", f"{_VM}/firewall", f"{_CT}/firewall")


def _in_firewalls(path: str) -> str:
    return " ".join(f"{firewall}/{path}" for firewall in _FIREWALLS)


TABLE = (
    Answers("/version", "go-proxmox", {TEXT: "release repoid version"}),
    Answers("/cluster/status", "go-proxmox Pulse", {
        TEXT: "type id name ip level",
        INTEGER: "version nodeid",
        FLAG: "quorate online local",
    }),
    Answers("/cluster/resources", "go-proxmox Pulse", {
        TEXT: "id type content hastate level lock name node plugintype pool status storage tags",
        COUNT: f"{_USAGE} cgroup-mode maxcpu vmid",
        NUMBER: "cpu",
        FLAG: "shared template",
    }),
    Answers("/cluster/options", "bpg", {
        TEXT: "bwlimit console description email_from http_proxy keyboard language mac_prefix crs.ha "
        "ha.shutdown_policy migration.network migration.type notify.fencing notify.package-updates "
        "notify.replication tag-style.color-map tag-style.ordering tag-style.shape "
        "user-tag-access.user-allow webauthn.id webauthn.origin webauthn.rp",
        TEXTS: "registered-tags user-tag-access.user-allow-list",
        NUMERAL: "max_workers next-id.lower next-id.upper",
        FLAG: "crs.ha-rebalance-on-start tag-style.case-sensitive",
    }),
    Answers("/cluster/backup /cluster/backup/{id}", "bpg go-proxmox", {
        TEXT: "id type comment compress exclude mailnotification mailto mode node notes-template pool "
        "schedule script starttime storage tmpdir vmid fleecing.storage",
        COUNT: "bwlimit ionice lockwait maxfiles next-run stopwait zstd performance.max-workers "
        "performance.pbs-entries-max",
        INTEGER: "pigz",
        FLAG: "all enabled protected remove repeat-missed stdexcludes fleecing.enabled",
    }),
    Answers("/cluster/replication /cluster/replication/{id}", "bpg", {
        TEXT: "id type comment remove_job schedule source target",
        INTEGER: "guest jobnum",
        NUMBER: "rate",
        FLAG: "disable",
    }),
    Answers("/cluster/ha/resources /cluster/ha/resources/{sid}", "bpg", {
        TEXT: "sid type comment digest group state",
        INTEGER: "max_relocate max_restart",
    }),
    Answers("/cluster/ha/status/current", "Pulse", {TEXT: "id type node status state", INTEGER: "timestamp"}),
    Answers("/cluster/metrics/server /cluster/metrics/server/{id}", "bpg", {
        TEXT: "id type server api-path-prefix bucket influxdbproto organization otel-path otel-protocol "
        "path proto",
        INTEGER: "max-body-size mtu port timeout",
        FLAG: "disable verify-certificate",
    }),
    Answers("/cluster/sdn/zones /cluster/sdn/zones/{zone}", "bpg", {
        TEXT: "zone type bridge dns dnszone ipam nodes peers reversedns",
        INTEGER: "mtu tag",
    }),
    Answers("/cluster/sdn/vnets /cluster/sdn/vnets/{vnet}", "bpg", {
        TEXT: "alias type zone",
        INTEGER: "tag",
        FLAG: "isolate-ports vlanaware",
    }),
    Answers("/cluster/sdn/vnets/{vnet}/subnets /cluster/sdn/vnets/{vnet}/subnets/{subnet}", "bpg", {
        TEXT: "subnet type vnet dhcp-dns-server dnszoneprefix gateway dhcp-range[].start-address "
        "dhcp-range[].end-address",
        FLAG: "snat",
    }),
    Answers(_in_firewalls("rules"), "go-proxmox", {TEXT: _RULE, INTEGER: "pos", FLAG: "enable"}),
    Answers(_in_firewalls("rules/{pos}"), "bpg", {TEXT: f"{_RULE} pos", FLAG: "enable"}),
    Answers(_in_firewalls("options"), "go-proxmox", {
        TEXT: "log_level_in log_level_out policy_in policy_out smurf_log_level tcp_flags_log_level",
        INTEGER: "nf_conntrack_max nf_conntrack_tcp_timeout_established nf_conntrack_tcp_timeout_syn_recv "
        "protection_synflood_burst protection_synflood_rate",
        FLAG: "dhcp enable ipfilter log_nf_conntrack macfilter ndp nf_conntrack_allow_invalid nosmurfs "
        "protection_synflood radv tcpflags",
    }),
    Answers("/access/users /access/users/{userid}", "bpg go-proxmox", {
        TEXT: "userid comment email firstname keys lastname realm-type",
        INTEGER: "expire tfa-locked-until",
        FLAG: "enable totp-locked",
    }),
    Answers("/access/users/{userid}/token /access/users/{userid}/token/{tokenid}", "go-proxmox", {
        TEXT: "tokenid comment",
        INTEGER: "expire",
        FLAG: "privsep",
    }),
    Answers("/access/groups /access/groups/{groupid}", "go-proxmox", {
        TEXT: "groupid comment users",
        TEXTS: "members",
    }),
    Answers("/access/roles", "go-proxmox", {TEXT: "roleid privs", FLAG: "special"}),
    Answers("/access/acl", "go-proxmox", {TEXT: "path roleid type ugid", FLAG: "propagate"}),
    Answers("/access/domains /access/domains/{realm}", "go-proxmox", {
        TEXT: "realm type base_dn bind_dn client-id comment digest domain filter issuer-url mode scopes "
        "server# tfa user_attr",
        INTEGER: "port",
        FLAG: "autocreate case-sensitive default secure verify",
    }),
    Answers("/pools /pools/{poolid}", "go-proxmox", {
        TEXT: "poolid comment members[].id members[].type members[].node members[].status",
        COUNT: "members[].vmid members[].maxcpu members[].maxdisk members[].maxmem members[].uptime",
    }),
    Answers("/storage /storage/{storage}", "go-proxmox Pulse", {
        TEXT: "storage type content digest nodes path pool thinpool vgname",
        FLAG: "shared",
    }),
    Answers("/nodes", "bpg go-proxmox Pulse", {
        TEXT: "id node type level ssl_fingerprint status",
        COUNT: "disk maxcpu maxdisk maxmem mem uptime",
        NUMBER: "cpu",
    }),
    Answers(f"{_NODE}/status", "bpg go-proxmox Pulse", {
        TEXT: "kversion pveversion cpuinfo.flags cpuinfo.hvm cpuinfo.model",
        TEXTS: "loadavg",
        INTEGER: "idle ksm.shared cpuinfo.cores cpuinfo.cpus cpuinfo.sockets cpuinfo.user_hz",
        COUNT: "uptime memory.free memory.total memory.used swap.free swap.total swap.used rootfs.avail "
        "rootfs.free rootfs.total rootfs.used",
        NUMBER: "cpu wait",
    }),
    Answers(f"{_NODE}/config", "bpg", {
        TEXT: "acme acmedomain# description digest wakeonlan",
        INTEGER: "startall-onboot-delay",
    }),
    Answers(f"{_NODE}/time", "bpg go-proxmox", {TEXT: "timezone", COUNT: "localtime time"}),
    Answers(f"{_NODE}/network {_NODE}/network/{{iface}}", "bpg go-proxmox Pulse", {
        TEXT: "iface type address address6 bond-primary bond_mode bond_xmit_hash_policy bridge_fd "
        "bridge_ports bridge_stp bridge_vids cidr cidr6 comments comments6 gateway gateway6 method method6 "
        "mtu netmask netmask6 ovs_bonds ovs_bridge ovs_options ovs_ports ovs_tag slaves vlan-id "
        "vlan-raw-device",
        TEXTS: "families",
        INTEGER: "priority",
        FLAG: "active autostart bridge_vlan_aware exists",
    }),
    Answers(f"{_NODE}/certificates/info", "bpg go-proxmox", {
        TEXT: "filename fingerprint issuer pem public-key-type subject",
        TEXTS: "san",
        INTEGER: "notafter notbefore public-key-bits",
    }),
    Answers(f"{_NODE}/tasks {_NODE}/tasks/{{upid}}/status /cluster/tasks", "go-proxmox Pulse", {
        TEXT: "upid id type exitstatus node saved status user",
        COUNT: "endtime pid pstart starttime",
    }),
    Answers(f"{_NODE}/tasks/{{upid}}/log", "go-proxmox Pulse", {TEXT: "t", INTEGER: "n"}),
    Answers(f"{_NODE}/disks/list", "Pulse", {
        TEXT: "devpath type health model serial used vendor wwn",
        INTEGER: "size",
    }),
    Answers(f"{_NODE}/disks/zfs", "Pulse", {
        TEXT: "name health",
        COUNT: "alloc frag free size",
        NUMBER: "dedup",
    }),
    Answers(f"{_NODE}/storage {_NODE}/storage/{{storage}}/status", "go-proxmox Pulse", {
        TEXT: "storage type content",
        COUNT: "avail total used",
        NUMBER: "used_fraction",
        FLAG: "active enabled shared",
    }),
    Answers(
        f"{_NODE}/storage/{{storage}}/content {_NODE}/storage/{{storage}}/content/{{volume}}",
        "bpg go-proxmox Pulse",
        {TEXT: "volid content format notes parent path", COUNT: "ctime size used vmid", FLAG: "protected"},
    ),
    Answers(f"{_NODE}/rrddata", "Pulse", {
        INTEGER: "time",
        NUMBER: "memavailable memtotal memused netin netout",
    }),
    Answers(f"{_VM}/rrddata {_CT}/rrddata", "go-proxmox Pulse", {
        COUNT: "time disk maxcpu maxdisk maxmem",
    }),
    # go-proxmox takes a VM for a template if it has the field ``template``, even with 0.
    Answers(f"{_NODE}/qemu {_NODE}/lxc {_VM}/status/current {_CT}/status/current", "bpg go-proxmox Pulse", {
        TEXT: "name lock qmpstatus running-machine running-qemu status tags",
        COUNT: f"{_USAGE} vmid balloon balloon_min cpus freemem maxswap pid swap ballooninfo.actual "
        "ballooninfo.free_mem ballooninfo.last_update ballooninfo.max_mem ballooninfo.total_mem",
        NUMBER: "cpu",
        FLAG: "agent spice template ha.managed",
    }),
    Answers(f"{_VM}/snapshot {_CT}/snapshot", "go-proxmox Pulse", {
        TEXT: "name description parent snapstate",
        INTEGER: "snaptime",
        FLAG: "vmstate",
    }),
    Answers(f"{_VM}/migrate", "go-proxmox", {
        TEXT: "local_disks[].volid",
        TEXTS: "allowed_nodes local_resources mapped-resources",
        COUNT: "local_disks[].size",
        BOOLEAN: "running has-dbus-vmstate local_disks[].cdrom local_disks[].is_unused",
    }),
    Answers(f"{_VM}/config {_VM}/pending", "bpg Telmate go-proxmox", {
        TEXT: "affinity agent arch args audio# bios boot bootdisk cicustom cipassword citype ciuser cpu "
        "digest efidisk# hookscript hostpci# hotplug hugepages ide# ipconfig# keyboard lock machine meta "
        "name nameserver net# numa# ostype rng# sata# scsi# scsihw searchdomain serial# smbios1 "
        "spice_enhancements sshkeys startdate startup tags tpmstate# unused# usb# vga virtio# vmgenid "
        "vmstatestorage watchdog",
        NOTES: "description",
        INTEGER: "balloon cores cpuunits migrate_speed shares sockets vcpus",
        NUMERAL: "memory",
        NUMBER: "cpulimit migrate_downtime",
        FLAG: "acpi autostart ciupgrade freeze keephugepages kvm localtime numa onboot protection reboot "
        "tablet tdf template",
    }),
    Answers(f"{_CT}/config {_CT}/pending", "bpg Telmate go-proxmox", {
        TEXT: "arch cmode cpulimit description dev# digest entrypoint env features hookscript hostname lock "
        "mp# nameserver net# ostype rootfs searchdomain startup tags timezone unused#",
        TEXTS: "lxc[]",
        INTEGER: "cores cpuunits memory swap tty",
        FLAG: "console debug onboot protection template unprivileged",
    }),
    Answers(f"{_CT}/interfaces", "bpg go-proxmox Pulse", {
        TEXT: "name hardware-address hwaddr inet inet6 ip-addresses[].ip-address "
        "ip-addresses[].ip-address-type ip-addresses[].prefix",
    }),
    Answers(f"{_VM}/agent/network-get-interfaces", "bpg go-proxmox Pulse", {
        TEXT: "result[].name result[].hardware-address result[].ip-addresses[].ip-address "
        "result[].ip-addresses[].ip-address-type",
        INTEGER: "result[].ip-addresses[].prefix",
    }),
    Answers(f"{_VM}/agent/info", "go-proxmox", {
        TEXT: "result.version result.supported_commands[].name",
        BOOLEAN: "result.supported_commands[].enabled result.supported_commands[].success-response",
    }),
    Answers(f"{_VM}/agent/get-vcpus {_VM}/agent/get-memory-blocks", "go-proxmox", {
        INTEGER: "result[].logical-id result[].phys-index",
        BOOLEAN: "result[].can-offline result[].online",
    }),
    Answers(f"{_VM}/agent/exec-status", "go-proxmox", {
        TEXT: "err-data out-data",
        INTEGER: "exitcode",
        BOOLEAN: "err-truncated",
        FLAG: "exited out-truncated",
    }),
    Answers(f"{_VM}/agent/file-read", "go-proxmox Pulse", {TEXT: "content", BOOLEAN: "truncated"}),
)  # fmt: skip
