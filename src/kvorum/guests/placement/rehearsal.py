"""Rehearses a guest's start on a node, by the node's offer. Does no I/O.

A rehearsal has no rules of its own. It calls the functions that a start calls, such as the one that builds
QEMU's command line, and collects their errors. So HA's forecast and the list of problems know each refusal.

HA's manager does not rehearse. It takes a guest away from a dead node even if the start will fail, because
nobody could change the guest's settings there.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from kvorum.core.errors import KvorumError
from kvorum.core.findings import Finding
from kvorum.guests.container import start_checks as container
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.fit import Offer
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm import start_checks as vm


def rehearse(config: GuestConfig, offer: Offer) -> Iterator[Finding]:
    """Yields why the guest's next start would fail. A finding has the code of its error, if there is one."""
    if not offer.accelerator:
        return  # the node has published nothing, which ``judge`` reports
    config = config.applied() if config.pending else config
    assert isinstance(config, VmConfig | ContainerConfig)
    for step in vm.steps(config, offer) if isinstance(config, VmConfig) else container.steps(config, offer):
        try:
            step()
        except KvorumError as error:
            yield finding_in(config, str(error), error.cause["code"] if error.cause else "")
        except (ValueError, LookupError) as error:  # one guest must not cost the whole forecast
            yield finding_in(config, f"a setting can't be used ({error})")


def refusal(config: GuestConfig, node: str, offer: Offer) -> str:
    """Returns the sentence that says why the guest's next start on a node would fail, or ""."""
    return next((f"Its start on {node} would fail: {found}." for found in rehearse(config, offer)), "")


def finding_in(config: GuestConfig, text: str, code: str = "") -> Finding:
    """Returns the finding in the message of a plain error of a start, without the guest's label."""
    clauses = text.removeprefix(f"{config.label} can't start: ").removeprefix(f"{config.label}: ")
    return advised(config, Finding.in_plain(clauses, code))


def advised(config: GuestConfig, found: Finding) -> Finding:
    """Returns a finding about a guest's start with a remedy that has no full stop."""
    change = f"change the setting with '{config.type.command} set {config.vmid}'"
    return replace(found, remedy=found.remedy.rstrip(".") or change)
