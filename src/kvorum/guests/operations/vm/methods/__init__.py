"""The API methods for VMs."""
