"""Declares API methods, checks who calls them, and runs their tasks.

- ``tasks/`` runs long operations, and keeps their logs.
- ``access/`` authenticates users, and evaluates their rights.
- ``declaration/`` has ``@method``, and derives routing, validation and OpenAPI from it.

``wiring.py`` has what each feature gets to set itself up, and ``service.py`` creates that. The methods
themselves are in their features' packages. A whole method looks like this::

    import time
    from typing import TypedDict

    from kvorum.api.declaration import Command, Context, NodeName, Parameters, Privilege, Where, method

    class Question(Parameters):
        node: NodeName

    class Uptime(TypedDict):
        seconds: int

    @method(
        "GET",
        "/kvorum/nodes/{node}/uptime",
        permission=Privilege("/nodes/{node}", "Sys.Audit"),
        where=Where.NODE,
        commands=(Command("pvenode uptime"),),
    )
    async def uptime(ctx: Context, p: Question) -> Uptime:
        '''Say how long a node has been running.'''
        return Uptime(seconds=int(time.clock_gettime(time.CLOCK_BOOTTIME)))

**How to add an API method**

1. Write the function in its package's ``methods.py``, or in a module of its folder ``methods``, such as
   ``node/methods/``. The first paragraph of its docstring becomes the help text. A path that the Proxmox VE
   API lacks begins with ``/kvorum/``. ``commands=`` offers the method as a command (``cli/__init__.py``).
2. Declare the parameters in a subclass of ``Parameters``, also those in the path. Each one needs a
   ``Field(description=...)``, unless its type has one, as ``NodeName`` does. Lengths are limited already.
3. Declare the result with a ``TypedDict``, or with ``Fields`` for a row of settings from a file. The page can
   only call a method whose result is fully typed.
4. Say who may call it with ``permission=``. ``declaration/requirements.py`` has the choices.
5. Say where it runs. ``where=Where.NODE`` runs it on the node in its path. ``protected=True`` runs it in
   pvedaemon as root. A method needs that for every verb but GET, and for nearly every ``ctx.service``. The
   other methods run in pveproxy, so their modules should import little.
6. In the function, check further rights first, then the request. Then do the work, and return the result.
7. A long-running method has ``task=True`` and ``protected=True``, and returns a ``Work`` after its checks.
   Mark the details and the result in its log (``core/task_lines.py``), because a terminal shows every other
   line.
8. Run ``make generate``. The daemons and the tests find a method only in the generated
   ``declaration/routes.txt``. Until then, a call fails with "not implemented".
9. Test it in its package's folder of ``tests/unit/``. ``tests/shared/built.py`` builds a node's services::

       from built import services_in
       from memory_store import MemoryStore

       from kvorum.api.declaration import Caller, Identity, Router

       async def test_a_node_tells_its_uptime(tmp_path: Path) -> None:
           caller = services_in(tmp_path, MemoryStore("n1")).get(Caller)
           match = Router.generated().match("GET", "/kvorum/nodes/n1/uptime")
           assert (await caller.call(match, Identity("root@pam"), ()))["seconds"] > 0

   The last argument of ``call`` has the parameters outside the path, as pairs of texts: ``[("force", "1")]``.

Some methods must also join a table. A test fails until they do, or until that test has a reason why not:

- The method needs no privilege: list it in ``tests/unit/api/access/test_permission_matrix.py``.
- It creates or changes a new kind of object: add the object to ``tests/shared/api_objects.py``.
  ``tests/system/tables/test_clients_read.py`` and ``test_clients_change.py`` then try its methods.
- It deletes an object with an ACL path: remove the permissions too (``access/objects.py``), and add a rule to
  ``tests/system/tables/test_removed_objects.py``.
- It deletes or moves an object on which others can depend: give the method and its dialog ``affects``
  (``core/dependents.py``). ``tests/unit/api/declaration/test_dependents_declared.py`` checks both.
- It can rename, move, restore or delete a guest's data: call it in ``tests/shared/ledger_operations.py`` or
  ``ledger_backups.py``. ``tests/unit/replication/test_ledger_methods.py`` checks that.

``tests/unit/server/test_long_runs.py`` finds a check of a parameter that is slower than linear.
``docs/design/interface.md`` follows a call step by step.
"""
