"""Imports VMs from VMware, and moves them to virtio afterwards."""
