"""Defines a lab: its machines, their addresses, and their directories on the host. Does no I/O.

Three networks connect the machines. Two are for Corosync: 198.18.10.0/24 is link 0, and 198.18.11.0/24 is
link 1. The third, 198.18.12.0/24, is for the guests and is connected to each node's vmbr0. In each network,
the host reaches the machines from the address .254. Test servers have one card, on link 0. RFC 2544
reserves all these addresses for tests.
"""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path

LINKS = (0, 1)
"""The networks that carry Corosync's links."""
GUEST_NETWORK = 2
"""The guests' network. On each node, the bridge vmbr0 connects to this network."""
NETWORKS = (*LINKS, GUEST_NETWORK)
LAB_HOST = 254
"""The last octet of the switch's address in each network. The host reaches the machines from this address."""
NODES_MAX = 32
PLAIN_MAX = 8
PLAIN_FIRST = 201
"""The last octet in p1's addresses. p1 is the first plain machine, which means a machine without Kvorum."""
SERVERS_MAX = 8
SERVER_FIRST = 101
"""The last octet in the address of s1, the first test server."""
FRESH_FIRST = 151
"""The last octet in the address of d1, the first test server without Kvorum."""
BOOT_LIMIT_S = 900.0
"""The time limit for a container's boot that keeps making progress (``boot_progress``)."""
SERVER_BOOT_S = 3600.0
"""The time limit for a test server's boot, which takes minutes. Servers that boot together take longer."""
DISK_BYTES = 8 << 30
"""Size of each node's btrfs and ZFS disk (sparse files)."""
EXIT_REBOOT = 133
"""The exit status of systemd-nspawn --keep-unit when the machine asked for a reboot (systemd-nspawn(1))."""
CLOCKED_UNITS = (
    "pve-cluster.service",
    "pvedaemon.service",
    "pveproxy.service",
    "pve-ha-crm.service",
    "pve-ha-lrm.service",
)
"""The systemd units of Kvorum's daemons. ``kvorum lab clock`` shifts the time for these units."""
PACKAGES = (
    "systemd",
    "systemd-sysv",
    "dbus",
    "openssh-server",
    "iproute2",
    "iputils-ping",
    "nftables",
    "python3",
    "corosync",
    "qemu-system-x86",
    "qemu-system-modules-spice",
    "qemu-utils",
    "fuse3",
    "btrfs-progs",
    "restic",
    "zfs-fuse",
    "faketime",
    "less",
    "ca-certificates",
    "procps",
    "sqlite3",
    "uidmap",
    "lzop",
    "skopeo",
    "umoci",
    # The nodes have these anyway. Released packages name them, and so get the same base layer.
    *("dnsmasq-base", "libfuse3-4", "libldap2", "librrd8t64", "libsasl2-2", "libsystemd0"),
)
"""The Debian packages that a node has in addition to Kvorum. Other machines have ``PLAIN_PACKAGES``."""
PLAIN_PACKAGES = ("systemd", "systemd-sysv", "dbus", "openssh-server", "iproute2", "iputils-ping", "procps")
OFFERED = ("corosync-qdevice", "ifupdown2")
"""The packages that apt can install on a node without network access.

``PLAIN_OFFERED`` is the corresponding list for machines without Kvorum.
"""
PLAIN_OFFERED = ("corosync-qnetd",)


@dataclass(frozen=True, slots=True)
class Machine:
    """A machine. ``number`` is the last octet of its addresses.

    A ``plain`` machine has no Kvorum. A ``server`` is a whole emulated machine instead of a container.
    """

    name: str
    number: int
    plain: bool = False
    server: bool = False

    @property
    def kind(self) -> str:
        """The machine's kind, which selects its root file system: node, plain, server or fresh."""
        if self.server:
            return "fresh" if self.plain else "server"
        return "plain" if self.plain else "node"

    @property
    def networks(self) -> tuple[int, ...]:
        """The networks to which the machine is connected."""
        if self.server:
            return (0,)
        return LINKS if self.plain else NETWORKS

    def address(self, network: int) -> str:
        """Returns the machine's IPv4 address in ``network``."""
        return address(network, self.number)

    def mac(self, network: int) -> str:
        """Returns the machine's MAC address in ``network``. It never changes, so ARP tables stay valid."""
        return mac(network, self.number)

    def port(self, network: int) -> str:
        """Returns the name of the machine's port on the lab's switch."""
        return f"{self.name}-{network}"


@dataclass(frozen=True, slots=True)
class Plan:
    """The machines that a lab should have.

    ``nodes`` is the number of Kvorum nodes (n1, n2, …). ``plain`` is the number of Debian machines without
    Kvorum (p1, p2, …). These machines are containers.

    ``servers`` is the number of test servers with Kvorum (s1, s2, …), and ``fresh`` the number of test
    servers without it (d1, d2, …). They get their addresses by DHCP, unless ``static`` is set.

    With ``local_mib``, each node's storage ``local`` is a file system of that size, which a test can fill.
    """

    nodes: int = 3
    plain: int = 0
    lossy: bool = False
    servers: int = 0
    fresh: int = 0
    static: bool = False
    local_mib: int = 0

    def __post_init__(self) -> None:
        if not 0 <= self.nodes <= NODES_MAX or not 0 <= self.plain <= PLAIN_MAX:
            raise ValueError(
                f"a lab can't have {self.nodes} nodes and {self.plain} plain machines; use 0 to "
                f"{NODES_MAX} nodes and 0 to {PLAIN_MAX} plain machines"
            )
        if not 0 <= self.servers <= SERVERS_MAX or not 0 <= self.fresh <= SERVERS_MAX:
            raise ValueError(
                f"a lab can't have {self.servers} servers and {self.fresh} fresh servers; use 0 to "
                f"{SERVERS_MAX} of each"
            )
        if not self.machines:
            raise ValueError("a lab needs at least one machine; use --nodes, --plain, --servers or --fresh")

    @property
    def machines(self) -> tuple[Machine, ...]:
        """All machines, nodes first."""
        nodes = (Machine(f"n{i}", i) for i in range(1, self.nodes + 1))
        plain = (Machine(f"p{i}", PLAIN_FIRST + i - 1, plain=True) for i in range(1, self.plain + 1))
        servers = (Machine(f"s{i + 1}", SERVER_FIRST + i, server=True) for i in range(self.servers))
        fresh = (Machine(f"d{i + 1}", FRESH_FIRST + i, plain=True, server=True) for i in range(self.fresh))
        return (*nodes, *servers, *plain, *fresh)


@dataclass(frozen=True, slots=True)
class Places:
    """A lab's two directories on the host. ``kvorum lab down`` removes both.

    ``state`` holds the supervisor's files, and ``machines`` holds the disks of the machines.
    """

    state: Path = Path("/run/kvorum-lab")
    machines: Path = Path("/var/lib/kvorum-lab")

    @classmethod
    def under(cls, directory: Path) -> Places:
        """Place a lab's two directories inside ``directory``. This lets a second lab run on the host."""
        return cls(directory / "run", directory / "machines")

    @property
    def socket(self) -> Path:
        """The socket where the lab's supervisor answers."""
        return self.state / "lab.sock"

    @property
    def record(self) -> Path:
        """The JSON file that records the lab's settings and the pid of the lab's init process."""
        return self.state / "lab.json"

    @property
    def package(self) -> Path:
        """The JSON file with the path and the checksum of the package that the nodes have."""
        return self.state / "package.json"

    @property
    def password(self) -> Path:
        """The file with the machines' root password (mode 0600)."""
        return self.state / "password"

    @property
    def log(self) -> Path:
        """The supervisor's log."""
        return self.state / "supervisor.log"

    @property
    def shared(self) -> Path:
        """The directory that all nodes and test servers mount at /mnt/shared."""
        return self.machines / "shared"

    @property
    def cgroup(self) -> str:
        """The name of the lab's control group. It is unique for each state directory."""
        if self == Places():
            return "kvorum-lab"
        return f"kvorum-lab-{sha256(str(self.state).encode()).hexdigest()[:8]}"

    def machine(self, name: str) -> MachinePlaces:
        """Returns the directories and files of a machine."""
        return MachinePlaces(self.machines / name)


@dataclass(frozen=True, slots=True)
class MachinePlaces:
    """The directories and files of a machine.

    A power cut discards the unsynced writes in ``lossy_mount``. Everything else survives.
    """

    base: Path

    @property
    def root(self) -> Path:
        """The mount point of the machine's root overlay. The mount is visible only in the lab's namespace."""
        return self.base / "root"

    @property
    def upper(self) -> Path:
        """The overlay's upper directory, with the files that the machine has changed or added."""
        return self.base / "upper"

    @property
    def work(self) -> Path:
        """The working directory of overlayfs."""
        return self.base / "work"

    @property
    def vz(self) -> Path:
        """The directory with the files of the node's storage ``local``."""
        return self.base / "vz"

    @property
    def btrfs(self) -> Path:
        """The mount point of the btrfs disk."""
        return self.base / "btrfs"

    @property
    def disks(self) -> Path:
        """The directory of disk images."""
        return self.base / "disks"

    @property
    def watchdog(self) -> Path:
        """The directory with the sockets of the watchdog and the power switch."""
        return self.base / "watchdog"

    @property
    def lossy_backing(self) -> Path:
        """The directory with the synced data of /var/lib/pve-cluster, if the lab runs with ``--lossy``."""
        return self.base / "lossy.disk"

    @property
    def lossy_mount(self) -> Path:
        """The mount point of the node's /var/lib/pve-cluster, if the lab runs with ``--lossy``."""
        return self.base / "lossy"

    @property
    def console(self) -> Path:
        """The output of systemd-nspawn and of the machine's console."""
        return self.base / "console.log"

    @property
    def system_disk(self) -> Path:
        """A test server's first disk, which is one ext4 file system."""
        return self.disks / "system.raw"

    @property
    def empty_disk(self) -> Path:
        """A test server's second disk, which is empty at first."""
        return self.disks / "empty.raw"

    @property
    def kernel(self) -> Path:
        """The kernel that a test server boots."""
        return self.base / "vmlinuz"

    @property
    def initrd(self) -> Path:
        """The initramfs that a test server boots."""
        return self.base / "initrd"

    @property
    def agent(self) -> Path:
        """The socket of a test server's guest agent."""
        return self.base / "agent"

    @property
    def login_key(self) -> Path:
        """The private SSH key that logs in to a test server as root."""
        return self.base / "login-key"

    @property
    def journal(self) -> Path:
        """The machine's journal, which can be read while the machine is off."""
        return self.upper / "var/log/journal"


def address(network: int, number: int) -> str:
    """Returns the IPv4 address of machine ``number`` in ``network``."""
    return f"198.18.{10 + network}.{number}"


def mac(network: int, number: int) -> str:
    """Returns the MAC address of machine ``number`` in ``network``."""
    return f"02:4b:56:00:{network:02x}:{number:02x}"


def hosts(machines: tuple[Machine, ...]) -> str:
    """Returns /etc/hosts with every machine's address on link 0."""
    lines = ["127.0.0.1 localhost", "::1 localhost ip6-localhost ip6-loopback"]
    lines += [f"{m.address(0)} {m.name}.lab {m.name}" for m in machines]
    return "\n".join(lines) + "\n"


def switch_setup() -> list[str]:
    """Returns ``ip -batch`` commands that create the lab's network switch.

    The switch consists of three bridges in the lab's network namespace.
    """
    lines = ["link set lo up"]
    for network in NETWORKS:
        bridge = f"sw{network}"
        # Without a fixed MAC address, a bridge may change its address when a port is removed. The machines
        # would keep using the old address for a while, so their packets to the host would be lost.
        lines += [
            f"link add {bridge} address {mac(network, LAB_HOST)} "
            "type bridge forward_delay 0 stp_state 0 mcast_snooping 0",
            f"addr add {address(network, LAB_HOST)}/24 dev {bridge}",
            f"link set {bridge} up",
        ]
    return lines


def plug_in(machine: Machine) -> list[str]:
    """Returns ``ip -batch`` commands that connect a machine's new network namespace to the switch."""
    lines = []
    for network in machine.networks:
        port = machine.port(network)
        lines += [
            f"link add {port} type veth peer name eth{network} "
            f"address {machine.mac(network)} netns {machine.name}",
            f"link set {port} master sw{network} up",
        ]
    return lines


def interfaces_setup(machine: Machine) -> list[str]:
    """Returns ``ip -batch`` commands that set up the interfaces inside a machine's network namespace."""
    lines = ["link set lo up"]
    for network in LINKS:
        lines += [f"addr add {machine.address(network)}/24 dev eth{network}", f"link set eth{network} up"]
    if not machine.plain:
        lines += [
            "link add vmbr0 type bridge forward_delay 0 stp_state 0 mcast_snooping 0",
            f"link set eth{GUEST_NETWORK} master vmbr0 up",
            f"addr add {machine.address(GUEST_NETWORK)}/24 dev vmbr0",
            "link set vmbr0 up",
        ]
    return lines
