"""Tests importing users and groups from LDAP directories and OpenID providers, without a real server."""

from kvorum.api.access.changes import Draft
from kvorum.api.access.directory.client import FoundGroup, FoundUser
from kvorum.api.access.directory.sync import SyncOptions, synchronize
from kvorum.api.access.files.domains_cfg import RealmConfig, RealmEntry
from kvorum.api.access.files.secrets_cfg import Shadow, TokenSecrets
from kvorum.api.access.files.tfa_cfg import TfaConfig
from kvorum.api.access.files.user_cfg import UserConfig
from kvorum.api.access.openid.users import provision_user


def draft_of(users: str, realms: str = "ldap: corp\n") -> Draft:
    return Draft(UserConfig.parse(users), RealmConfig.parse(realms), Shadow(), TokenSecrets(), TfaConfig())


def sync(draft: Draft, *admins: str) -> UserConfig:
    """Syncs a directory with these users, all in the group admins. Returns user.cfg as it is read back."""
    users = [FoundUser(name, f"uid={name}") for name in admins]
    groups = [FoundGroup("admins", frozenset(user.dn for user in users))]
    synchronize(draft, "corp", (users, groups), SyncOptions(vanished=frozenset({"entry"})), lambda line: None)
    return UserConfig.parse(draft.users.render())


def test_a_synced_name_with_a_separator_puts_nobody_else_into_a_group() -> None:
    assert sync(draft_of(""), "anna", "joe@pve,x").groups["admins-corp"].users == {"anna@corp"}


def test_a_providers_name_with_a_separator_puts_nobody_else_into_a_group() -> None:
    draft = draft_of("group:admins-sso:::\n")
    entry = RealmEntry("openid", {"autocreate": "1", "groups-claim": "groups"})
    provision_user(draft, "sso", entry, "doe,anna@sso", {"groups": ["admins"]})
    assert not UserConfig.parse(draft.users.render()).groups["admins-sso"].users


def test_a_sync_leaves_the_groups_of_a_realm_whose_name_ends_alike() -> None:
    users = "group:old-corp:::\ngroup:ops-eu-corp:::\nacl:1:/:@ops-eu-corp:PVEAuditor:\n"
    config = sync(draft_of(users, "ldap: corp\n\nldap: eu-corp\n"), "anna")
    assert config.groups.keys() == {"admins-corp", "ops-eu-corp"}
    assert [grant.grantee for grant in config.grants] == ["@ops-eu-corp"]


def test_a_sync_recognises_a_user_in_other_case_if_the_realm_ignores_case() -> None:
    users = "user:anna@corp:1:0:::::\nacl:1:/:anna@corp:PVEAuditor:\n"
    config = sync(draft_of(users, "ldap: corp\n\tcase-sensitive 0\n"), "Anna")
    assert config.users.keys() == {"root@pam", "anna@corp"}
    assert config.groups["admins-corp"].users == {"anna@corp"}
    assert config.grants
    assert sync(draft_of(users), "Anna").users.keys() == {"root@pam", "Anna@corp"}
