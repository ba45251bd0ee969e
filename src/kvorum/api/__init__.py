"""Declares API methods, checks who calls them, and runs their tasks."""
