"""Has the aimed walks of the ledger (``ledger_walk.py``). ``ledger_plan.script`` describes their form.

The first guest is created on n1 with two disks, and its first job leads to n2.
"""

TOURS = {
    "disks": """
        create; create guest=782; add-disk key=scsi2; resize; detach key=scsi2; attach; give-disk key=scsi2
        move-disk key=scsi1 storage=second; rescan; delete-disk key=unused0; replace-storage; clean-up
        allocate; free volume=local:789/vm-789-disk-0.raw; exclude; clone; make-template; destroy guest=782
    """,
    "snapshots": """
        create; first: snapshot; write; snapshot-job; roll-back state=first; write
        second: go-back state=first; pass-time hours=20; go-back state=second keep=0
        delete-snapshot state=first; read-only; outlast-undo
    """,
    "replicas": """
        create; add-job rules=3; first: replicate; write; second: replicate; write
        roll-back-to-point state=first; verify; migrate to=n2; keep-point state=second; write
        change-job rules=2; fail-over; switch-on; replicate
        delete-copy state=last-state force=1; recover; delete-job keep=1
    """,
    "ha": "create two=0; replicate; power; ha-move live=1; ha-fail-over; switch-on",
    "backups": """
        create two=0; first: back-up job=daily copy=1; pin on=n2; write; second: back-up job=daily copy=1
        test-backup state=second; write; back-up job=daily copy=1; prune-backups; delete-backup-job
        delete-backup on=n2; damage state=first; undamage; set-zone hours=9; set-clock days=2
        destroy; restore state=first
    """,
    "rescue": "create two=0; replicate; write; switch-off node=n2; rescue; switch-on; replicate",
}
"""Together with the two below, these reach every operation."""
RESTIC_TOUR = "create two=0; back-up storage=local-restic; repair; write; go-back"
CONTAINER_TOUR = "create two=0; update-image; first: snapshot; write; go-back state=first"

SET_ASIDE = """
    create two=0; replicate rules=3; write; migrate to=n2; add-job to=n3 rules=2; write; replicate to=n3
    write; fail-over to=n3; switch-on; pass-time; recover state=last-state; pass-time"""
"""Leaves a restore point on n2, outside the replica of its job."""

_HOURLY = "add-job to=n2 rules=keep-hourly=24; add-job to=n3 rules=keep-hourly=24"
_DAILY = "back-up job=daily copy=1 to=n2"
FAULTS = {
    "going back keeps a read-only disk": "create; snapshot; write; read-only; go-back",
    "going back keeps a detached disk": "create; snapshot; write; detach; undo: go-back; go-back state=undo",
    "going back to a replica spares another disk with that key": """
        create; replicate rules=2; add-disk key=scsi1; go-back; pass-time hours=25; replicate; replicate
    """,
    "going back to a replica names a disk that was deleted": "create; replicate; delete-disk; go-back",
    "going back checks the space": """
        create two=0 qcow2=0; fill; replicate; fill data=0; write; crowd; go-back?
    """,
    "a failover keeps the history in the old disks": f"""
        create two=0; {_HOURLY}; replicate to=n2; write; pass-time; replicate to=n2; write; pass-time
        migrate to=n2; replicate to=n1; replicate to=n3; fail-over to=n3; switch-on
        replicate to=n2; replicate to=n1
    """,
    "deleting a job keeps the state before going back": "create two=0; replicate; write; go-back; delete-job",
    "a failed test outlasts its node": f"""
        create two=0; replicate; {_DAILY}; test-backup; write; {_DAILY}; test-backup on=n1 boots=0; write
        fail-over; back-up job=daily
    """,
    "a pin outlasts a rescue": f"""
        create two=0; replicate; {_DAILY} rules=keep-last=1; switch-off node=n2; pin; rescue; write
        back-up job=daily rules=keep-last=1
    """,
    "a rescue keeps a disk that has moved": """
        create; replicate; switch-off node=n2; move-disk key=scsi1 storage=second; write; rescue; switch-on
        replicate
    """,
    "a rescue with a deleted job's replica keeps the history in the absent disks": """
        create two=0; replicate rules=3; write; replicate; write; fail-over; write; migrate to=n3; switch-on
        delete-job keep=1; write; rescue node=n1; switch-on; pass-time
    """,
    "a rescue tells two guests with one id apart": """
        create two=0; replicate; switch-off node=n2; destroy; create two=0; rescue; switch-on; replicate
    """,
    "a backup outlasts those of a clock that was ahead": """
        create two=0; set-clock days=365; back-up job=daily; back-up job=daily; set-clock days=0; write
        back-up job=daily; write; back-up job=daily
    """,
    "a backup outlasts those of another time zone": """
        create two=0; back-up job=daily; back-up job=daily; set-zone hours=-5; write; back-up job=daily
        write; back-up job=daily
    """,
    "correcting a clock that was behind ends no undo": """
        create two=0; back-up; write; set-clock days=-2; go-back; set-clock days=0
    """,
    "a job prunes only its own backups": """
        create two=0; back-up; write; back-up job=monthly; write; back-up job=daily; back-up job=daily
    """,
    "a restore keeps the snapshots": "create two=0; back-up; write; snapshot; write; restore",
    "a restore keeps a newer disk with an older one's key": """
        create; back-up; add-disk key=scsi1; restore; outlast-undo
    """,
    "a migration to thick LVM keeps the history": """
        create two=0; add-lvm; replicate rules=3; write; migrate to=n2; write
        migrate to=n3 way=storage storage=san
    """,
    "a failover keeps the history of a detached disk": """
        create; replicate rules=3; write; migrate to=n2; detach; fail-over; switch-on; replicate
    """,
    "a failover keeps the history from before a restore": """
        create two=0; back-up; write; replicate rules=3; write; migrate to=n2; restore; fail-over; switch-on
        replicate
    """,
    "a failover keeps the history of a deleted disk, and of one that has grown": """
        create; replicate rules=3; write; replicate; delete-disk key=scsi1; write; migrate to=n2
        fail-over; resize key=scsi0; switch-on; replicate
    """,
    "a detached disk outlasts the replicas inside it": """
        create; replicate rules=2; write; migrate to=n2; write; detach; fail-over; switch-on; replicate
        write; replicate; write; replicate
    """,
    "a failover keeps the only replica of a detached disk": "create; replicate rules=1; detach; fail-over",
    "the history in a failed node's disks outlasts their deletion": """
        create two=0; replicate rules=3; write; migrate to=n2; write; fail-over; switch-on; pass-time
        delete-copy state=last-state; replicate
    """,
    "history that is set aside expires by its job's rules": f"""{SET_ASIDE}
        write; replicate to=n1; write; replicate to=n1; write; replicate to=n1; pass-time
    """,
    "the history in a failed node's disks returns with them": """
        create two=0; replicate rules=3; write; migrate to=n2; write; fail-over; switch-on; pass-time
        recover state=last-state; replicate
    """,
    "a kept replica's disk that the guest has given away outlasts its restore points": """
        create; create guest=782; replicate rules=3; write; fail-over; write; switch-on; write; delete-job
        recover state=last-state; write; give-disk key=scsi1; add-job to=n2 rules=keep-hourly=3
        go-back state=last-state keep=0; write; change-job rules=1; fail-over; switch-on; pass-time; migrate
    """,
    "replicas with future dates displace no newer ones after a failover": """
        create two=0; set-clock days=365; replicate rules=3; write; replicate; write; migrate to=n2
        set-clock days=0; write; replicate; write; replicate; write; fail-over; switch-on; write; replicate
    """,
    "an undo has the raw disk that it has kept": """
        create two=0; snapshot; add-disk qcow2=0; undo: go-back; attach; write; go-back state=undo
    """,
    "a template's failover keeps the history": """
        create two=0; replicate rules=3; write; make-template; replicate; fail-over
    """,
    "a failover takes the disks from before a rollback that has spared another": """
        create; read-only; first: snapshot; write; replicate; roll-back state=first; fail-over
    """,
    "a read-only disk migrates, stopped and running": """
        create; read-only; snapshot; write; migrate to=n2; power; migrate to=n3
    """,
    "a read-only disk migrates to its replica's node, and back": """
        create; read-only; replicate rules=3; write; migrate to=n2; write; power; replicate; migrate to=n1
    """,
    "a snapshot is cloned while the VM writes to a disk that was read-only": """
        create; read-only; snapshot; write; read-only; write; power
    """,
    "a failover finds a disk that has got another key": """
        create; snapshot; write; replicate rules=3; write; detach; attach key=scsi2; fail-over; switch-on
        replicate; roll-back
    """,
    "a failover finds a disk that has taken the key of another": """
        create; add-disk key=scsi2; replicate; detach key=scsi1; add-disk key=scsi1; detach key=scsi2
        delete-disk key=unused1; attach key=scsi2; fail-over way=copy; switch-on; replicate
    """,
    "HA fails a guest over whose disk has got another key": """
        create; replicate; detach; attach key=scsi2; ha-fail-over; switch-on; replicate
    """,
    "going back to a backup keeps raw disks": "create two=0 qcow2=0; back-up; write; go-back",
}
"""Each of these is the shortest way to a loss that Kvorum must prevent."""
RESTIC_FAULTS = {
    "an unreadable record costs no pinned backup": """
        create two=0; first: back-up storage=local-restic pin=1; write; back-up storage=local-restic
        damage state=first; write; back-up? storage=local-restic; undamage
    """,
}
