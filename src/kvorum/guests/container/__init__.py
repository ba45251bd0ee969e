"""What only containers have: their settings, LXC, their file systems and templates."""
