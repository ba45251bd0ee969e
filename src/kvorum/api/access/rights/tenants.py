"""Finds a guest's tenants: the users and tokens that may change its options, but are no administrators.

An administrator has ``Sys.Modify`` on /, or may change the options of all guests.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.api.access.files import user_cfg
from kvorum.api.access.rights.roles import all_roles
from kvorum.api.declaration import ROOT
from kvorum.core.memo import Memo
from kvorum.store import File, Store

_CHANGES = frozenset({"VM.Allocate", "VM.Config.Options"})


def tenants_of(store: Store, vmid: int) -> frozenset[str]:
    """Returns the names of a guest's tenants. An ACL entry counts even if another one overrides it."""
    return frozenset(_TENANTS.of(store.read(user_cfg.FILE)).get(f"/vms/{vmid}", ()))


def _by_path(file: File | None) -> Mapping[str, set[str]]:
    config = user_cfg.UserConfig.parse(file.text if file else "")
    roles, administrators, found = all_roles(config), {ROOT}, dict[str, set[str]]()
    for grant in config.grants:
        privileges = roles.get(grant.role, frozenset())
        group = config.groups.get(grant.grantee[1:]) if grant.grantee.startswith("@") else None
        names = group.users if group else {grant.grantee}
        covers_all = grant.propagate and grant.path in ("/", "/vms") and privileges & _CHANGES
        if covers_all or (grant.path == "/" and "Sys.Modify" in privileges):
            administrators |= names
        elif privileges & _CHANGES:
            found.setdefault(grant.path, set()).update(names)
    for name, pool in config.pools.items():
        path = f"/pool/{name}"
        while path:
            for vmid in pool.vms if path in found else ():
                found.setdefault(f"/vms/{vmid}", set()).update(found[path])
            path = path.rpartition("/")[0]
    return {path: names - administrators for path, names in found.items()}


_TENANTS = Memo(_by_path)
