"""Implements the command-line programs, such as ``qm`` and ``pvecm``.

They are thin clients. Each looks up the user's command in a generated table, and calls pvedaemon.
"""
