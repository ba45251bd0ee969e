"""Decides whether the lab's nodes get /dev/kvm.

Some hosts offer /dev/kvm without the processor's virtualization, and that KVM can't run Linux. The nodes get
no device there, so that they emulate.
"""

from __future__ import annotations

from kvorum.guests.qemu import kvm_host

DEVICE = str(kvm_host.DEVICE)


def runs_guests() -> bool:
    """Returns whether this host's KVM uses the processor's virtualization."""
    return kvm_host.processor_obstacle() is None
