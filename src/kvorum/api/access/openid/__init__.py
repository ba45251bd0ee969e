"""Realms whose users log in at an OpenID Connect provider."""
