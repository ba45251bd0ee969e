"""Declares the files in /etc/pve that hold users, realms, their secrets and the keys of tickets."""

from __future__ import annotations

from kvorum.api.access import checks, keys, realm_secrets, sessions
from kvorum.api.access.edits import without_rights_on
from kvorum.api.access.files import domains_cfg, secrets_cfg, tfa_cfg, user_cfg
from kvorum.api.access.files.user_cfg import UserConfig
from kvorum.core.entry_checks import Named
from kvorum.core.plain_text import lines
from kvorum.store.cluster_files import ClusterFile, Listed, RemovedGuest, RemovedNode


def _is_on_node(line: str, node: str) -> bool:
    """Returns whether a line of user.cfg is an ACL entry for ``/nodes/NODE`` or a path below it."""
    parts = line.split(":")
    return parts[0] == "acl" and len(parts) > 2 and f"{parts[2].strip()}/".startswith(f"/nodes/{node}/")


def _rename_node(text: str, old: str, new: str) -> str:
    return "".join(
        line.replace(f"/nodes/{old}", f"/nodes/{new}", 1) if _is_on_node(line, old) else line
        for line in lines(text)
    )


def _remove_node(text: str, node: RemovedNode) -> str:
    """Remove the node's ACL entries, so that a later node of the same name does not inherit them."""
    kept = [line for line in lines(text) if not _is_on_node(line, node.name)]
    if count := len(lines(text)) - len(kept):
        node.notes.append(f"{count} permissions on /nodes/{node.name} were removed")
    return "".join(kept)


def _remove_guest(text: str, guest: RemovedGuest) -> str:
    before = UserConfig.parse(text)
    after = without_rights_on(before, f"/vms/{guest.vmid}")
    return text if after is before else after.render()


FILES = (
    ClusterFile(
        user_cfg.FILE,
        check=checks.user_problems,
        lists=(
            Listed("/access/users", "userid", "user:"),
            Listed("/access/groups", "groupid", "group:"),
            Listed("/access/roles", "roleid", "role:"),
            Listed("/access/acl", "path", "acl:"),
            Listed("/pools", "poolid", "pool:"),
        ),
        defines={
            Named.USER: lambda text: UserConfig.parse(text or "").users,
            Named.POOL: lambda text: UserConfig.parse(text or "").pools,
            Named.GROUP: lambda text: UserConfig.parse(text or "").groups,
        },
        rename_node=_rename_node,
        remove_node=_remove_node,
        remove_guest=_remove_guest,
    ),
    ClusterFile(
        domains_cfg.FILE,
        check=checks.realm_problems,
        lists=(Listed("/access/domains", "realm"),),
        defines={Named.REALM: checks.realm_names},
    ),
    ClusterFile(realm_secrets.FILE),
    ClusterFile(secrets_cfg.SHADOW),
    ClusterFile(secrets_cfg.TOKENS),
    ClusterFile(tfa_cfg.FILE),
    ClusterFile(sessions.FILE),
    *map(ClusterFile, (keys.PRIVATE, keys.PUBLIC, keys.PREVIOUS, keys.WWW)),
)
