"""Connects clients to guests' consoles: VNC and SPICE displays, serial ports, and screenshots."""

from kvorum.guests.lifecycle.vm.console.serial import SerialPorts

__all__ = ["SerialPorts"]
