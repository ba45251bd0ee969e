"""Declares the files in /etc/pve that hold the settings and the state of notifications."""

import re

from kvorum.core.entry_checks import Named
from kvorum.core.sections import Section
from kvorum.notifications import checks, conditions, configuration, wording
from kvorum.store.cluster_files import ClusterFile, Listed, change_sections

HEARTBEAT_FILE = "priv/heartbeat"
_KINDS = ("matchers", *(f"endpoints/{type}" for type in configuration.TARGETS))
_LISTS = ("targets", *_KINDS, *(f"{kind}/{{name}}" for kind in _KINDS))
_HOSTNAMES = "exact:hostname="


def _rename_node(text: str, old: str, new: str) -> str:
    """Rename the node in the matchers that list it. A regular expression stays as it is."""

    def renamed(rule: str) -> str:
        if not rule.startswith(_HOSTNAMES):
            return rule
        return _HOSTNAMES + re.sub(rf"(?<![^,\s]){re.escape(old)}(?![^,\s])", new, rule[len(_HOSTNAMES) :])

    return change_sections(text, lambda section: section.rewritten(("match-field",), renamed))


def _remove_user(text: str, user: str) -> str:
    """Remove a user from the targets' recipients, so that a later user of that name gets no mail."""

    def change(target: Section) -> Section:
        users = target.values("mailto-user")
        others = [each for each in users if each != user]
        if len(others) == len(users):
            return target
        return target.changed({"mailto-user": others}) if others else target.changed({}, {"mailto-user"})

    return change_sections(text, change)


FILES = (
    # A matcher keeps the name of a removed node, because without that rule it would match more events.
    ClusterFile(
        configuration.FILE,
        check=checks.problems,
        lists=tuple(Listed(f"/cluster/notifications/{name}", "name") for name in _LISTS),
        defines={Named.TARGET: checks.target_names},
        rename_node=_rename_node,
        remove_user=_remove_user,
    ),
    ClusterFile(configuration.PRIVATE_FILE, check=checks.private_problems),
    ClusterFile(f"{wording.FOLDER}/{{name}}.hbs", check=checks.template_problems),
    ClusterFile(HEARTBEAT_FILE),
    ClusterFile(conditions.FILE),  # each check of a condition drops the nodes and guests that are gone
)
