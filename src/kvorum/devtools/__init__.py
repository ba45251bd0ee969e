"""Holds the lab and HA's simulator, which the Debian package leaves out."""
