"""Realms whose users are in an LDAP directory or in Active Directory."""
