"""Tests the cluster's options that restrict tags."""

from __future__ import annotations

import contextlib

import pytest
from node_world import context

from kvorum.core.errors import PermissionDenied
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Kind
from kvorum.guests.operations.rights import Request, check_rights

OPTIONS = "/vms/100 VM.Config.Options"
LISTED = "user-tag-access: user-allow-list=a;b,user-allow="


@pytest.mark.parametrize("folder", ["qemu-server", "lxc"])
@pytest.mark.parametrize(
    ("options", "tags", "is_allowed"),
    [
        ("", "new", True),
        ("registered-tags: prod;old", "new;old", True),
        ("registered-tags: prod", "old;Prod", False),
        ("registered-tags: old", "", False),
        (f"{LISTED}list", "a;old", True),
        (f"{LISTED}list", "old;other", False),
        (f"{LISTED}list\nregistered-tags: a", "a;old", False),
        (f"{LISTED}existing", "a;old;other", True),
        (f"{LISTED}existing", "new;old", False),
        (f"{LISTED}none", "a;old", False),
        (f"{LISTED}none", "old", True),
        ("user-tag-access: user-alow=none", "new;old", False),
    ],
)
async def test_users_add_and_remove_only_the_tags_that_the_cluster_allows(
    folder: str, options: str, tags: str, is_allowed: bool
) -> None:
    config = parse_config(100, "tags: old\n", f"nodes/n1/{folder}/100.conf")
    chosen, removed = ({"tags": tags}, ()) if tags else ({}, ("tags",))
    for rights in ((OPTIONS,), (OPTIONS, "/ Sys.Modify")):
        ctx = context(None, *rights)
        await ctx.store.write("datacenter.cfg", f"{options}\n")
        await ctx.store.write("nodes/n1/lxc/101.conf", "tags: other\n")
        passes = is_allowed or "/ Sys.Modify" in rights
        with (
            contextlib.nullcontext() if passes else pytest.raises(PermissionDenied, match="restricts the tag")
        ):
            check_rights(ctx, Request(Kind.CONFIGURE, 100, config, chosen=chosen, removed=removed))
