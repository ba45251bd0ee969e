"""Gets the certificate of a node's web page from a CA by ACME (RFC 8555), and renews it.

    await services.get(Certificates).order(log, who="root@pam")

``request`` collects what an order needs: the node's domains, an account (``accounts``) and plugins
(``plugins``). ``certificates`` carries the order out. It talks to the CA through ``authority``, whose process
(``worker``) alone loads the library ``acme``. ``http_challenge`` and ``dns_challenge`` prove that the node
controls its domains. ``renewal`` decides when to renew and what to report, and ``service`` follows it.
"""
