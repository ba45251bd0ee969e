"""Adopts mappings, notifications, metric servers, ACME, and the options of the cluster and the node."""

from __future__ import annotations

import re
from collections.abc import Collection

from kvorum.core.errors import ParameterError
from kvorum.core.options_file import OptionsFile
from kvorum.core.sections import Section, SectionFile
from kvorum.guests.model.vm_config import cpu_models
from kvorum.guests.vm.passthrough import mappings, removed
from kvorum.monitoring.metrics import configuration as metrics
from kvorum.node import acme_domains, datacenter, node_config
from kvorum.node.acme import transfer as acme
from kvorum.notifications import configuration as notifications
from kvorum.notifications import wording
from kvorum.store.cluster_files import ClusterFiles
from kvorum.workflows.pve_import.plan import Move, Part

_CLUSTER_OPTIONS = (
    "bwlimit", "consent-text", "console", "crs", "email_from", "ha", "keyboard", "language", "mac_prefix",
    "max_workers", "next-id", "registered-tags", "tag-style", "user-tag-access",
)  # fmt: skip
"""The options that don't depend on the old cluster's network and addresses."""
_NODE_OPTIONS = ("ballooning-target", "location", "startall-onboot-delay", "wakeonlan")


def adopt(move: Move, files: ClusterFiles) -> None:
    """Add the old settings that the cluster lacks."""
    for kind in mappings.Kind:
        _adopt_mappings(move, kind)
    _adopt_notifications(move, files)
    for section in _new_entries(move, metrics.FILE, "metric servers"):
        move.append(metrics.FILE, section)
        for template in metrics.SECRET_FILES.values():
            move.copy_secret(template, section.id, section.id)
    for section in _new_entries(move, cpu_models.FILE, "CPU models"):
        move.append(cpu_models.FILE, section)
    # The cluster's own guests and nodes must not behave differently afterwards.
    is_fresh = not move.has_other_guests
    _adopt_options(move, datacenter.FILE, datacenter.FILE, _CLUSTER_OPTIONS if is_fresh else ())
    handled = acme_domains.KEYS if _adopt_acme(move) else ()
    _adopt_options(move, node_config.path(move.old), node_config.path(move.node), _NODE_OPTIONS, handled)


def _adopt_acme(move: Move) -> bool:
    """Adopt the old node's domains with their account and plugins, unless this node has ACME settings."""
    own = OptionsFile.parse(move.edit.text(node_config.path(move.node))).values
    if own.keys() & acme_domains.KEYS or (settings := acme.bring(move.edit, move.old, move.text)) is None:
        return False
    move.plan.add(
        Part.ADOPTED, "ACME domains, with their account and plugins", *(d.name for d in settings.domains)
    )
    move.plan.add(Part.NOTE, "'pvenode acme cert order' gets this node a certificate for these domains")
    return True


def _adopt_mappings(move: Move, kind: mappings.Kind) -> None:
    before = file = mappings.parse(move.edit.text(kind.file))
    for old in move.sections(kind.file, mappings.parse):
        here, label = mappings.sections(file).get(old.id), f"{kind.noun}s"
        own = [value for value in old.values("map") if move.old in mappings.nodes_in(value)]
        entries = [re.sub(r"(?<![^,\s])node\s*=\s*[^,\s]+", f"node={move.node}", value) for value in own]
        try:
            if not entries:
                move.plan.add(Part.LEFT_OUT, f"{label} of other nodes, which come with these", old.id)
            elif here is None and kind.id(old.id) in removed.names(move.edit):
                move.plan.add(Part.LEFT_OUT, f"{label} that were removed here while VMs named them", old.id)
            elif here is None:
                file = file.with_section(mappings.TYPE, old.id, {**old.options, "map": entries})
                move.new.add(f"/mapping/{kind.id(old.id)}")
                move.plan.add(Part.ADOPTED, label, old.id)
            elif any(move.node in mappings.nodes_in(value) for value in here.values("map")):
                move.plan.add(Part.PRESENT, f"{label}, whose entries for this node stay", old.id)
            else:
                file = file.replaced(here, here.changed({"map": [*here.values("map"), *entries]}))
                move.plan.add(Part.ADOPTED, f"this node's entries in the {label}", old.id)
        except ParameterError:
            move.plan.add(Part.LEFT_OUT, f"{label} with invalid characters", old.id)
    if file is not before:
        move.edit.write(kind.file, mappings.render(file))


def _adopt_notifications(move: Move, files: ClusterFiles) -> None:
    path, private = notifications.FILE, notifications.PRIVATE_FILE
    declared = files.find(path)
    assert declared is not None and declared.rename_node is not None
    text = declared.rename_node(move.text(path), move.old, move.node)
    secrets = {(section.type, section.id): section for section in move.sections(private, SectionFile.parse)}
    for section in _new_entries(move, path, "notification targets and matchers", text):
        move.append(path, section)
        stale = SectionFile.parse(move.edit.text(private))
        for each in (each for each in stale.sections if each.id == section.id):
            move.edit.write(private, (stale := stale.without(each)).render())
        if secret := secrets.get((section.type, section.id)):
            move.append(private, secret)
    for name in move.archive.store:
        if name.startswith(f"{wording.FOLDER}/") and files.find(name) and move.copy(name):
            move.plan.add(Part.ADOPTED, "notification templates", name.rpartition("/")[2])


def _new_entries(move: Move, path: str, label: str, text: str | None = None) -> list[Section]:
    """Returns the entries of an old file whose names are free. ``text`` replaces that file's text."""
    present, new = {each.id: each for each in SectionFile.parse(move.edit.text(path)).sections}, []
    for section in move.sections(path, lambda own: SectionFile.parse(own if text is None else text)):
        if (here := present.setdefault(section.id, section)) is section:
            new.append(section)
            move.plan.add(Part.ADOPTED, label, section.id)
        elif here == section:
            move.plan.add(Part.PRESENT, label, section.id)
        else:
            move.plan.add(Part.LEFT_OUT, f"{label} whose names have other settings here", section.id)
    return new


def _adopt_options(
    move: Move, path: str, target: str, keys: Collection[str], handled: Collection[str] = ()
) -> None:
    old, file = OptionsFile.parse(move.text(path)), OptionsFile.parse(move.edit.text(target))
    for key, value in old.values.items():
        if key in keys and key not in file.values and value.isprintable():
            file = file.changed({key: value})
            move.plan.add(Part.ADOPTED, f"options in {target}", key)
        elif file.values.get(key) != value and key not in handled:
            move.plan.add(Part.LEFT_OUT, f"options in {path}", key)
    if old.description and not file.description and keys:
        file = file.with_description(old.description)
    move.edit.update(target, file.render())
