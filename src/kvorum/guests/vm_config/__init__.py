"""The settings of VMs."""

from kvorum.guests.vm_config.machine import Agent, Cpu, Machine, Vga
from kvorum.guests.vm_config.model import VmConfig

__all__ = ["Agent", "Cpu", "Machine", "Vga", "VmConfig"]
