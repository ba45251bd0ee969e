"""Tests what the errors of restic 0.14 and 0.18 are taken for. A restore may write zeros for damage."""

import pytest

from kvorum.storage.kinds.restic.failures import Damaged, LineDown, ResticError
from kvorum.storage.kinds.restic.repository import Repository

FOLDER, SFTP, REST, S3 = "/srv/a", "sftp:me@nas:/a", "rest:https://nas/a", "s3:nas/a"
READ = "Fatal: cannot dump file: ReadFull(<data/e8db79bae1>): "
BLOB = "Fatal: cannot dump file: decrypting blob <data/18d2125b> from e8db79ba failed: "
RETRY = "Load(<data/e8db79bae1>, 3145842, 0) returned error, retrying after 552.3ms: "


@pytest.mark.parametrize(
    ("address", "output", "kind"),
    [
        (SFTP, BLOB + "ciphertext verification failed", Damaged),
        (REST, BLOB + "nonce is invalid", Damaged),
        (SFTP, READ + "file is too short: unexpected EOF", Damaged),
        (REST, READ + "unexpected HTTP response (416): partial out of bounds read", Damaged),
        (REST, READ + "<data/e8db79bae1> does not exist", Damaged),
        (S3, READ + "restic-file-too-short", Damaged),
        (SFTP, RETRY + "unexpected EOF", Damaged),
        (FOLDER, RETRY + "EOF", Damaged),
        (FOLDER, READ + "read /srv/a/data/e8/e8db79ba: input/output error", Damaged),
        (
            FOLDER,
            "LoadRaw(<index/aaaaaaaaaa>): invalid data returned\nmain.main\n\truntime/proc.go:283",
            Damaged,
        ),
        (FOLDER, "Stat(<config/>) returned error, retrying after 1s: input/output error", ResticError),
        (FOLDER, "Fatal: unable to open repository at /srv/a: open keys: input/output error", ResticError),
        (SFTP, READ + "something new", ResticError),
        (REST, RETRY + "unexpected EOF", LineDown),
        (REST, READ + "unexpected HTTP response (503): 503 Service Unavailable", LineDown),
        (SFTP, RETRY + "connection lost\n" + READ + "unexpected EOF", LineDown),
        (SFTP, READ + "ssh command exited: exit status 255", LineDown),
    ],
)
def test_only_a_bad_file_is_damage(address, output, kind):
    assert type(Repository(storage="a", address=address, password="p", folder="/none").error(output)) is kind


@pytest.mark.parametrize(
    ("output", "words"),
    [
        (RETRY + 'Get "https://nas/a/keys/": dial tcp 192.0.2.5:443: connect: connection refused', "refused"),
        (READ + "unexpected HTTP response (503): 503 Service Unavailable", "(503 Service Unavailable)"),
        (RETRY + 'Head "https://nas/a/config": http2: client conn is closed', "broken off"),
    ],
)
def test_a_bad_line_is_told_without_restics_requests(output, words):
    message = str(Repository(storage="a", address=REST, password="p", folder="/none").error(output))
    assert words in message and "https://" not in message and "<data" not in message
