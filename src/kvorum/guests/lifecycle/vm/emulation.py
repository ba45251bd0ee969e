"""Adds nodes and guests that run without KVM to the list of problems."""

from __future__ import annotations

from kvorum.core.problems import Case, Object, Problem, ProblemType, Severity, View
from kvorum.guests.lifecycle.manager import GuestManager

CHECK_EVERY_S = 30.0
_PACKAGES = "qemu-system-x86 qemu-utils"

QEMU_PACKAGE_MISSING = ProblemType(
    "qemu-package-missing",
    Severity.WARNING,
    values="node packages",
    message="Node {node} can't run VMs, because QEMU is missing or does not start.",
    remedy="Run 'apt install {packages}' on {node}.",
    view=View(node="shell"),
    manual="install.md",
)
NO_KVM = ProblemType(
    "no-kvm",
    Severity.WARNING,
    values="node reason remedy cause",
    message="Node {node} runs its VMs without KVM, about ten times slower: {reason}.",
    remedy="To use KVM, {remedy}.",
    view=View(guest="summary", node="summary"),
    cases={
        "not-nested": Case(
            page_message="Without KVM, VMs on {node} are about ten times slower.",
            page_remedy="Enable nested virtualization on its host.",
        ),
        "firmware": Case(
            page_message="Without KVM, VMs on {node} are about ten times slower.",
            page_remedy="Enable VT-x or AMD-V in its firmware.",
        ),
    },
    manual="install.md",
)
GUEST_WITHOUT_KVM = ProblemType(
    "guest-without-kvm",
    Severity.WARNING,
    values="vmid",
    message="{guest} was booted without KVM, and runs about ten times slower than it could.",
    remedy="Restart it with 'qm reboot {vmid}'.",
    page_remedy="Reboot it.",
    button="reboot",
    view=View(guest="summary", node="summary"),
    manual="install.md",
)


async def check_kvm(manager: GuestManager) -> list[Problem]:
    """Returns an entry for a node without KVM, or else one for each guest that a restart would give KVM."""
    facts, node = await manager.starter.check_kvm(load_module=False), manager.store.node
    if not facts.version:
        return [QEMU_PACKAGE_MISSING.at(Object.node(node), node=node, packages=_PACKAGES)]
    if facts.accelerator != "kvm":
        return [
            NO_KVM.at(
                Object.node(node), node=node, reason=facts.reason, remedy=facts.remedy, cause=facts.cause
            )
        ]
    return [
        GUEST_WITHOUT_KVM.at(Object.guest(guest.vmid), vmid=guest.vmid, guest=f"VM {guest.vmid}")
        for guest in manager.all_qemus()
        if manager.starter.emulation_warning(guest) and not guest.record.incoming
    ]
