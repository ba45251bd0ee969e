"""Finds out what a new container is, and plans what makes it unique: root's login, its ids and its keys."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from kvorum.guests.container.inside.files import BEGIN, END, Files, Plan, around_ours, lines_of, text_of
from kvorum.guests.container.inside.system import NIXOS, SYSTEMD, is_nixos

_RELEASES = ("/etc/os-release", "/usr/lib/os-release")
_SSHD = ("/usr/sbin/sshd", "/usr/bin/sshd", "/sbin/sshd")
_DROPBEAR = ("/usr/sbin/dropbear", "/usr/bin/dropbear")
_HOST_KEYS = ("/etc/ssh/ssh_host_*", "/etc/dropbear/dropbear_*_host_key")
_SEEDS = (
    "/var/lib/systemd/random-seed",
    "/var/lib/systemd/credential.secret",
    "/var/lib/urandom/random-seed",
)
_DBUS_ID = "/var/lib/dbus/machine-id"
_KEYS = "/root/.ssh/authorized_keys"
READ = (*_RELEASES, "/etc/passwd", "/etc/shadow", "/etc/ssh/sshd_config", _KEYS)
SEEN = (*SYSTEMD, *NIXOS, *_SSHD, *_DROPBEAR, *_HOST_KEYS, *_SEEDS, "/etc/machine-id", _DBUS_ID)
HEADS = ("/bin/sh", "/sbin/init", "/usr/bin/env")
_OSTYPES = {
    "alpine": "alpine", "arch": "archlinux", "centos": "centos", "debian": "debian", "devuan": "devuan",
    "fedora": "fedora", "gentoo": "gentoo", "nixos": "nixos", "opensuse": "opensuse", "rhel": "centos",
    "suse": "opensuse", "ubuntu": "ubuntu",
}  # fmt: skip
_MACHINES = {
    (3, 1): "i386",
    (62, 2): "amd64",
    (40, 1): "armhf",
    (183, 2): "arm64",
    (243, 1): "riscv32",
    (243, 2): "riscv64",
}
"""The architectures by ``e_machine`` and ``EI_CLASS`` of elf(5)."""


def ostype(files: Files) -> str:
    """Returns the distribution or its nearest relative, by os-release(5). It is empty for an unknown one."""
    text = next(filter(None, map(files.text, _RELEASES)), "")
    values = {key.strip(): value for key, _, value in (line.partition("=") for line in lines_of(text))}
    names = [
        name for key in ("ID", "ID_LIKE") for name in values.get(key, "").strip(" \t\"'").lower().split()
    ]
    return next((_OSTYPES[name] for name in names if name in _OSTYPES), "nixos" if is_nixos(files) else "")


def architecture(files: Files) -> str:
    """Returns the architecture of the container's programs; ``amd64`` if it has none of the usual ones."""
    for head in map(files.text, HEADS):
        if head.startswith("\x7fELF") and len(head) >= 20:
            return _MACHINES.get((ord(head[18]) | ord(head[19]) << 8, ord(head[4])), "amd64")
    return "amd64"


def host_key_types(files: Files) -> list[str]:
    """Returns the types of the keys that the container's sshd needs. RSA is slow to make."""
    if not files.has(*_SSHD):
        return []
    lines = lines_of(files.text("/etc/ssh/sshd_config"))
    names_rsa = any("ssh_host_rsa_key" in line.partition("#")[0] for line in lines)
    return ["ed25519", "ecdsa", *(["rsa"] if names_rsa else [])]


def plan_unique(plan: Plan, machine_id: str, host_keys: Mapping[str, tuple[str, str]]) -> None:
    """Replace what all copies of a template would share. ``host_keys`` has the pairs by type."""
    files = plan.files
    if files.has(*SYSTEMD, "/etc/machine-id"):
        plan.write("/etc/machine-id", f"{machine_id}\n", 0o444, follows_link=False)
    if _DBUS_ID in files.entries and not files.entries[_DBUS_ID].link:
        plan.write(_DBUS_ID, f"{machine_id}\n", 0o444)
    for path in (*_SEEDS, *(path for pattern in _HOST_KEYS for path in files.matching(pattern))):
        plan.remove(path)
    for kind, (private, public) in host_keys.items():
        plan.write(f"/etc/ssh/ssh_host_{kind}_key", private, 0o600)
        plan.write(f"/etc/ssh/ssh_host_{kind}_key.pub", f"{public}\n")


def plan_password(plan: Plan, password_hash: str, day: int) -> None:
    """Set root's password. ``day`` counts from 1970, as in shadow(5)."""
    files = plan.files
    accounts = lines_of(files.text("/etc/passwd"))
    if not any(line.startswith("root:") for line in accounts):
        plan.warnings.append("The password is not set, because the container's /etc/passwd has no user root.")
        return
    if not files.has("/etc/shadow"):
        plan.write("/etc/passwd", text_of(_with_fields(accounts, password_hash)))
        return
    shadow = lines_of(files.text("/etc/shadow"))
    if not any(line.startswith("root:") for line in shadow):
        shadow.insert(0, "root:::0:99999:7:::")
    plan.write("/etc/passwd", text_of(_with_fields(accounts, "x")))
    plan.write("/etc/shadow", text_of(_with_fields(shadow, password_hash, str(day))))


def _with_fields(lines: list[str], *values: str) -> list[str]:
    """Replace the fields after the name in root's line."""
    return [
        ":".join(("root", *values, *line.split(":")[1 + len(values) :])) if line.startswith("root:") else line
        for line in lines
    ]


def plan_keys(plan: Plan, keys: Sequence[str], *, gets_server: bool) -> None:
    """Let the owners of public keys log in as root."""
    before, after = around_ours(lines_of(plan.files.text(_KEYS)))
    ours = (key.encode().decode("latin-1") for key in keys)
    plan.write(_KEYS, text_of([*before, BEGIN, *ours, END, *(after or ())]), 0o600)
    if not (gets_server or plan.files.has(*_SSHD, *_DROPBEAR) or is_nixos(plan.files)):
        plan.warnings.append(
            "The SSH keys are stored, but the template has no SSH server. Install one in the container, "
            "such as the package openssh-server."
        )
