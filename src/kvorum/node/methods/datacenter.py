"""The API methods for the cluster's options (datacenter.cfg)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

from pydantic import Field, GetCoreSchemaHandler, GetJsonSchemaHandler
from pydantic.json_schema import JsonSchemaValue
from pydantic_core import CoreSchema, core_schema

from kvorum.api.declaration import (
    Context,
    Fields,
    LoggedIn,
    NoParameters,
    Parameters,
    SchemaPattern,
    TextList,
    method,
)
from kvorum.api.declaration.result_schema import Marked
from kvorum.core.options_file import OptionsFile
from kvorum.node import datacenter
from kvorum.node.methods.models import CLUSTER_MODIFY, Row
from kvorum.node.methods.option_edits import option_edit
from kvorum.store import edit_file


@dataclass(frozen=True, slots=True)
class _Checked:
    """A pydantic annotation that validates a parameter as the datacenter.cfg option ``key``."""

    key: str

    def __get_pydantic_core_schema__(self, source: object, handler: GetCoreSchemaHandler) -> CoreSchema:
        def check(text: str) -> str:
            try:
                return datacenter.check(self.key, text)
            except ValueError as error:  # the answer names the key itself
                raise ValueError(str(error).removeprefix(f"{self.key}: ")) from None

        return core_schema.no_info_after_validator_function(check, handler(source))

    def __get_pydantic_json_schema__(
        self, schema: CoreSchema, handler: GetJsonSchemaHandler
    ) -> JsonSchemaValue:
        return SchemaPattern(datacenter.value_pattern(self.key)).__get_pydantic_json_schema__(schema, handler)


class Options(Parameters):
    bwlimit: Annotated[str, _Checked("bwlimit")] | None = Field(
        None,
        description=(
            "The cluster's bandwidth limits in KiB/s for 'clone', 'migration', 'move' and 'restore', and a "
            "'default', such as 'default=51200,migration=102400'."
        ),
    )
    consent_text: str | None = Field(
        None, alias="consent-text", max_length=65536, description="Is stored, but has no effect."
    )
    console: Annotated[str, _Checked("console")] | None = Field(
        None, description="The console viewer that GET /version reports to clients. The web page ignores it."
    )
    crs: Annotated[str, _Checked("crs")] | None = Field(
        None,
        description=(
            "How HA chooses nodes for guests and whether it rebalances them, such as "
            "'ha=static,ha-rebalance-on-start=1'."
        ),
    )
    delete: TextList = Field(
        (), description="The names of the options to remove from datacenter.cfg, separated by commas."
    )
    description: str | None = Field(None, max_length=65536, description="Notes about the cluster.")
    email_from: str | None = Field(None, description="The default sender address of notification e-mails.")
    fencing: Annotated[str, _Checked("fencing")] | None = Field(
        None, description="Is stored, but has no effect."
    )
    ha: Annotated[str, _Checked("ha")] | None = Field(
        None,
        description=(
            "What HA does with the guests of a node that shuts down ('shutdown_policy', by default "
            "'conditional'), whether its 'timing' is 'usual' or 'fast', and how many seconds of "
            "writes a failover to a replica may lose ('max_replica_age')."
        ),
    )
    http_proxy: str | None = Field(
        None, pattern="^http://.*$", description="The HTTP proxy for downloads, webhooks and Gotify."
    )
    keyboard: Annotated[str, _Checked("keyboard")] | None = Field(
        None, description="Is stored, but has no effect: use the VM's setting 'keyboard'."
    )
    language: Annotated[str, _Checked("language")] | None = Field(
        None, description="Is stored, but has no effect."
    )
    mac_prefix: Annotated[str, _Checked("mac_prefix")] | None = Field(
        None,
        description=(
            "The first one to five bytes of the MAC addresses that Kvorum generates for VMs, such as "
            "BC:24:11. A multicast prefix is refused."
        ),
    )
    max_workers: int | None = Field(
        None, ge=1, description="Is stored, but has no effect: use 'max-workers' of the bulk action."
    )
    migration: Annotated[str, _Checked("migration")] | None = Field(
        None, description="The encryption and the network for migration, and the default for replication."
    )
    migration_unsecure: str | None = Field(None, description="Is stored, but has no effect: use 'migration'.")
    next_id: Annotated[str, _Checked("next-id")] | None = Field(
        None,
        alias="next-id",
        description=(
            "The range from which free VMIDs are proposed; 'upper' itself is excluded. Default: "
            "'lower=100,upper=1000000'."
        ),
    )
    notify: Annotated[str, _Checked("notify")] | None = Field(
        None, description="Is stored, but has no effect: use notification matchers."
    )
    registered_tags: str | None = Field(
        None,
        alias="registered-tags",
        pattern=r"^(?:(?i:[a-z0-9_][a-z0-9_\-\+\.]*);)*(?i:[a-z0-9_][a-z0-9_\-\+\.]*)$",
        description="The tags that only users with Sys.Modify on / may add to a guest, or remove from it.",
    )
    replication: Annotated[str, _Checked("replication")] | None = Field(
        None,
        description="The encryption and the network for replication. Defaults come from 'migration'.",
    )
    tag_style: Annotated[str, _Checked("tag-style")] | None = Field(
        None, alias="tag-style", description="Is stored, but has no effect."
    )
    templates: Annotated[str, _Checked("templates")] | None = Field(
        None,
        description=(
            "The image server for container templates ('url'), and the file with the OpenPGP key that signs "
            "its index ('key'). Default: https://images.linuxcontainers.org and its key."
        ),
    )
    u2f: Annotated[str, _Checked("u2f")] | None = Field(
        None, description="Is stored, but has no effect: use 'webauthn'."
    )
    user_tag_access: Annotated[str, _Checked("user-tag-access")] | None = Field(
        None,
        alias="user-tag-access",
        description=(
            "Which tags users without Sys.Modify on / may add and remove. 'user-allow' is 'free' (the "
            "default), 'none', 'list' (those in 'user-allow-list') or 'existing' (also those of any guest)."
        ),
    )
    webauthn: Annotated[str, _Checked("webauthn")] | None = Field(
        None,
        description=(
            "How the cluster identifies itself to security keys that serve as a second factor: its domain "
            "('id'), its name ('rp'), the web page's URL ('origin') and 'allow-subdomains'."
        ),
    )


OptionsRow = Annotated[Row, Fields({}, Options, datacenter.api_types(), hidden=("delete", "digest"))]


@method("GET", "/cluster/options", permission=LoggedIn())
async def read_options(ctx: Context, p: NoParameters) -> Marked[OptionsRow]:
    """Get the options that apply to the whole cluster, from datacenter.cfg.

    Without Sys.Audit on /, you get only 'console', 'consent-text', 'description', 'keyboard', 'language' and
    'tag-style'. Without Sys.Modify on /, you don't see the user name and password in 'http_proxy'.
    """
    file = ctx.store.read(datacenter.FILE)
    text = file.text if file else ""
    if not ctx.allowed("/", "Sys.Modify"):
        text = datacenter.without_password(text)
    options = datacenter.api_options(OptionsFile.parse(text))
    if not ctx.allowed("/", "Sys.Audit"):
        return {key: value for key, value in options.items() if key in datacenter.PUBLIC_OPTIONS}
    return options


@method("PUT", "/cluster/options", permission=CLUSTER_MODIFY, protected=True)
async def set_options(ctx: Context, p: Options) -> None:
    """Change or remove options that apply to the whole cluster. The others keep their values.

    In 'ha', 'replication' and 'webauthn', the other properties stay too, and 'NAME=' removes one.
    """
    changes = p.model_dump(by_alias=True, exclude_none=True, exclude={"delete", "description"})
    option_edit(changes, p.delete, p.description)  # refuses an option that is both set and deleted

    def change(text: str) -> str:
        stored = OptionsFile.parse(text).values
        merged = {
            key: datacenter.merged(key, stored.get(key, ""), value)
            for key, value in changes.items()
            if key in datacenter.MERGED
        }
        emptied = {key for key, value in merged.items() if not value}
        values = {key: value for key, value in (changes | merged).items() if key not in emptied}
        return option_edit(values, {*p.delete, *emptied}, p.description)(text)

    await edit_file(ctx.store, datacenter.FILE, change, who=ctx.identity.name)
