"""Creates guests' volumes, and removes those that no guest uses."""
