"""Implements the kinds of storage. ``registry.py`` lists them.

**How to add a kind of storage**

1. Write a class in a new module or folder here. It declares the kind's settings, content types, capabilities,
   secrets and programs, as ``KindDeclaration`` (``storage/entry.py``) explains. Choose a base class:

   - ``DirectoryStorage`` (``directory/storage.py``) for files in a directory
   - ``NetworkStorage`` (``network/directory.py``) for files on a file server
   - ``ActivatedStorage`` (``storage/activated.py``) for disks that have a device only while they are open;
     ``tests/shared/vanishing_kind.py`` is an example
   - ``DiskStorage`` (``storage/disks.py``) for other disks
   - ``StorageKind`` (``storage/kind.py``) for anything else

   Also inherit from each further role that applies (``storage/roles/``): ``Snapshots``, ``Bases``,
   ``LinkedClones``, ``RemoteDisks`` or ``Backups``.
2. Give each ``Setting`` and ``Secret`` (``storage/model.py``) a label and a description, and a ``Scan`` if a
   node can list its values. A secret with a new name also goes into ``_FILES`` in ``storage/passwords.py``,
   ``StorageSettings`` in ``storage/methods/storages.py``, and ``PASSWORDS`` in ``cli/arguments.py``.
3. Implement the methods:

   - Removals are ``_free``, and for snapshots ``_rollback`` and ``_delete_snapshot``. The public methods
     check a permit first, and nothing else may call these three.
   - To hold replicas, a kind needs snapshots, ``reassigned_name`` and ``hand_over``.
   - Mark new disks, and implement ``is_marked``. Otherwise no bulk clean-up removes them.
   - If the kind has a local path, call ``NodeResources.check_mount`` before each use.
   - A new storage is saved only if its ``activate`` and ``status_blocking`` succeed. If ``activate`` logs in
     to a server, implement ``prepare_test``, which undoes that.

4. Name the class in ``registry.py``, add its keys to ``KEYS`` in ``storage/config.py``, and run
   ``make generate``. The API, ``pvesm help add`` and the page's dialogs then have the kind. The page reads it
   from ``GET /kvorum/storage-kinds``, and shows its texts in English until you translate them in
   ``ui/src/i18n/deStorageKinds.ts``.
5. ``tests/soak/storage/test_kinds.py`` covers each kind that holds disk images. If the kind needs settings
   other than a path, add them to the fixture ``open_kind``. A kind without images needs its own tests.
6. Describe the kind in the manual, and add it to the list in ``cli/missing_commands.py``. If it has
   snapshots, also name it in the error message in ``replication/transfer/storages.py``.
"""
