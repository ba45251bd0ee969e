"""Describes a test server: its packages, the installer's files, its hardware and its DHCP server. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from pathlib import Path

from kvorum.devtools.lab import plan
from kvorum.devtools.lab.machine_setup import File
from kvorum.devtools.lab.rootfs import apt_source

PACKAGES = (
    "linux-image-amd64",
    "systemd-sysv",
    "udev",
    "dbus",
    "ifupdown",
    "dhcpcd-base",
    "openssh-server",
    "qemu-guest-agent",
)
"""The packages beyond Debian's standard system. In a VM, Debian's installer adds the guest agent too."""
OFFERED = (
    "corosync-qdevice",
    "ifupdown2",
    "isc-dhcp-client",
    "nfs-common",
    "cifs-utils",
    "lvm2",
    "thin-provisioning-tools",
    "open-iscsi",
    "multipath-tools",
    "smartmontools",
)
"""The packages that apt can install on a server without a Debian mirror."""
FRESH_OFFERED = (*OFFERED, "corosync-qnetd", "nfs-kernel-server", "samba", "tgt")
"""Like ``OFFERED``, for a server without Kvorum. Such a server is also offered Kvorum's dependencies."""
BOOTSTRAP_OPTIONS = (
    "--variant=standard",
    # An initramfs with all drivers takes ten times as long to build and to unpack.
    '--essential-hook=cd "$1" && mkdir -p etc/initramfs-tools/conf.d usr/share/initramfs-tools/modules.d'
    " && echo MODULES=list > etc/initramfs-tools/conf.d/modules"
    r" && printf 'virtio_pci\nvirtio_blk\next4\n' > usr/share/initramfs-tools/modules.d/root-disk",
)
"""The options with which mmdebstrap builds a server's root file system."""
CARD = "enp0s2"
"""The name that udev gives the server's network card."""
MEMORY_MIB = 3072
DISK_BYTES = 60 << 30
"""The size of the system disk /dev/vda and of the empty disk /dev/vdb (sparse files)."""
_DYNAMIC_ADDRESSES = (220, 250)
"""The range of last octets that DHCP gives to cards that have no reservation."""
_PROCESSOR = "max,la57=off,phys-bits=39,erms=off,fsrm=off,fsrs=off"
"""Many desktop processors have 39 address bits.

With the "fast string" flags, Linux and libc copy memory by an instruction that QEMU emulates byte by byte.
"""
_KERNEL_ARGUMENTS = (
    "root=/dev/vda ro console=ttyS0 quiet systemd.show_status=no mitigations=off nokaslr cryptomgr.notests "
    "random.trust_cpu=on no_timer_check kvm.halt_poll_ns=0 init_on_alloc=0"
)
"""Most of these save emulated instructions. A polling KVM would keep the emulated processor busy."""


def installer_files(machine: plan.Machine, machine_id: str, *, static: bool) -> dict[str, File]:
    """Returns the files that Debian's installer writes, by their paths without the leading slash.

    With ``static``, the card has a fixed address instead of DHCP.
    """
    router = plan.address(0, plan.LAB_HOST)
    method = (
        f"static\n\taddress {machine.address(0)}/24\n\tgateway {router}\n"
        "\t# dns-* options are implemented by the resolvconf package, if installed\n"
        f"\tdns-nameservers {router}\n\tdns-search lab"
        if static
        else "dhcp"
    )
    own_address = machine.address(0) if static else "127.0.1.1"
    return {
        "etc/hostname": File(f"{machine.name}\n"),
        "etc/machine-id": File(f"{machine_id}\n"),
        "etc/hosts": File(
            f"127.0.0.1\tlocalhost\n{own_address}\t{machine.name}.lab\t{machine.name}\n\n"
            "::1     localhost ip6-localhost ip6-loopback\nff02::1 ip6-allnodes\nff02::2 ip6-allrouters\n"
        ),
        "etc/resolv.conf": File(f"search lab\nnameserver {router}\n"),
        "etc/network/interfaces": File(
            "source /etc/network/interfaces.d/*\n\n"
            "# The loopback network interface\nauto lo\niface lo inet loopback\n\n"
            f"# The primary network interface\nallow-hotplug {CARD}\niface {CARD} inet {method}\n"
        ),
        "etc/fstab": File(
            "/dev/vda / ext4 errors=remount-ro 0 1\n"
            "shared /mnt/shared 9p trans=virtio,msize=512000,noauto,x-systemd.automount 0 0\n"
        ),
        "etc/apt/sources.list": File(apt_source()),
    }


def qemu_argv(machine: plan.Machine, places: plan.Places, emulator: Path, clock: datetime) -> list[str]:
    """Returns the command that runs a server. The command ends when the server resets or powers off.

    ``emulator`` is a Debian 13 root file system with QEMU, which the host runs with that root's libraries.
    ``clock`` is the time in UTC at which the server's clock starts.
    """
    own = places.machine(machine.name)
    libraries = emulator / "usr/lib/x86_64-linux-gnu"
    return [
        *("env", f"QEMU_MODULE_DIR={libraries / 'qemu'}", str(libraries / "ld-linux-x86-64.so.2")),
        *("--library-path", str(libraries), str(emulator / "usr/bin/qemu-system-x86_64")),
        *("-L", str(emulator / "usr/share/qemu"), "-L", str(emulator / "usr/share/seabios")),
        *("-name", machine.name, "-nodefaults", "-display", "none", "-no-reboot", "-S"),
        # The chipset's watchdog can reset the machine only if the board's "no reboot" pin is off.
        *("-machine", "q35", "-global", "ICH9-LPC.noreboot=off", "-m", str(MEMORY_MIB)),
        *("-accel", "tcg,tb-size=1024", "-cpu", _PROCESSOR, "-smp", "1"),
        # The clock advances by one nanosecond per instruction, so time limits hold on a busy host too.
        *("-icount", "shift=0,sleep=on", "-rtc", f"base={clock:%Y-%m-%dT%H:%M:%S},clock=vm"),
        *("-kernel", str(own.kernel), "-initrd", str(own.initrd), "-append", _KERNEL_ARGUMENTS),
        *("-netdev", f"tap,id=lan,ifname={machine.port(0)},script=no,downscript=no"),
        *("-device", f"virtio-net-pci,id=card,netdev=lan,mac={machine.mac(0)},addr=2,romfile="),
        *_disk("system", own.system_disk, slot=3),
        *_disk("empty", own.empty_disk, slot=4),
        *("-device", "virtio-rng-pci,addr=5", "-device", "virtio-serial,addr=6"),
        *("-chardev", f"socket,id=agent,path={own.agent},server=on,wait=off"),
        *("-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"),
        *("-virtfs", f"local,path={places.shared},mount_tag=shared,security_model=none"),
        *("-chardev", f"file,id=console,path={own.console},append=on", "-serial", "chardev:console"),
    ]


def _disk(name: str, file: Path, *, slot: int) -> tuple[str, ...]:
    # Without flushes, a power cut still loses the server's page cache, and nothing that reached the disk.
    return (
        *("-drive", f"file={file},format=raw,if=none,id={name},cache=unsafe,discard=unmap"),
        *("-device", f"virtio-blk-pci,drive={name},addr={slot},serial=LAB-{name}"),
    )


def dhcp_argv(servers: Sequence[plan.Machine], places: plan.Places) -> list[str]:
    """Returns the command of the router's DHCP and DNS server, which reserves an address for each MAC.

    Any other MAC gets another address, as it would from a real router.
    """
    first, last = (plan.address(0, octet) for octet in _DYNAMIC_ADDRESSES)
    return [
        *("dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--user=root"),
        *("--interface=sw0", "--bind-interfaces", "--no-resolv", "--no-hosts", "--log-facility=-"),
        *("--domain=lab", "--local=/#/", "--dhcp-authoritative", "--no-ping"),
        *(f"--dhcp-leasefile={places.state / 'dhcp.leases'}", f"--dhcp-range={first},{last},12h"),
        *(f"--dhcp-host={server.mac(0)},{server.address(0)},{server.name}" for server in servers),
    ]


def ssh_argv(machine: plan.Machine, places: plan.Places, *, terminal: bool) -> list[str]:
    """Returns the command that logs in to a server as root, from the lab's network."""
    return [
        *("ssh", "-F", "/dev/null", "-i", str(places.machine(machine.name).login_key)),
        *("-t" if terminal else "-T", "-o", "LogLevel=ERROR", "-o", "BatchMode=yes"),
        *("-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null"),
        f"root@{machine.address(0)}",
    ]
