"""Reads VMware's VMs, from an ESXi host or from a folder.

``sources`` finds the files. The other modules do no I/O. ``kvorum.guests.vm.vmware`` copies the disks.
"""
