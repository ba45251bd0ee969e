"""Declares the files in /etc/pve that belong to guests: their own, CPU models, images and mappings."""

from functools import partial

from kvorum.core.entry_checks import Named
from kvorum.guests.model.config import checks
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.vm_config import VmConfig, cpu_models
from kvorum.guests.operations.vm.images import catalogue
from kvorum.guests.vm.passthrough import mappings, removed
from kvorum.store.cluster_files import ClusterFile, Listed

FILES = (
    ClusterFile("nodes/{node}/qemu-server/{vmid}.conf", check=partial(checks.problems, VmConfig)),
    ClusterFile("nodes/{node}/lxc/{vmid}.conf", check=partial(checks.problems, ContainerConfig)),
    # The text is the name of the fenced node, for the start's log. It is empty if that node is unknown.
    ClusterFile(
        "nodes/{node}/fenced-guests/{vmid}",
        rename_node=lambda text, old, new: f"{new}\n" if text.strip() == old else text,
        remove_node=lambda text, node: "\n" if text.strip() == node.name else text,
    ),
    ClusterFile(cpu_models.FILE, check=cpu_models.problems, report=str),
    ClusterFile(catalogue.FILE, check=catalogue.problems),
    ClusterFile("detached-disks/{vmid}"),
    ClusterFile("disk-ids/{vmid}"),
    ClusterFile("identities/{vmid}"),
    ClusterFile("replaced-disks/{vmid}"),
    ClusterFile("waivers/{vmid}"),
    ClusterFile("priv/checks/{vmid}"),
    ClusterFile("priv/cloudinit/{vmid}"),
    ClusterFile(removed.FILE),
    *(
        ClusterFile(
            kind.file,
            check=partial(mappings.problems, kind),
            lists=(Listed(f"/cluster/mapping/{kind}", "id"), Listed(f"/cluster/mapping/{kind}/{{id}}", "id")),
            defines={Named(kind.noun): lambda text: mappings.sections(mappings.parse(text or ""))},
            report=str,
            rename_node=mappings.rename_node,
            remove_node=lambda text, node: mappings.without_node(text, node.name),
        )
        for kind in mappings.Kind
    ),
)
