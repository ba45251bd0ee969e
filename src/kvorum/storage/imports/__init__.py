"""Reads virtual machines that other products have exported (OVA, OVF)."""
