"""The API methods for ACME: its accounts, its plugins, and the certificates of the nodes."""
