"""Edits the files that hold users, realms and secrets. Each edit is one store transaction.

Typical use:

    def edit(files: Draft) -> None:
        files.users = add_user(files.users, …)

    await change(store, edit, who="root@pam")
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Protocol

from kvorum.api.access.edits import add_members, remove_user
from kvorum.api.access.files import domains_cfg, secrets_cfg, tfa_cfg, user_cfg
from kvorum.api.access.files.domains_cfg import RealmConfig
from kvorum.api.access.files.secrets_cfg import Shadow, TokenSecrets
from kvorum.api.access.files.tfa_cfg import TfaConfig
from kvorum.api.access.files.user_cfg import UserConfig
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.store import (
    Edit,
    Operation,
    Store,
    edit_files,
)
from kvorum.store.cluster_files import ClusterFiles


@dataclass(slots=True)
class Draft:
    """The parsed access control files during an edit.

    Each attribute holds one file. To change a file, assign a new value, as in ``draft.users = …``.
    """

    users: UserConfig
    realms: RealmConfig
    passwords: Shadow
    tokens: TokenSecrets
    factors: TfaConfig


def read_users(store: Store) -> UserConfig:
    """Returns the current user.cfg."""
    return UserConfig.parse(_text(store, user_cfg.FILE))


def read_realms(store: Store) -> RealmConfig:
    """Returns the current domains.cfg."""
    return RealmConfig.parse(_text(store, domains_cfg.FILE))


def read_factors(store: Store) -> TfaConfig:
    """Returns the current tfa.cfg, which only root's daemons can read.

    Raises ``KvorumError`` if the file is invalid.
    """
    return TfaConfig.parse(_text(store, tfa_cfg.FILE))


def forget_user(draft: Draft, user: str) -> None:
    """Remove a user with its password, tokens, second factors and rights.

    Raises ``KvorumError`` if there is no such user, and ``Conflict`` for root.
    """
    draft.users = remove_user(draft.users, user)
    forget_secrets(draft, user)


def forget_secrets(draft: Draft, user: str) -> None:
    """Remove a user's password, second factors and the secrets of its tokens."""
    name, _, realm = user.rpartition("@")
    if realm == "pve" and name in draft.passwords.secrets:
        draft.passwords = draft.passwords.without(name)
    if tokens := [token for token in draft.tokens.secrets if token.startswith(f"{user}!")]:
        draft.tokens = draft.tokens.without(*tokens)
    if user in draft.factors.users:
        remaining = {n: factors for n, factors in draft.factors.users.items() if n != user}
        draft.factors = replace(draft.factors, users=remaining)


async def change[T](
    store: Store,
    edit: Callable[[Draft], T],
    *,
    who: str,
    digest: str | None = None,
    path: str = "",
    extra_operations: Callable[[], Sequence[Operation]] = tuple,
    other_files: ClusterFiles | None = None,
) -> T:
    """Apply ``edit`` to the access control files, and save all changes in one transaction.

    Returns the result of ``edit``. If someone else changes the files in the meantime, ``edit`` is called
    again with their new content.

    ``extra_operations`` is a function that returns further operations for the same transaction. If ``digest``
    is given, the change is made only if the file at ``path`` still has this SHA-1 digest. An edit that
    removes users passes ``other_files``, which then lose these users too.

    Errors from ``edit`` and ``Store.transact`` are passed on.
    """

    def change_files(files: Edit) -> T:
        files.check_digest(path, digest)
        draft = Draft(
            UserConfig.parse(files.text(user_cfg.FILE)),
            RealmConfig.parse(files.text(domains_cfg.FILE)),
            Shadow.parse(files.text(secrets_cfg.SHADOW)),
            TokenSecrets.parse(files.text(secrets_cfg.TOKENS)),
            TfaConfig.parse(files.text(tfa_cfg.FILE)),
        )
        before, users = _parts(draft), draft.users.users
        result = edit(draft)
        if other_files is not None:
            for user in users.keys() - draft.users.users.keys():
                other_files.remove_user(files, user)
        for name, old, new in zip(_PATHS, before, _parts(draft), strict=True):
            if new is not old:
                files.write(name, new.render())
        files.add(*extra_operations())
        return result

    return await edit_files(store, change_files, who=who)


class _Renderable(Protocol):
    def render(self) -> str: ...


_PATHS = (user_cfg.FILE, domains_cfg.FILE, secrets_cfg.SHADOW, secrets_cfg.TOKENS, tfa_cfg.FILE)


def _parts(draft: Draft) -> tuple[_Renderable, ...]:
    return draft.users, draft.realms, draft.passwords, draft.tokens, draft.factors


def _text(store: Store, path: str) -> str:
    file = store.read(path)
    return file.text if file is not None else ""


async def put_in_pool(store: Store, pool: str, vmid: int, *, who: str) -> None:
    """Add a new guest to a pool, unless it is a member.

    Raises ``KvorumError`` if the pool no longer exists, or if the guest is in another pool.
    """

    def edit(draft: Draft) -> None:
        if (entry := draft.users.pools.get(pool)) is None:
            raise KvorumError(f"guest {vmid} exists, but its pool '{pool}' was deleted meanwhile")
        if vmid not in entry.vms:
            draft.users = add_members(
                draft.users, pool, (vmid,), (), GuestType.of_id(store.guests(), vmid).label
            )

    await change(store, edit, who=who)
