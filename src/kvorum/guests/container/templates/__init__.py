"""Gets the archives from which containers are created: templates from a signed index, and OCI images.

template = await services.get(Catalogue).find("debian-13-standard_20261028-0524_amd64.tar.xz")
"""
