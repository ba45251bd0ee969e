"""Finds the errors in notifications.cfg, in the file with its secrets, and in templates. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from kvorum.api.declaration import Parameters
from kvorum.api.declaration.file_entries import keys_of
from kvorum.core.entry_checks import (
    EntryType,
    Key,
    Known,
    Named,
    check_sections,
    ignoring_case,
    missing,
    no_value,
)
from kvorum.core.sections import Problem, Section, SectionFile
from kvorum.notifications import configuration, matching, presets, webhook, wording
from kvorum.notifications.configuration import LISTS, MATCHER, SECRETS, Configuration
from kvorum.notifications.methods.endpoints import Gotify, Sendmail, Smtp, Webhook
from kvorum.notifications.methods.matchers import Matcher


def _needs_recipient(target: Section, known: Known) -> Iterator[Problem]:
    if not target.options.keys() & {"mailto", "mailto-user"}:
        yield Problem(target.line, "the target has no recipient; write 'mailto ADDRESS'", fatal=True)


def _needs_target(matcher: Section, known: Known) -> Iterator[Problem]:
    """A matcher that was emptied on purpose has no ``target``, so only a name that is wrong counts."""
    names = matcher.values("target")
    is_useless = not any(name in known.names(Named.TARGET) for name in names)
    for line, key, name in matcher.entries():
        if key == "target" and name:
            yield from (replace(p, fatal=is_useless) for p in missing(line, key, Named.TARGET, [name], known))
        elif key == "target":
            yield Problem(line, no_value(key), fatal=is_useless)


def _matcher(matcher: Section, known: Known) -> Iterator[Problem]:
    yield from _needs_target(matcher, known)
    for line, key, rule in matcher.entries():
        if key == "match-field" and (warning := matching.idle_rule(rule)):
            yield Problem(line, f"{key}: {warning}")


def _webhook(target: Section, known: Known) -> Iterator[Problem]:
    """The names of the secrets are not checked, because pveproxy runs this too, and can't read them."""
    for line, key, value in target.entries():
        try:
            warnings = (
                webhook.template_warnings(key, value, None) if key in webhook.TEMPLATES and value else ()
            )
            yield from (Problem(line, f"{key}: {warning}") for warning in warnings)
        except ValueError as error:
            yield Problem(line, f"{key}: {error}")


def _preset(name: str) -> str:
    if name not in presets.POSTS:
        raise ValueError(f"'{name}' is not a preset; use {', '.join(presets.POSTS)}")
    return name


def _keys(model: type[Parameters], secret: str = "") -> dict[str, Key]:
    required = {field.alias or name for name, field in model.model_fields.items() if field.is_required()}
    keys = {
        name: replace(key, required=name in required, repeated=name in LISTS)
        for name, key in keys_of(model, ("name", secret)).items()
    }
    if "mailto-user" in keys:
        keys["mailto-user"] = replace(keys["mailto-user"], names=Named.USER)
    # The senders accept more than the API: capital letters, and text that is not in Base64.
    for name in keys.keys() & {"method", "mode"} if model is not Matcher else ():
        keys[name] = replace(keys[name], parse=ignoring_case(keys[name].parse))
    for name in keys.keys() & {"body", "header"}:
        keys[name] = replace(keys[name], parse=str)
    return keys | {"origin": Key()}


_TYPES = {
    MATCHER: EntryType(_keys(Matcher), _matcher),
    "sendmail": EntryType(_keys(Sendmail), _needs_recipient),
    "smtp": EntryType(_keys(Smtp, SECRETS["smtp"]), _needs_recipient),
    "gotify": EntryType(_keys(Gotify, SECRETS["gotify"])),
    "webhook": EntryType(_keys(Webhook, SECRETS["webhook"]) | {presets.OPTION: Key(parse=_preset)}, _webhook),
}
_TYPES = {type: replace(each, name=keys_of(Matcher)["name"].parse) for type, each in _TYPES.items()}
_PRIVATE_TYPES = {type: EntryType({key: Key(repeated=key in LISTS)}) for type, key in SECRETS.items()}


def problems(text: str, known: Known) -> list[Problem]:
    """Returns the errors in notifications.cfg."""
    return check_sections(configuration.GUARDS.parse(text), _TYPES, known)


def private_problems(text: str, known: Known) -> Iterator[Problem]:
    """Yields the errors in priv/notifications.cfg. They quote nothing, because any word may be secret."""
    file, targets = SectionFile.parse(text), Configuration.parse(known.text(configuration.FILE)).targets
    for line in dict.fromkeys(problem.line for problem in check_sections(file, _PRIVATE_TYPES, known)):
        yield Problem(line, "write 'TYPE: NAME', and below it a tab, the secret's key and its value")
    for section in file.sections:
        if section.type in SECRETS and (
            section.id not in targets or targets[section.id].type != section.type
        ):
            yield Problem(section.line, f"{configuration.FILE} has no target of this type and name")


def template_problems(text: str, known: Known) -> Iterator[Problem]:
    """Yields the errors in a user's template, or in its file's name."""
    type, _, part = known.path.rpartition("/")[2].removesuffix(".hbs").rpartition("-")
    if part not in wording.PARTS:
        names = ", ".join(f"TYPE-{each}.hbs" for each in wording.PARTS)
        yield Problem(1, f"Kvorum does not read this file; the names of templates are {names}")
    elif type not in wording.BUILT_IN:
        yield Problem(1, wording.never_sent(type))
    else:
        yield from (Problem(line, cause) for line, cause in wording.template_problems(type, text))


def target_names(text: str | None) -> list[str]:
    """Returns the targets that notifications.cfg defines, including the built-in one."""
    return list(Configuration.parse(text or "").targets)
