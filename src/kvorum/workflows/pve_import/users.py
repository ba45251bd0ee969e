"""Adopts realms, users with their secrets, groups, roles, pools and permissions.

A name that the cluster already has may be somebody else's. So an existing user or group keeps its secrets and
its members, and gets permissions only on what moves in. Root keeps its login, and gets the old root's tokens.
"""

from __future__ import annotations

from dataclasses import replace

from kvorum.api.access import realm_secrets
from kvorum.api.access.files import domains_cfg, tfa_cfg, user_cfg
from kvorum.api.access.files.domains_cfg import RealmConfig
from kvorum.api.access.files.secrets_cfg import SHADOW, TOKENS, Shadow, TokenSecrets, hashed
from kvorum.api.access.files.tfa_cfg import TfaConfig, UserFactors
from kvorum.api.access.files.user_cfg import Grant, UserConfig
from kvorum.api.access.openings import lacks_verify, leave_unverified
from kvorum.api.access.realms import is_usable_hash
from kvorum.api.access.rights.roles import BUILT_IN
from kvorum.api.declaration import ROOT
from kvorum.core.errors import KvorumError
from kvorum.workflows.pve_import.plan import Move, Part, free_name, renamed

_SERVER = ("server1", "base_dn", "domain", "issuer-url")
"""The settings that say whose users a realm has."""


def adopt(move: Move) -> None:
    """Merge the old cluster's user.cfg and the files beside it into those of this cluster."""
    realms = _adopt_realms(move)
    old, before = UserConfig.parse(move.text(user_cfg.FILE)), UserConfig.parse(move.edit.text(user_cfg.FILE))
    for problem in old.problems:
        move.plan.add(Part.LEFT_OUT, f"{user_cfg.FILE} {problem}")
    factors = _old_factors(move)
    config = _with_users(move, old, before, realms, has_factors=factors is not None)
    _adopt_secrets(move, before, config, factors or TfaConfig())
    config = _with_pools(move, old, _with_groups(move, old, before, config))
    config, roles = _with_roles(move, old, config)
    config = _with_grants(move, old, before, config, roles)
    if config != before:
        move.edit.write(user_cfg.FILE, config.render())


def _adopt_realms(move: Move) -> set[str]:
    """Returns the old realms whose users can log in here."""
    present, usable = RealmConfig.parse(move.edit.text(domains_cfg.FILE)).realms, {*domains_cfg.BUILT_IN}
    for section in move.sections(domains_cfg.FILE, domains_cfg.GUARDS.parse):
        name, options, here = section.id, section.options, present.get(section.id)
        move.handled.add(realm_secrets.FILE.format(name=name))
        if name in domains_cfg.BUILT_IN:
            if "tfa" in options and "tfa" not in present[name].options:
                remedy = f"pveum realm modify {name} --tfa type=oath"
                move.plan.add(Part.LEFT_OUT, f"the demand of realm {name} for a second factor ({remedy})")
        elif here is None and domains_cfg.takes_effect(section) and name not in usable:
            has_default = any(realm.default for realm in present.values())
            move.append(domains_cfg.FILE, section.changed({}, ("default",) if has_default else ()))
            if lacks_verify(section):
                leave_unverified(move.edit, name)
            move.copy_secret(realm_secrets.FILE, name, name)
            move.plan.add(Part.ADOPTED, "realms", name)
            usable.add(name)
        elif (
            here and here.type == section.type and all(here.options.get(k) == options.get(k) for k in _SERVER)
        ):
            move.plan.add(Part.PRESENT, "realms", name)
            usable.add(name)
        else:
            move.plan.add(
                Part.LEFT_OUT, "realms whose names are invalid, or lead to another server here", name
            )
    return usable


def _old_factors(move: Move) -> TfaConfig | None:
    try:
        return TfaConfig.parse(move.text(tfa_cfg.FILE))
    except KvorumError:
        move.plan.add(
            Part.LEFT_OUT,
            f"the second factors, because {tfa_cfg.FILE} can't be read; so the new users are disabled "
            "(pveum user modify USER --enable 1)",
        )
        return None


def _with_users(
    move: Move, old: UserConfig, before: UserConfig, realms: set[str], *, has_factors: bool
) -> UserConfig:
    users = dict(before.users)
    for name, user in old.users.items():
        realm = name.rpartition("@")[2]
        if name == ROOT:
            root = users[ROOT]
            users[ROOT] = replace(root, email=root.email or user.email, tokens={**user.tokens, **root.tokens})
            if users[ROOT].email != root.email:
                move.plan.add(Part.ADOPTED, "root's mail address", user.email)
        elif realm not in realms:
            move.plan.add(Part.LEFT_OUT, "users whose realms are left out", name)
        elif name in users:
            move.plan.add(Part.PRESENT, "users, who keep their passwords and second factors", name)
            for token in user.tokens.keys() - users[name].tokens.keys():
                move.plan.add(Part.LEFT_OUT, "tokens of users who are already here", f"{name}!{token}")
        else:
            users[name] = replace(user, enable=user.enable and has_factors)
            move.plan.add(Part.ADOPTED, "users", name)
            if realm == "pam":
                move.plan.add(Part.NOTE, "these users need an account on the node (adduser NAME)", name)
    return replace(before, users=users)


def _tokens(config: UserConfig) -> set[str]:
    return {f"{name}!{token}" for name, user in config.users.items() for token in user.tokens}


def _adopt_secrets(move: Move, before: UserConfig, after: UserConfig, old_factors: TfaConfig) -> None:
    edit, users = move.edit, sorted(after.users.keys() - before.users.keys())
    old_hashes, hashes = Shadow.parse(move.text(SHADOW)).secrets, Shadow.parse(edit.text(SHADOW))
    for name in (user.removesuffix("@pve") for user in users if user.endswith("@pve")):
        if is_usable_hash(old_hashes.get(name, "")):
            hashes = hashes.put(name, old_hashes[name])
            continue
        hashes = hashes.without(name)
        move.plan.add(Part.NOTE, "these users have no usable password (pveum passwd USER)", f"{name}@pve")
    edit.update(SHADOW, hashes.render())

    old_secrets, secrets = (
        TokenSecrets.parse(move.text(TOKENS)).secrets,
        TokenSecrets.parse(edit.text(TOKENS)),
    )
    for token in sorted(_tokens(after) - _tokens(before)):
        secret = old_secrets.get(token)
        secrets = secrets.put(token, hashed(secret)) if secret else secrets.without(token)
        move.plan.add(
            Part.ADOPTED if secret else Part.NOTE, "tokens" if secret else "tokens without secret", token
        )
    edit.update(TOKENS, secrets.render())

    if old_factors.of(ROOT) != UserFactors():
        move.plan.add(Part.LEFT_OUT, "root's second factors, because root's login stays as it is")
    factors = present = TfaConfig.parse(edit.text(tfa_cfg.FILE))
    for user in users:
        if (own := old_factors.of(user)) != factors.of(user):
            factors = factors.put(user, own)
        if own.totp:
            move.plan.add(Part.ADOPTED, "one-time passwords of", user)
        if own.webauthn or own.recovery or own.extra.get("u2f") or own.extra.get("yubico"):
            label = "the security keys and recovery keys of these users don't work here"
            move.plan.add(Part.NOTE, f"{label} ('pveum user tfa delete USER' lets them in without)", user)
    if factors != present:
        edit.write(tfa_cfg.FILE, factors.render())


def _with_groups(move: Move, old: UserConfig, before: UserConfig, config: UserConfig) -> UserConfig:
    groups, new_users = dict(config.groups), {ROOT} | (config.users.keys() - before.users.keys())
    for name, group in old.groups.items():
        if name in groups:
            move.plan.add(Part.PRESENT, "groups", name)
        else:
            groups[name] = replace(group, users=group.users & new_users)
            move.plan.add(Part.ADOPTED, "groups", name)
        for user in sorted((group.users & config.users.keys()) - groups[name].users):
            label = "memberships of users or in groups that are already here"
            move.plan.add(Part.LEFT_OUT, label, f"{user} in {name}")
    return replace(config, groups=groups)


def _with_pools(move: Move, old: UserConfig, config: UserConfig) -> UserConfig:
    pools = dict(config.pools)
    for name, pool in old.pools.items():
        vms = pool.vms & move.arriving
        storages = {move.storages[id] for id in pool.storages if id in move.storages}
        if (here := pools.get(name)) is None:
            pools[name] = replace(pool, vms=vms, storages=frozenset(storages))
            move.new.add(f"/pool/{name}")
            move.plan.add(Part.ADOPTED, "pools", name)
        else:
            new = {id for id in storages if f"/storage/{id}" in move.new}
            pools[name] = replace(here, vms=here.vms | vms, storages=here.storages | new)
            move.plan.add(Part.PRESENT, "pools, which get their guests and storages that move in", name)
    return replace(config, pools=pools)


def _with_roles(move: Move, old: UserConfig, config: UserConfig) -> tuple[UserConfig, dict[str, str]]:
    """Also returns the name here of each old role."""
    roles, names = dict(config.roles), {name: name for name in BUILT_IN}
    for name, role in old.roles.items():
        if name in BUILT_IN:
            continue
        differing = {other for other, here in roles.items() if here.privileges != role.privileges}
        names[name] = new = free_name(name, lambda each: each not in differing)  # noqa: B023
        move.plan.add(Part.PRESENT if new in roles else Part.ADOPTED, "roles", renamed(name, new))
        roles.setdefault(new, role)
    return replace(config, roles=roles), names


def _with_grants(
    move: Move, old: UserConfig, before: UserConfig, config: UserConfig, roles: dict[str, str]
) -> UserConfig:
    def grantees(config: UserConfig) -> set[str]:
        return {*config.users, *_tokens(config), *(f"@{group}" for group in config.groups)}

    known, earlier, grants = grantees(config), grantees(before), set(config.grants)
    new_paths = move.new | {f"/vms/{vmid}" for vmid in move.arriving}
    for grant in sorted(old.grants):
        if (path := _path_here(move, grant.path)) is None:
            move.plan.add(Part.LEFT_OUT, "permissions on what does not move in", grant.path)
            continue
        new = Grant(path, grant.grantee, roles.get(grant.role, ""), grant.propagate)
        if new in grants or replace(new, propagate=not new.propagate) in grants:
            continue
        text = f"{grant.grantee} as {new.role or grant.role} on {path}"
        if grant.grantee not in known or not new.role:
            move.plan.add(Part.LEFT_OUT, "permissions whose user, group or role does not exist", text)
        elif grant.grantee in earlier and path not in new_paths:
            move.plan.add(
                Part.LEFT_OUT, "further permissions of users and groups that are already here", text
            )
        else:
            grants.add(new)
            move.plan.add(Part.ADOPTED, "permissions", text)
    return replace(config, grants=frozenset(grants))


def _path_here(move: Move, path: str) -> str | None:
    """Returns an old ACL path with the names of this cluster, or ``None`` if its object is not here."""
    match path.split("/"):
        case ["", "vms", vmid, *_]:
            return (
                path
                if vmid.isdecimal() and any(int(vmid) in ids for ids in (move.arriving, move.present))
                else None
            )
        case ["", "storage", id, *rest]:
            return "/".join(("/storage", move.storages[id], *rest)) if id in move.storages else None
        case ["", "nodes", name, *rest]:
            return "/".join(("/nodes", move.nodes[name], *rest)) if name in move.nodes else None
    return path
