"""Publishes the status of a node's guests, and builds their rows for the API."""
