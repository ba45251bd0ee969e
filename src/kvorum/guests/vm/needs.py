"""Says what a VM needs of a node: its processor, its QEMU and its mapped devices. Does no I/O."""

from __future__ import annotations

from kvorum.core.findings import Finding
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.fit import Code, Findings, Needs, Offer, Run
from kvorum.guests.model.processor import Processor
from kvorum.guests.model.vm_config import Cpu, VmConfig, cpu_models
from kvorum.guests.model.vm_config.cloud import custom
from kvorum.guests.vm.device_needs import NEEDS, device_settings, family
from kvorum.guests.vm.machine import cpu, spice
from kvorum.guests.vm.passthrough.mappings import Kind
from kvorum.guests.vm.passthrough.model import no_entry

_SHUT_DOWN = "shut the VM down before you migrate it"
_PORTABLE_TYPES = frozenset({"host", "max", "kvm32", "kvm64", "qemu32", "qemu64"})
"""The CPU types that boot on every processor."""


class VmNeeds(Needs):
    """The needs of one VM."""

    def __init__(self, config: VmConfig) -> None:
        super().__init__(
            config, {key: NEEDS[family(key)](value) for key, value in device_settings(config).items()}
        )
        self._config, self._cpu = config, config.cpu
        if "cicustom" in config.settings and any(map(is_cloudinit, config.disks.values())):
            self.snippets[:0] = [("cicustom", volume) for volume in custom(config.text("cicustom")).values()]

    def check_device(self, found: Findings, key: str, failures: list[Finding]) -> None:
        if mapping := self.devices[key].mapping:
            self._check_mapping(found, key, mapping, failures)
        else:
            super().check_device(found, key, failures)

    def check_boot(self, found: Findings, failures: list[Finding]) -> None:
        resolved = self._resolved_cpu(found, self._cpu, failures)
        if resolved is not None and self._config.flag("kvm", True):
            self._check_cpu_type(found, resolved, self._cpu.type, failures)

    def run_on(self, offer: Offer) -> Run:
        """Only QEMU knows what a VM needs of a processor. With the CPU type ``host``, it is the node's."""
        accelerator = offer.accelerator if self._config.flag("kvm", True) else "tcg"
        needed = offer.processor if cpu.follows_host(self._cpu.type) else None
        return Run(accelerator, processor=needed, vendor=offer.processor.vendor)

    def _resolved_cpu(self, found: Findings, wanted: Cpu, failures: list[Finding]) -> Cpu | None:
        """Returns the CPU that the guest gets, or ``None`` if the node may lack its custom model."""
        offer = found.node.offer
        if (resolved := cpu_models.resolve(wanted, offer.cpu_models or {})) is not None:
            return resolved
        if offer.cpu_models is not None:
            failures.append(cpu_models.missing(wanted.type).about(Code.PROCESSOR, "cpu", wanted.type))
        else:
            found.not_known(Code.PROCESSOR, f"can run the CPU type {wanted.type}", "try a start there")
        return None

    def _check_mapping(self, found: Findings, key: str, id: str, failures: list[Finding]) -> None:
        offer, node = found.node.offer, found.node.name
        kind, _, name = id.partition("/")
        noun = Kind(kind).noun
        if offer.mappings is None:
            found.not_known(Code.MAPPING, f"can use {noun} '{name}'", "check the mapping", key, name)
            return
        wanted = sum(device.exclusive and device.mapping == id for device in self.devices.values())
        if (state := offer.mappings.get(id)) is None:
            obstacle = no_entry(noun, name, node)
        elif not state.works:
            obstacle = state.obstacles[0]
        elif state.free is not None and state.free + state.users.count(self._config.vmid) < wanted:
            others = ", ".join(f"VM {vmid}" for vmid in sorted({*state.users} - {self._config.vmid}))
            obstacle = Finding(
                "mapping",
                f"{noun} '{name}' has too few free devices on node '{node}'",
                f"stop {others} there" if others else "add another one",
            )
        else:
            return
        failures.append(obstacle.about(Code.MAPPING, key, name))

    def _check_cpu_type(self, found: Findings, wanted: Cpu, type: str, failures: list[Finding]) -> None:
        """``type`` is the name that the guest's configuration has for ``wanted``."""
        offer, name = found.node.offer, found.node.name
        if offer.accelerator not in ("", "kvm"):
            message = f"node '{name}' can't use KVM ({offer.reason}), so a VM that starts there is emulated"
            found.warnings.append(Finding(Code.ACCELERATOR, message, "see 'pvenode problems' there"))
            return
        level, features = cpu.level_features(wanted), offer.processor.features
        if offer.accelerator and (missing := (level or frozenset()) - features):
            message = (
                f"the processor of node '{name}' lacks features of the CPU type {type} "
                f"({', '.join(sorted(missing))})"
            )
            failures.append(
                Finding(Code.PROCESSOR, message, f"choose the CPU type {cpu.best_level(offer.processor)}")
            )
            return
        # Only QEMU knows the features of a named model, and the other names of a flag.
        added = {flag[1:] for flag in wanted.flags if flag[0] == "+"}
        known = wanted.type in _PORTABLE_TYPES or (level is not None and bool(offer.accelerator))
        if not known or (added - features and wanted.type not in ("host", "max")):
            found.not_known(Code.PROCESSOR, f"can run the CPU type {type}", "try a start there")

    def check_live(self, found: Findings, source: str, run: Run) -> None:
        node, config = found.node, self._config
        for key in self.devices:
            message = f"{key} is a device of node '{source}'"
            found.obstacles.append(Finding(Code.DEVICE, message, f"remove it first, or {_SHUT_DOWN}", key))
        if run.accelerator == "kvm":
            self._check_processor(found, run.processor)
            if run.vendor and (other := node.offer.processor.vendor) not in ("", run.vendor):
                message = (
                    f"node '{node.name}' has a processor of another vendor ({other}, not {run.vendor}), on "
                    "which the running VM may crash"
                )
                found.warnings.append(Finding(Code.VENDOR, message, f"choose another node, or {_SHUT_DOWN}"))
        if node.machine_types is None:
            found.not_known(Code.QEMU, "has a QEMU that can take the VM", "the migration checks that")
        elif run.machine not in node.machine_types:
            message = (
                f"QEMU {node.qemu_version} on node '{node.name}' does not support the machine type "
                f"'{run.machine}' (this node has QEMU {run.qemu_version})"
            )
            found.obstacles.append(Finding(Code.QEMU, message, "upgrade QEMU there"))
        if node.has_spice is False and spice.wanted(config):
            message = f"the VM has a SPICE display, which QEMU on node '{node.name}' does not support"
            remedy = f"install {spice.PACKAGE} there and restart pvedaemon"
            found.obstacles.append(Finding(Code.QEMU, message, remedy))

    def _check_processor(self, found: Findings, needed: Processor | None) -> None:
        offer, name = found.node.offer, found.node.name
        if offer.accelerator not in ("", "kvm"):
            message = f"the VM runs with KVM, which node '{name}' does not support: {offer.reason}"
            found.obstacles.append(Finding(Code.ACCELERATOR, message, f"repair KVM there, or {_SHUT_DOWN}"))
            return
        if needed is None or not offer.accelerator:
            found.not_known(Code.PROCESSOR, "can give the VM its CPU", "the migration checks that")
            return
        lacks, offered = [], offer.processor
        if missing := needed.features - offered.features:
            lacks.append(f"lacks features that the VM uses ({', '.join(sorted(missing))})")
        other = f"the CPU type {cpu.best_level(offered)}" if missing else "a CPU type"
        if needed.address_bits > offered.address_bits:
            lacks.append(f"has {offered.address_bits} address bits, but the VM uses {needed.address_bits}")
            other += f" with phys-bits={offered.address_bits}"
        if lacks:
            message = f"the processor of node '{name}' {' and '.join(lacks)}"
            found.obstacles.append(
                Finding(Code.PROCESSOR, message, f"{_SHUT_DOWN}, or restart it with {other}")
            )
