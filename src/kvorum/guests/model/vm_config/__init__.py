"""The settings of VMs."""

from kvorum.guests.model.vm_config.machine import Agent, Cpu, Machine, Vga
from kvorum.guests.model.vm_config.model import VmConfig

__all__ = ["Agent", "Cpu", "Machine", "Vga", "VmConfig"]
