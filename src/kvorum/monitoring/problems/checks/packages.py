"""Checks that this node has the optional packages that its guests, jobs and notifications need.

A package is only missed when something is configured that needs it. ``storages`` does the same for storages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Mapping

from kvorum.api.access import read_users
from kvorum.api.tasks.schedule import enabled
from kvorum.backup.jobs import backup_jobs
from kvorum.backup.vzdump.defaults import DefaultsFile
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.cluster.status.current import configuration_of
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.vm.machine import spice, tpm_setup
from kvorum.monitoring.problems.checks import programs
from kvorum.notifications import configuration as notifications
from kvorum.notifications.selftest_ids import is_selftest
from kvorum.notifications.senders import SENDMAIL
from kvorum.store import Store

Options = Mapping[str, object]

SPICE_PACKAGE_MISSING = ProblemType(
    "spice-package-missing",
    Severity.ERROR,
    values="vmid node packages",
    message="{guest} can't start, because it has a SPICE display and QEMU on node {node} lacks SPICE.",
    remedy="Run 'apt install {packages}' and 'systemctl restart pvedaemon' on {node}, or run 'qm set {vmid} "
    "--vga std'.",
    page_remedy="Give it another display under Hardware. Or run 'apt install {packages}' and 'systemctl "
    "restart pvedaemon' on {node}.",
    view=View(guest="hardware", node="shell"),
    manual="install.md",
)
TPM_PACKAGE_MISSING = ProblemType(
    "tpm-package-missing",
    Severity.NOTICE,
    values="node packages",
    message="Node {node} has VMs with a TPM but lacks swtpm-tools, so new TPMs get no certificate for "
    "attestation.",
    remedy="Run 'apt install swtpm-tools' on {node}.",
    view=View(guest="hardware", node="shell"),
    manual="install.md",
)
BACKUP_PACKAGE_MISSING = ProblemType(
    "backup-package-missing",
    Severity.ERROR,
    values="job packages",
    message="Backup job '{job}' can't compress its backups, because a package is missing: lzop.",
    remedy="Run 'apt install lzop' on the affected nodes, or change the job's compression to zstd.",
    view=View(node="shell"),
    traits=Trait.RISKS_DATA,
    manual="install.md",
)
MAIL_PACKAGE_MISSING = ProblemType(
    "mail-package-missing",
    Severity.WARNING,
    values="packages",
    message="Notifications can't be mailed, because no mail server provides /usr/sbin/sendmail.",
    remedy="Run 'apt install postfix' on the affected nodes. Or send mail through a target of type smtp, "
    "and disable the targets of type sendmail.",
    view=View(datacenter="notifications"),
    manual="install.md",
)
NOTIFICATION_TARGET_MISSING = ProblemType(
    "notification-target-missing",
    Severity.NOTICE,
    message="Nobody is notified if a backup or a node fails.",
    remedy="Add a target for notifications, such as ntfy or an SMTP server.",
    view=View(datacenter="notifications"),
    manual="notifications.md",
)
QDEVICE_PACKAGE_MISSING = ProblemType(
    "qdevice-package-missing",
    Severity.ERROR,
    values="node packages",
    message="Node {node} lacks the QDevice's vote, because a package is missing: corosync-qdevice.",
    remedy="Run 'apt install corosync-qdevice' on {node}.",
    view=View(node="shell"),
    manual="install.md",
)


async def check(store: Store, guests: GuestManager, device: LocalDevice) -> list[Problem]:
    """Returns an entry for each package that this node needs and lacks."""
    node = store.node
    missing = await programs.missing(("lzop", tpm_setup.PROGRAM, str(SENDMAIL)))
    problems = await _of_guests(store, guests, has_tpm_tools=tpm_setup.PROGRAM not in missing)
    backups = await _backup_options(store)
    if "lzop" in missing:
        problems += [
            BACKUP_PACKAGE_MISSING.at(Object.cluster(), job=job, packages="lzop")
            for job, options in backups.items()
            if options.get("compress") == "lzo"
        ]
    if str(SENDMAIL) in missing and _wants_mail(store, backups.values()):
        problems.append(MAIL_PACKAGE_MISSING.at(Object.cluster(), packages="postfix"))
    elif (
        str(SENDMAIL) in missing and backups and [each.origin for each in _used_targets(store)] == ["builtin"]
    ):
        problems.append(NOTIFICATION_TARGET_MISSING.at(Object.cluster()))
    cluster = configuration_of(store)
    if cluster is not None and cluster.device is not None and not await asyncio.to_thread(device.installed):
        problems.append(QDEVICE_PACKAGE_MISSING.at(Object.node(node), node=node, packages="corosync-qdevice"))
    return problems


async def _of_guests(store: Store, guests: GuestManager, *, has_tpm_tools: bool) -> list[Problem]:
    node, has_spice = store.node, guests.starter.facts.has_spice
    problems, has_tpm = [], False
    for vmid in () if has_spice and has_tpm_tools else guests.registry.vmids_of(GuestType.VM):
        await clock.pass_turn()  # there may be thousands of guests
        try:
            config = guests.registry.vm_config(vmid)
            if not has_spice and spice.wanted(config):
                problems.append(_spice(vmid, node))
            has_tpm = has_tpm or ("tpmstate0" in config.disks and not is_selftest(store, vmid))
        except KvorumError:
            continue  # the guest has just left, or its status shows the error in its configuration
    return problems + (
        [TPM_PACKAGE_MISSING.at(Object.node(node), node=node, packages="swtpm-tools")]
        if has_tpm and not has_tpm_tools
        else []
    )


async def _backup_options(store: Store) -> dict[str, Options]:
    """Returns the options of each backup job that runs on this node, with the defaults of vzdump.conf."""
    jobs = {
        id: job.options
        for id, job in backup_jobs(store).items()
        if enabled(job) and job.options.get("node", store.node) == store.node
    }
    defaults = await asyncio.to_thread(DefaultsFile().read) if jobs else {}
    return {id: {**defaults, **options} for id, options in jobs.items()}


def _wants_mail(store: Store, backups: Iterable[Options]) -> bool:
    """Returns whether an administrator has asked for mail through the local sendmail.

    The built-in target alone does not count, because every fresh node has it. It counts once root has a mail
    address.
    """
    if any(job.get("mailto") and job.get("notification-mode") != "notification-system" for job in backups):
        return True
    root = read_users(store).users.get("root@pam")
    return any(
        target.origin != "builtin" or (root is not None and bool(root.email))
        for target in _used_targets(store)
        if target.type == "sendmail"
    )


def _used_targets(store: Store) -> Iterator[notifications.Entry]:
    file = store.read(notifications.FILE)
    settings = notifications.Configuration.parse(file.text if file else "")
    used = {
        name
        for matcher in settings.matchers.values()
        if not matcher.disabled
        for name in matcher.all("target")
    }
    return (target for name, target in settings.targets.items() if name in used and not target.disabled)


def _spice(vmid: int, node: str) -> Problem:
    return SPICE_PACKAGE_MISSING.at(
        Object.guest(vmid), vmid=vmid, node=node, packages=spice.PACKAGE, guest=f"VM {vmid}"
    )
