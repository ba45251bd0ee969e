"""Authentication and permissions: realms, tickets, tokens, privileges and the audit log."""

from kvorum.access.authentication import Authentication, Credentials
from kvorum.access.authority import AccessAuthority
from kvorum.access.changes import put_in_pool, read_users
from kvorum.access.edits import rights_on
from kvorum.access.files.user_cfg import Pool, UserConfig
from kvorum.access.keys import Keys
from kvorum.access.networks import network_of
from kvorum.access.realms import GeneratedPassword, PamRealm, PveRealm, Realm, Realms, stored_password
from kvorum.access.tickets import NodeCall, SpiceTicket

__all__ = [
    "AccessAuthority",
    "Authentication",
    "Credentials",
    "GeneratedPassword",
    "Keys",
    "NodeCall",
    "PamRealm",
    "Pool",
    "PveRealm",
    "Realm",
    "Realms",
    "SpiceTicket",
    "UserConfig",
    "network_of",
    "put_in_pool",
    "read_users",
    "rights_on",
    "stored_password",
]
