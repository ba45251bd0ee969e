"""The settings of VMs."""

from kvorum.guests.vm.config.machine import Agent, Cpu, Machine, Vga
from kvorum.guests.vm.config.model import VmConfig

__all__ = ["Agent", "Cpu", "Machine", "Vga", "VmConfig"]
