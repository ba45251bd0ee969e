"""Has the operations and API methods that only VMs have."""
