"""Implements the command-line programs, such as ``qm`` and ``pvecm``.

They are thin clients. ``main.py`` looks the command up in the generated ``commands.json``, ``arguments.py``
turns its words into parameters, and ``client.py`` calls pvedaemon. ``follow.py`` follows a task to its end.
``kvorum.py`` is the command ``kvorum``.

- ``output/`` prints the results.

Each program passes its own name::

    status = main("qm", ["start", "100"])

A command must start quickly, so it imports none of pydantic, aiohttp, asyncio, ssl and click.

**How to add a command**

1. Most commands need no code here. Give the API method ``commands=(Command("qm start", "vmid"),)``.
2. If a table or ``key: value`` lines don't suit the result, write a printer in ``output/``. Enter it in
   ``_PRINTERS`` there, and name it in the command's ``output``.
3. If the command needs the terminal, or must work without pvedaemon, enter its function in ``local.py``.
4. List an everyday command in ``everyday.py``. Then run ``make generate``.
"""
