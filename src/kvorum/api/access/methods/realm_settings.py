"""The API parameters for realm settings, and the settings that each type of realm supports."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from kvorum.api.access.files.names import RealmName
from kvorum.api.access.methods.users import Text
from kvorum.api.declaration import Boolean, Parameters
from kvorum.core.errors import ParameterError

COMMON = frozenset({"comment", "default", "tfa"})
_DIRECTORY = COMMON | {
    "base_dn", "bind_dn", "capath", "case-sensitive", "cert", "certkey", "filter", "group_classes",
    "group_dn", "group_filter", "group_name_attr", "mode", "port", "secure", "server1", "server2",
    "sslversion", "sync-defaults-options", "sync_attributes", "user_attr", "user_classes", "verify",
}  # fmt: skip
_OPENID = COMMON | {
    "acr-values", "autocreate", "client-id", "groups-autocreate", "groups-claim", "groups-overwrite",
    "issuer-url", "prompt", "query-userinfo", "scopes", "username-claim",
}  # fmt: skip
SETTINGS = {
    "pam": COMMON,
    "pve": COMMON,
    "ldap": _DIRECTORY,
    "ad": _DIRECTORY | {"domain"},
    "openid": _OPENID,
}
"""Maps each realm type to the settings that domains.cfg stores for it."""
SECRETS = {"password": ("ldap", "ad"), "client-key": ("openid",)}
"""Maps each secret parameter to the realm types that use it. Secrets go to priv/, not to domains.cfg."""
REQUIRED = {
    "ldap": ("server1", "base_dn", "user_attr"),
    "ad": ("server1", "domain"),
    "openid": ("issuer-url", "client-id"),
}

_ATTRIBUTE = "^[A-Za-z][A-Za-z0-9-]*$"


class RealmPath(Parameters):
    realm: RealmName = Field(
        max_length=32, description="The realm's name, which follows the '@' in the IDs of its users."
    )


class RealmSettings(RealmPath):
    acr_values: str | None = Field(
        None,
        alias="acr-values",
        pattern=r"""^[^\x00-\x1F\x7F <>#"]*$""",
        description="The authentication context classes (ACR values) to request from the provider.",
    )
    autocreate: Boolean | None = Field(
        None,
        description="Create a user at the first OpenID Connect login, instead of refusing unknown users.",
    )
    base_dn: Text | None = Field(
        None,
        max_length=256,
        description=(
            "The directory entry below which Kvorum searches for users, such as ou=people,dc=example,dc=com."
        ),
    )
    bind_dn: Text | None = Field(
        None, max_length=256, description="The account (DN) that searches the directory. Default: anonymous."
    )
    capath: Text | None = Field(
        None,
        description=(
            "The file or directory with the CA certificates against which the LDAP or AD server is checked. "
            "Default: /etc/ssl/certs."
        ),
    )
    case_sensitive: Boolean | None = Field(
        None,
        alias="case-sensitive",
        description="Whether user names that differ only in case are different users. Default: 1.",
    )
    cert: Text | None = Field(
        None, description="The path of the certificate that the node presents to the LDAP or AD server."
    )
    certkey: Text | None = Field(None, description="The path of the private key that belongs to 'cert'.")
    check_connection: Boolean = Field(
        False,
        alias="check-connection",
        description=(
            "Save the settings only if a test succeeds: a login to the LDAP or AD server, or the download of "
            "the OpenID Connect provider's discovery document."
        ),
    )
    client_id: Text | None = Field(
        None,
        alias="client-id",
        max_length=256,
        description="The ID under which the cluster is registered at the OpenID Connect provider.",
    )
    client_key: Text | None = Field(
        None,
        alias="client-key",
        max_length=256,
        description=(
            "The secret that belongs to 'client-id'. It is stored for root only, and the API never returns "
            "it."
        ),
    )
    comment: Text | None = Field(None, max_length=4096, description="The realm's label in the login dialog.")
    default: Boolean | None = Field(None, description="Select this realm by default in the login dialog.")
    domain: str | None = Field(
        None,
        max_length=256,
        pattern=r"^\S+$",
        description="The Active Directory domain, such as example.com. Passwords are checked as NAME@DOMAIN.",
    )
    filter: Text | None = Field(
        None,
        max_length=2048,
        description="An LDAP filter that a user's entry must match to be synced. Logins don't use it.",
    )
    group_classes: Text | None = Field(
        None,
        description=(
            "The object classes of the groups to sync, separated by commas. Default: groupOfNames, "
            "group, univentionGroup, ipausergroup."
        ),
    )
    group_dn: Text | None = Field(
        None,
        max_length=256,
        description="The base DN under which groups are searched. Default: the same as for users.",
    )
    group_filter: Text | None = Field(
        None,
        max_length=2048,
        description=(
            "An LDAP filter that a group's entry must match to be synced, in addition to 'group_classes'."
        ),
    )
    group_name_attr: str | None = Field(
        None,
        max_length=256,
        pattern=_ATTRIBUTE,
        description="The LDAP attribute that contains the group name. Default: cn.",
    )
    groups_autocreate: Boolean | None = Field(
        None,
        alias="groups-autocreate",
        description="Create the groups in 'groups-claim' that don't exist yet.",
    )
    groups_claim: str | None = Field(
        None,
        alias="groups-claim",
        max_length=256,
        pattern=r"^[A-Za-z0-9._-]+$",
        description=(
            "The OpenID claim that lists the user's groups. At login, the user joins the group NAME-REALM "
            "for each."
        ),
    )
    groups_overwrite: Boolean | None = Field(
        None,
        alias="groups-overwrite",
        description="At login, remove the user from all groups that are not in 'groups-claim'.",
    )
    issuer_url: str | None = Field(
        None,
        alias="issuer-url",
        max_length=256,
        pattern=r"^https?://[^\s?#]+$",
        description="The provider's issuer URL, without /.well-known/….",
    )
    mode: Literal["ldap", "ldaps", "ldap+starttls"] | None = Field(
        None,
        description=(
            "How the connection to the LDAP or AD server is encrypted. A new realm uses ldaps by default. "
            "With 'ldap', passwords are sent unencrypted."
        ),
    )
    password: Text | None = Field(
        None,
        description="The password of 'bind_dn'. It is stored for root only, and the API never returns it.",
    )
    port: int | None = Field(
        None,
        ge=1,
        le=65535,
        description="The TCP port of both LDAP or AD servers. Default: 636 with ldaps, otherwise 389.",
    )
    prompt: str | None = Field(
        None,
        pattern=r"^\S+$",
        description="What the provider asks the user for: none, login, consent or select_account.",
    )
    query_userinfo: Boolean | None = Field(
        None,
        alias="query-userinfo",
        description="Also get claims from the provider's userinfo endpoint at login.",
    )
    scopes: Text | None = Field(
        None,
        description=(
            "The scopes to request from the provider besides openid, separated by spaces. Default: email "
            "profile."
        ),
    )
    secure: Boolean | None = Field(
        None,
        description="An older way to choose the mode ldaps (1) or ldap (0). It is ignored if 'mode' is set.",
    )
    server1: str | None = Field(
        None,
        max_length=256,
        pattern=r"^[\w.:\[\]-]+$",
        description="The name or address of the LDAP or AD server.",
    )
    server2: str | None = Field(
        None,
        max_length=256,
        pattern=r"^[\w.:\[\]-]+$",
        description="The server to use if the first one does not answer.",
    )
    sslversion: Literal["tlsv1", "tlsv1_1", "tlsv1_2", "tlsv1_3"] | None = Field(
        None, description="The oldest TLS version that Kvorum accepts from the LDAP or AD server."
    )
    sync_defaults_options: Text | None = Field(
        None,
        alias="sync-defaults-options",
        description=(
            "The options that a sync uses unless its request sets them, such as "
            "scope=both,enable-new=1,remove-vanished=acl;entry."
        ),
    )
    sync_attributes: Text | None = Field(
        None,
        description=(
            "The LDAP attribute from which a sync fills each user property, such as "
            "email=mail,firstname=givenName."
        ),
    )
    tfa: Text | None = Field(
        None,
        max_length=128,
        description=(
            "With type=oath, all users of the realm need a second factor. A user without one sets up an "
            "authenticator app at the next login. 'digits' and 'step' may follow, as in type=oath,digits=8."
        ),
    )
    user_attr: str | None = Field(
        None,
        max_length=256,
        pattern=r"^\S{2,}$",
        description=(
            "The LDAP attribute that contains the user name, such as uid. Default for AD: sAMAccountName."
        ),
    )
    user_classes: Text | None = Field(
        None,
        description=(
            "The object classes of the users to sync, separated by commas. Default: inetorgperson, "
            "posixaccount, person, user."
        ),
    )
    verify: Boolean | None = Field(
        None,
        description=("Whether the LDAP or AD server's certificate is checked. Default: 1."),
    )

    @property
    def secret(self) -> str | None:
        """The realm's secret: ``password`` for LDAP and AD, ``client-key`` for OpenID Connect."""
        return self.password or self.client_key

    def realm_options(self, realm_type: str) -> dict[str, str]:
        """Returns the settings in this request, in the format of domains.cfg and without secrets.

        Raises ``ParameterError`` for settings that a realm of type ``realm_type`` does not support.
        """
        settings, errors = {}, {}
        for name, field in type(self).model_fields.items():
            key, value = field.alias or name, getattr(self, name)
            if (
                value is None
                or name not in RealmSettings.model_fields
                or key in ("realm", "check-connection")
            ):
                continue
            if key in SECRETS and realm_type in SECRETS[key]:
                continue
            if key not in SETTINGS[realm_type]:
                errors[key] = f"a realm of type '{realm_type}' does not have this setting"
            elif "\n" in str(value):
                errors[key] = "must be a single line"
            else:
                settings[key] = str(int(value)) if isinstance(value, bool) else str(value)
        if errors:
            raise ParameterError(errors)
        return settings
