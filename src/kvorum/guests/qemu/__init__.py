"""Controls a QEMU process and its block layer. VMs run in one, and containers' volumes are served by one."""
