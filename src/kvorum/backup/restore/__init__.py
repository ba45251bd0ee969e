"""Restores guests from backups. Backups made by Proxmox VE work too."""
