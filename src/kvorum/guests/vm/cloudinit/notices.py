"""Words the warnings about what a guest won't get from its cloud-init drive. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator

from kvorum.core.resolver import Resolver
from kvorum.guests.model.credentials import is_hash
from kvorum.guests.vm.cloudinit.settings import Cloud


def warnings(vmid: int, cloud: Cloud, node: Resolver, has_password: bool) -> Iterator[str]:
    """Yields the warnings for a start. ``has_password`` tells whether the plain password is known."""
    if cloud.is_static and not cloud.with_default(node).nameservers:
        reason = (
            "the node's name servers count only without 'searchdomain'"
            if cloud.search_domains
            else "this node's /etc/resolv.conf names none that a guest can reach"
        )
        yield (
            f"cloud-init: VM {vmid} has a static address and no name server, because {reason}; run 'qm set "
            f"{vmid} --nameserver ADDRESS'"
        )
    if not (cloud.windows and cloud.password_hash) or "meta" in cloud.custom:
        return
    again = f"run 'qm set {vmid} --cipassword PASSWORD'"
    if cloud.kind != "configdrive2":
        yield (
            f"cipassword: cloudbase-init finds no password on a drive of type {cloud.kind}; run 'qm set "
            f"{vmid} --citype configdrive2'"
        )
    elif not has_password:
        yield f"cipassword: only the password's hash is known, which Windows can't use; {again}"
    elif not is_hash(cloud.password_hash):
        yield f"cipassword: the configuration holds the password in plain text; to hide it, {again}"
