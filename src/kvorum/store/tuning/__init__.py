"""Makes the store faster and saves memory. The store behaves the same without these optimisations."""
