"""Tests guests under a real KVM, which runs nested in an emulated machine with 39 address bits."""

from __future__ import annotations

import gzip
import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from lab_cluster import roots_of
from lab_tools.vm import PROCESSOR, Vm, image_of

from kvorum.devtools.lab.plan import Plan
from kvorum.workflows.selftest import guest

pytestmark = pytest.mark.timeout(1200)
VHOST_CONF = Path(__file__).parents[3] / "packaging/kvorum-vhost.conf"
LOAD_KVM = "modprobe kvm_amd; chmod 666 /dev/kvm"  # the machine has no udev
NODE = """
import asyncio, json, subprocess, types
from pathlib import Path
from unittest.mock import AsyncMock
from kvorum.core.errors import KvorumError
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.migration import fit, processors
from kvorum.guests.vm.machine.accelerator import KvmTest
from kvorum.guests.vm.machine.capabilities import BINARY, find_facts
from kvorum.guests.qemu.host_resources import PlainHostResources, SystemHostResources
from kvorum.guests.vm.machine.hotplug import Hotplug
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.guests.vm.machine.starter import QemuStarter

class Resources(PlainHostResources):
    _one_way = False
    bridges = SystemHostResources.bridges
    open_link = SystemHostResources.open_link

def config(text):
    return VmConfig.parse(100, text.replace("; ", "\\n") + "\\nvga: none\\nballoon: 0\\n")

async def attempt(text, then=None, **options):
    '''Starts a guest. Returns the result of ``then``, or else its accelerator, or an error message.'''
    guest = None
    try:
        guest = await starter.start(config(text), **options)
        return await then(guest) if then else guest.record.accelerator
    except KvorumError as error:
        return str(error)
    finally:
        if guest:
            await guest.stop("the test is over")
            starter.files.remove(100)

async def run():
    global starter
    kvm_test = KvmTest(BINARY, Path("/run/accelerator.json"))
    facts = await find_facts(kvm_test)
    files, alone = RunFiles(Path("/run/guests")), lambda vmid, source: asyncio.sleep(0)
    starter = QemuStarter(
        Resources(), None, files, facts, kvm_test.find, alone, dict, AsyncMock(), lambda vmid: False,
        AsyncMock(), AsyncMock(),
    )
    print(json.dumps(await main()))
"""
HOTPLUG = "numa: 1; hotplug: memory"


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vm]:
    if os.geteuid() != 0:
        pytest.skip("a test kernel boots the lab's root file system, which only root can build")
    options = ("-cpu", f"{PROCESSOR},phys-bits=39")
    with Vm(image_of(roots_of(Plan(1))["node"]), tmp_path_factory.mktemp("vm"), 2048, options) as vm:
        yield vm


def on_node(machine: Vm, main: str) -> Any:
    """Returns the result of an async function with the body ``main``, which runs in the machine."""
    script = f"{NODE}\nasync def main():{main}\nasyncio.run(run())"
    return json.loads(machine.python(script, timeout_s=900))


def test_a_module_that_is_loaded_later_takes_effect_at_the_next_start(machine: Vm) -> None:
    machine.run("modprobe", "-r", "kvm_amd", check=False)
    main = f"""
        before = [await attempt("memory: 64"), starter.facts.reason]
        subprocess.run({LOAD_KVM!r}, shell=True, check=True)
        return [*before, await attempt("memory: 64")]"""
    assert on_node(machine, main) == ["tcg", "the module kvm_amd is not loaded", "kvm"]


def test_accepted_settings_start_on_this_processor(machine: Vm) -> None:
    machine.shell(LOAD_KVM)
    texts = [
        f"memory: 1024; {HOTPLUG}; cpu: host",
        f"memory: 1536; {HOTPLUG}; machine: q35",
        f"memory: 1024; {HOTPLUG}; machine: q35; cpu: max,phys-bits=36",
        "memory: 64; ostype: win11",
        "memory: 64; ostype: win11; cpu: host,flags=-hv-stimer;-hv-tlbflush",
    ]
    assert on_node(machine, f" return [await attempt(text) for text in {texts}]") == ["kvm"] * len(texts)


def test_a_cpu_type_that_does_not_fit_names_all_missing_features(machine: Vm) -> None:
    machine.shell(LOAD_KVM)
    message = on_node(machine, " return await attempt('memory: 64; cpu: SapphireRapids')")
    assert all(word in message for word in ("amx-tile, ", " avx512f, ", " vme, ", "--cpu x86-64-v3")), message


def test_a_guest_needs_its_features_and_gains_none_on_the_target(machine: Vm) -> None:
    machine.shell(LOAD_KVM)
    main = """
        manager, own = types.SimpleNamespace(starter=starter), starter.facts.processor
        async def needs(guest):
            return guest.record.cpu, await fit.needed_processor(manager, guest)
        text = "memory: 64; cpu: host"
        _, default = await attempt("memory: 64", needs)
        _, host = await attempt(text, needs)
        argument, source = await attempt(text + ",flags=-avx2;-aes", needs)
        argument = argument.replace(",-avx2,-aes", "")  # as on a source whose processor lacks both
        cpu = processors.argument_on_target(argument, source, own)
        _, target = await attempt(text, needs, cpu=cpu, incoming=True)
        return [
            sorted({"aes", "avx2", "kvm-pv-unhalt"} & default.features),
            (host.features, host.address_bits) == (own.features, own.address_bits),
            sorted(own.features - source.features), target == source,
        ]"""
    assert on_node(machine, main) == [["aes", "kvm-pv-unhalt"], True, ["aes", "avx2"], True]


def test_the_packages_limit_lets_a_virtio_card_work_with_many_dimms(machine: Vm) -> None:
    machine.shell(f"{LOAD_KVM}; modprobe -a tun bridge; ip link add vmbr0 type bridge")
    machine.shell("rm -f /usr/lib/modprobe.d/kvorum-vhost.conf; modprobe vhost_net")
    text = f"{HOTPLUG}; net0: virtio=02:00:00:00:00:01,bridge=vmbr0; memory: "
    main = f"""
        async def grow(guest):
            await Hotplug(starter, guest).change(guest.config, config("{text}50176"), "memory")
            return "grown"
        return [await attempt("{text}50176"), await attempt("{text}40960", grow)]"""
    assert all("vhost.max_mem_regions" in message for message in on_node(machine, main))
    machine.run("tee", "/usr/lib/modprobe.d/kvorum-vhost.conf", input=VHOST_CONF.read_text())
    machine.shell("modprobe -r vhost_net; modprobe vhost_net")
    assert on_node(machine, main) == ["kvm", "grown"]


def test_the_selftests_vm_counts_under_kvm(machine: Vm) -> None:
    script = f"""{LOAD_KVM}
        echo {gzip.compress(guest.image()).hex().upper()} | basenc -d --base16 | gunzip >/run/ring
        truncate -s {guest.DISK_BYTES} /run/ring
        (until test $(od -An -tu4 -j 40960 -N4 /run/ring) != 0; do sleep 2; done; echo '{guest.DUMP}'
        echo quit) |
        qemu-system-x86_64 -accel kvm -m 32 -nodefaults -display none -monitor stdio \\
            -drive file=/run/ring,format=raw,if=none,id=ring,discard=unmap -object iothread,id=thread \\
            -device virtio-scsi-pci,iothread=thread -device scsi-hd,drive=ring | grep ': 0x'"""
    count = guest.parse(machine.shell(script, timeout_s=900))
    assert count is not None and count.flushed >= 8
