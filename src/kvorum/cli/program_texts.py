"""The hand-written parts of the man pages: what each program is for, and which files it uses."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Program:
    """The texts for one program's man page.

    ``summary`` is the line for whatis(1). ``manual`` names the page in docs/ with more on the subject.
    ``files`` maps paths to their descriptions.
    """

    summary: str
    description: str
    manual: str
    files: Mapping[str, str] = field(default_factory=dict)
    related: tuple[str, ...] = ()


PROGRAMS: Mapping[str, Program] = {
    "ha-manager": Program(
        "manage high availability of virtual machines",
        "HA starts the VMs of a lost node on other nodes. A VM that HA manages is a resource, such as "
        "vm:100. Rules say which nodes may run it, and which resources belong together or apart.",
        "ha.md",
        {"/etc/pve/ha/resources.cfg": "the resources", "/etc/pve/ha/rules.cfg": "the rules"},
        ("qm", "pvesr"),
    ),
    "kvorum": Program(
        "run a node in a directory on this machine",
        "kvorum serve runs one node in a directory, without root.",
        "install.md",
        {"~/.local/share/kvorum": "data of kvorum serve"},
        ("qm", "pvecm"),
    ),
    "pct": Program(
        "manage containers",
        "Creates, changes, starts and stops the LXC containers of this node, and runs commands in them.",
        "containers.md",
        {
            "/etc/pve/lxc/VMID.conf": "the configuration of a container on this node",
            "/var/lib/lxc/VMID": "the configuration for LXC, which Kvorum writes at each start",
        },
        ("qm", "pvesm"),
    ),
    "pve-firewall": Program(
        "stop, start and question the firewall of this node",
        "pvedaemon loads the rules whenever their files change. This command shows their state, says which "
        "rule decides about a connection, and removes the rules from a node that has locked you out.",
        "firewall.md",
        {
            "/etc/pve/firewall": "the rules of the cluster and of its guests",
            "/etc/pve/nodes/NODE/host.fw": "the rules of a node",
            "/var/log/pve-firewall.log": "the packets that rules have logged",
        },
        ("pvesh", "qm", "pct"),
    ),
    "pveam": Program(
        "download and remove container templates",
        "A template is the archive of a system from which pct create makes a container. It comes from the "
        "signed index of an image server, or from an OCI registry.",
        "containers.md",
        {"/etc/pve/datacenter.cfg": "the option templates names another image server and its key"},
        ("pct", "pvesm"),
    ),
    "pvecm": Program(
        "manage the cluster and its nodes",
        "Creates a cluster, and adds, removes and renames its nodes. Also changes their links and votes.",
        "cluster.md",
        {
            "/etc/pve/corosync.conf": "nodes, votes and links of the cluster",
            "/etc/corosync/corosync.conf": "this node's copy, which corosync reads",
        },
        ("pvenode", "pvesh"),
    ),
    "pvenode": Program(
        "manage a node",
        "Changes the settings and the certificate of this node, shows its tasks, and starts or stops all its "
        "VMs. Installs its updates. Also lists the problems of the whole cluster.",
        "reference/files.md",
        {
            "/etc/pve/nodes/NODE/config": "the settings of a node",
            "/etc/pve/nodes/NODE/pveproxy-ssl.pem": "its certificate for the web page, if it has its own",
        },
        ("pvecm", "qm"),
    ),
    "pvereport": Program(
        "print information for a report about a problem",
        "Prints the versions, the settings and the state of this node. Check the text for names and "
        "addresses before you publish it.",
        "troubleshooting.md",
        related=("pveversion",),
    ),
    "pvesh": Program(
        "call any method of the API",
        "Calls a method by its path, such as /nodes/n1/qemu, with its parameters as options. pvesh ls shows "
        "the paths below a path, and pvesh usage the parameters of a method.",
        "api/README.md",
        related=("qm", "pvecm"),
    ),
    "pvesm": Program(
        "manage storages and their volumes",
        "A storage keeps disks, images and backups. The name of a volume is STORAGE:NAME, such as "
        "local:iso/debian.iso.",
        "storage.md",
        {"/etc/pve/storage.cfg": "the storages of the cluster"},
        ("qm", "vzdump"),
    ),
    "pvesr": Program(
        "manage storage replication",
        "Replication keeps a recent replica of a VM's local disks on another node. The id of a job is "
        "VMID-NUMBER, such as 100-0.",
        "replication.md",
        {"/etc/pve/replication.cfg": "the jobs"},
        ("ha-manager", "qm"),
    ),
    "pvesubscription": Program(
        "print the state of the subscription, which Kvorum does not need",
        "Exists for scripts that call it.",
        "reference/compatibility.md",
        related=("pveversion",),
    ),
    "pveum": Program(
        "manage users, tokens, roles and permissions",
        "The name of a user is NAME@REALM, such as anna@pve. A permission gives a user, group or token a "
        "role on a path, such as /vms/100.",
        "users.md",
        {
            "/etc/pve/user.cfg": "users, groups, roles and permissions",
            "/etc/pve/domains.cfg": "realms, which check passwords",
        },
        ("pvesh",),
    ),
    "pveupdate": Program(
        "refresh the package lists",
        "Refreshes apt's package lists, and sends a notification about updates that were not yet announced. "
        "pvedaemon does the same once a day.",
        "updates.md",
        related=("pveupgrade", "pvenode"),
    ),
    "pveupgrade": Program(
        "install all updates",
        "Lists the updates of this node, asks whether to go on, and installs them. The installation goes on "
        "if the terminal is closed.",
        "updates.md",
        related=("pveupdate", "pvenode"),
    ),
    "pveversion": Program(
        "print the version",
        "Prints the version of the API that this node follows. --verbose adds the installed packages.",
        "reference/compatibility.md",
        related=("pvereport",),
    ),
    "qm": Program(
        "manage QEMU virtual machines",
        "Creates, changes, starts, stops, copies and migrates VMs. Each VM has a number, the VMID. A VM on "
        "another node is managed there.",
        "guests.md",
        {
            "/etc/pve/qemu-server/VMID.conf": "the configuration of a VM on this node",
            "/run/qemu-server": "sockets and process ids of running VMs",
        },
        ("vzdump", "qmrestore", "pvesm", "ha-manager"),
    ),
    "qmrestore": Program(
        "restore a virtual machine from a backup",
        "Creates a VM from a backup of vzdump(1), also from one that Proxmox VE made.",
        "restore.md",
        related=("vzdump", "qm"),
    ),
    "vzdump": Program(
        "back up virtual machines",
        "Saves the disks and the configuration of VMs, also while they run.",
        "backup.md",
        {"/etc/vzdump.conf": "defaults for the options"},
        ("qmrestore", "qm", "pvesm"),
    ),
}
"""The programs by their names."""
