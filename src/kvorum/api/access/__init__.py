"""Authenticates callers and evaluates their rights: realms, tickets, tokens, privileges and the audit log.

- ``methods/`` is the API.
- ``files/`` parses the files with users, permissions and secrets.
- ``rights/`` decides which user has which privilege on which path.
- ``directory/`` and ``openid/`` implement the realms for LDAP, Active Directory and OpenID Connect.

A method declares its ``permission``, and asks its ``Context`` for further rights::

    ctx.require(f"/storage/{storage}", "Datastore.AllocateSpace")

``docs/design/access.md`` has the rules.
"""

from kvorum.api.access.authentication import Authentication, Credentials
from kvorum.api.access.authority import AccessAuthority
from kvorum.api.access.changes import put_in_pool, read_users
from kvorum.api.access.edits import rights_on
from kvorum.api.access.files.user_cfg import Pool, UserConfig
from kvorum.api.access.keys import Keys
from kvorum.api.access.networks import network_of
from kvorum.api.access.realms import GeneratedPassword, PamRealm, PveRealm, Realm, Realms, stored_password
from kvorum.api.access.tickets import NodeCall, SpiceTicket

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
