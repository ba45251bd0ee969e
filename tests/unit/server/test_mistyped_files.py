"""Tests that a mistyped line of any hand-edited file either works as it was meant, or is reported.

Each file with a ``check`` needs a sample here, and a function that reads it as the product does.
"""

from __future__ import annotations

import os
import random
import re
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import astuple, replace
from functools import partial
from pathlib import Path

import pytest
from built import daemon_in
from generators.declarations import all_methods
from memory_store import MemoryStore

from kvorum.api.access.directory.settings import Directory
from kvorum.api.access.files.domains_cfg import RealmConfig
from kvorum.api.access.files.user_cfg import UserConfig
from kvorum.api.declaration import Identity, plain
from kvorum.api.declaration.file_entries import WHOLE_FILE
from kvorum.api.declaration.result_schema import TROUBLE, result_schema
from kvorum.api.tasks.schedule import enabled
from kvorum.api.tasks.scheduler import jobs_of_type
from kvorum.backup.jobs import backup_jobs, coverage
from kvorum.backup.vzdump.defaults import ignored_lines
from kvorum.core import comments, property_string
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.memo import TextMemo
from kvorum.core.options_file import OptionsFile
from kvorum.core.sections import SectionFile
from kvorum.guests.model.config import reading
from kvorum.guests.model.config.document import Document
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.vm_config import VmConfig, cpu_models
from kvorum.guests.operations.vm.images import catalogue
from kvorum.guests.vm.passthrough import mappings
from kvorum.ha.settings import config as ha
from kvorum.host_network.vnets import config as vnet_files
from kvorum.host_network.vnets import forwards as vnet_forwards
from kvorum.host_network.vnets import model as vnet_model
from kvorum.monitoring.metrics import configuration as metric_servers
from kvorum.network.firewall.parse import parse_cluster, parse_guest, parse_host
from kvorum.node.acme import plugins as acme_plugins
from kvorum.notifications.configuration import Configuration
from kvorum.replication.records.config import jobs
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.storage.config import StorageConfig
from kvorum.store import Edit, Member, Membership, Store
from kvorum.store.file_checks import FileChecks

SEED = int(os.environ.get("KVORUM_SEED", "37"))
GUEST = "nodes/{node}/qemu-server/{vmid}.conf"
CONTAINER = "nodes/{node}/lxc/{vmid}.conf"
SAMPLES = {
    "mapping/pci.cfg": "gpu\n\tmap id=10de:2786,iommugroup=14,path=0000:01:00,node=alpha\n\tmdev 1\n"
    "\tdescription rack #2\n\nhba\n\tmap id=1000:0072,path=0000:02:00.0,node=bravo\n",
    "virtual-guest/cpu-models.conf": "cpu-model: avx\n\tflags +avx;+avx2\n\tphys-bits host\n\thidden 0\n"
    "\treported-model Haswell\n",
    "vm-images.cfg": "image: shop\n\ttitle Our shop\n\turl https://192.0.2.5/shop.qcow2\n"
    "\tchecksums SHA256SUMS\n\tcloudinit 0\n\tset bios=ovmf\n\nimage: haos\n\tdisable 1\n",
    "mapping/usb.cfg": "key\n\tmap id=1050:0407,path=1-2,node=alpha\n",
    "mapping/directory.cfg": "media\n\tmap path=/2024,node=alpha\n",
    "storage.cfg": "dir: local\n\tpath /var/lib/vz\n\tcontent images,backup\n\tshared 0\n\n"
    "nfs: nas\n\tserver 192.0.2.5\n\texport /tank\n\tcontent backup\n\tnodes alpha,bravo\n\tdisable 1\n"
    "\tprune-backups keep-last=3\n",
    "datacenter.cfg": "keyboard: de\nmax_workers: 4\nmigration: type=secure\ncrs: ha-rebalance-on-start=1\n",
    "nodes/{node}/config": "startall-onboot-delay: 30\nwakeonlan: 02:00:5E:00:53:01\n",
    "replication.cfg": "local: 100-0\n\ttarget bravo\n\tsource alpha\n\tschedule mon 02:00\n\trate 10\n"
    "\tdisable 0\n\nlocal: 101-0\n\ttarget bravo\n\tdisable 1\n\tpoints 3\n\tcomment rack #2\n",
    "jobs.cfg": "vzdump: nightly\n\tschedule sat 02:00\n\tvmid 100,101\n\tstorage local\n\tnode alpha\n"
    "\tenabled 0\n\tmode snapshot\n\nvzdump: rest\n\tschedule daily\n\tall 1\n\texclude 100\n\tenabled 1\n"
    "\tprune-backups keep-last=2\n\tfleecing enabled=1\n\tperformance max-workers=4\n\n"
    "vzdump: sites\n\tschedule daily\n\tpool web\n\tall 0\n\n"
    "realm-sync: people\n\trealm corp\n\tschedule hourly\n\tscope both\n\tenable-new 0\n",
    "vzdump.cron": "0 2 * * * root vzdump 100 --storage local\n",
    "user.cfg": "user:eva@pve:0:0::::::\ntoken:eva@pve!ci:0:1::\ngroup:admins:eva@pve::\n"
    "pool:web::100,101:local:\nrole:Starter:VM.PowerMgmt:\nacl:1:/:@admins:Starter:\n"
    "acl:0:/:eva@pve:PVEAuditor:\n",
    "domains.cfg": "pve: pve\n\tdefault 1\n\nldap: corp\n\tserver1 192.0.2.7\n\tbase_dn dc=example\n"
    "\tuser_attr uid\n\tmode ldaps\n\tverify 1\n\tcase-sensitive 0\n\tport 636\n",
    GUEST: "memory: 2048\nonboot: 0\nprotection: 1\nscsi0: local:100/vm-100-disk-0.qcow2,backup=0\n"
    "net0: virtio=BC:24:11:00:00:01,link_down=1\nostype: win11\n",
    CONTAINER: "memory: 2048\nonboot: 0\nprotection: 1\nrootfs: local:100/vm-100-disk-0.raw,replicate=0\n"
    "net0: name=eth0,hwaddr=BC:24:11:00:00:01,link_down=1\nunprivileged: 1\n",
    "firewall/cluster.fw": "[OPTIONS]\nenable: 1\n",
    "firewall/{vmid}.fw": "[OPTIONS]\nenable: 1\nipfilter: 1\nradv: 1\n",
    "nodes/{node}/host.fw": "[OPTIONS]\nenable: 0\ntcpflags: 1\n",
    "ha/resources.cfg": "vm: 100\n\tstate stopped\n\tfailback 0\n\nvm: 101\n\tgroup fast\n\tmax_restart 3\n",
    "ha/rules.cfg": "node-affinity: away\n\tresources vm:100\n\tnodes bravo\n\taffinity negative\n"
    "\tstrict 1\n\nresource-affinity: apart\n\tresources vm:100,vm:101\n\taffinity negative\n\tdisable 1\n",
    "ha/groups.cfg": "group: fast\n\tnodes alpha:2,bravo:1\n\trestricted 1\n\tnofailback 0\n",
    "ha/fence.cfg": "device: pdu\n\tnode alpha\n\tagent fence_apc\n\tlevel 2\n\trequired 0\n",
    "notifications.cfg": "smtp: relay\n\tserver 192.0.2.9\n\tfrom-address a@example.com\n"
    "\tmailto-user eva@pve\n\tmode starttls\n\tdisable 0\n\nmatcher: default-matcher\n\ttarget relay\n"
    "\ttarget mail-to-root\n\tmatch-severity error,warning\n\tmode any\n\tinvert-match 0\n",
    "status.cfg": "influxdb: home\n\tserver 192.0.2.20\n\tport 8086\n\tinfluxdbproto https\n\tdisable 1\n"
    "\tverify-certificate 0\n\ngraphite: carbon\n\tserver 192.0.2.21\n\tport 2003\n\tproto tcp\n",
    "sdn/zones.cfg": "vxlan: lab\n\tkvorum-private 1\n\tmtu 1400\n\tpeers 192.0.2.1,192.0.2.2\n\n"
    "vlan: lan\n\tbridge vmbr0\n",
    "sdn/vnets.cfg": "vnet: lab\n\tzone lab\n\ttag 7\n\tisolate-ports 1\n\tkvorum-allow 192.0.2.0/24\n",
    "sdn/subnets.cfg": "subnet: lab-10.7.0.0-24\n\tvnet lab\n\tgateway 10.7.0.1\n\tsnat 1\n"
    "\tdhcp-range start-address=10.7.0.2,end-address=10.7.0.9\n",
    "sdn/forwards.cfg": "forward: tcp-8080\n\tguest 100\n\tto-port 80\n",
    "priv/acme/plugins.cfg": "dns: home\n\tapi cf\n\tdata Q0ZfS2V5PTE=\n\tvalidation-delay 60\n"
    "\tnodes alpha,bravo\n\tdisable 0\n",
    "priv/notifications.cfg": "smtp: relay\n\tpassword hunter2 #3\n",
}
ALWAYS_REPORTED = ("vzdump.cron",)
TEMPLATES = "notification-templates/default/{name}.hbs"
"""These files are free text with tags. They have tests of their own."""
NOT_CHECKED = """
sdn/.running-config sdn/gateways.json sdn/.lock sdn/pve-ipam-state.json sdn/controllers.cfg
sdn/firewall/{name}.fw
firewall/defaults
firewall/consent firewall/trial.json selftest/{name}.json selftest-report.json
corosync.conf priv/known_hosts priv/authorized_keys ceph.conf acknowledged-problems.json openings
authkey.pub authkey.pub.old backup-state.json disk-ids/{vmid} ha/crm_commands
cluster-update.json copies/{vmid} failures.jsonl ha/fence/{node} ha/off/{node} identities/{vmid}
ha/manager_status job-runs.json link-change.json notification-state.json pve-root-ca.pem pve-www.key
mapping/removed removed-nodes.json renamed-nodes.json replicated/{vmid} verified/{vmid} sessions.json
absences/{node} nodes/{node}/waking.json ha/rescued/{vmid} protection-gaps.json
paused-after-restore replaced-disks/{vmid} waivers/{vmid} backup-pins.json backup-removals.json
detached-disks/{vmid}
backup-owners.json backup-news.json
"""
"""The store itself checks corosync.conf, and SSH and Ceph their own files. Only Kvorum writes the others."""
OPEN_VALUES = frozenset(
    {"agent", "flags", "from-address", "reported-model", "server", "server1", "user_attr", "wakeonlan"}
    | {"checksums", "title"}
)
"""The options that name something outside the cluster. No check can know that such a name is mistyped."""
MAY_BE_EMPTY = frozenset({"exclude", "fleecing", "group", "performance", "prune-backups"})
"""The options for which the API accepts an empty value, which means "not set"."""

_LINE = re.compile(r"(?P<indent>\s*)(?P<key>[\w-]+)(?P<separator>:? |:)(?P<value>.*)")
_SPELLINGS = {"0": ("False", "NO", "Off"), "1": ("True", "YES", "On")}


def path_of(template: str) -> str:
    return template.format(node="alpha", vmid=300 if template == CONTAINER else 100)


def _options(options: Mapping[str, str]) -> dict[str, object]:
    def canonical(value: str) -> str:
        return {**dict.fromkeys(property_string.YES, "1"), **dict.fromkeys(property_string.NO, "0")}.get(
            value.lower(), value
        )

    options = {key: value.lower() if key == "schedule" else value for key, value in options.items()}
    return {key: [canonical(part) for part in re.split("[,=]", value)] for key, value in options.items()}


def _jobs(store: Store, text: str) -> object:
    every = {**backup_jobs(store), **jobs_of_type(store, "realm-sync")}
    owners, users = {100: "alpha", 101: "alpha"}, Edit(store).text("user.cfg")
    return {
        id: (job.type, _options(job.options), enabled(job), coverage.covered([job], owners, users))
        for id, job in every.items()
    }


def _users(store: Store, text: str) -> object:
    config = UserConfig.parse(text)
    tables = (config.users, config.groups, config.pools, config.roles)
    return config.grants, [
        {name: replace(each, extra=()) for name, each in table.items()} for table in tables
    ]


def _realms(store: Store, text: str) -> object:
    realms = RealmConfig.parse(text).realms
    return {
        name: (each.type, {**each.api_options(), "mode": each.options.get("mode", "").lower()})
        for name, each in realms.items()
    }, Directory.of(realms["corp"])


def _notifications(store: Store, text: str) -> object:
    config = Configuration.parse(
        *(Edit(store).text(f"{folder}notifications.cfg") for folder in ("", "priv/"))
    )
    return {
        name: (
            entry.type,
            entry.disabled,
            entry.all("target"),
            entry.secrets(),
            {key: str(value).lower() for key, value in _options(entry.section.options).items()},
        )
        for name, entry in (config.targets | config.matchers).items()
    }


def _mappings(kind: mappings.Kind, store: Store, text: str) -> object:
    return mappings.read(kind, text)


def _ha(read: Callable[[ha.HaFile], ha.Found[object]], path: str, store: Store, text: str) -> object:
    return read(ha.HaFile.parse(path, text)).entries


def _networks(kind: vnet_files.Kind, store: Store, text: str) -> object:
    return vnet_model.build(vnet_files.read(lambda path: text if path == kind.file else SAMPLES[path]))


MEANINGS: Mapping[str, Callable[[Store, str], object]] = {
    "storage.cfg": lambda store, text: [
        (each.type, each.id, each.disabled, each.shared, _options(each.options))
        for each in StorageConfig.parse(text).entries
    ],
    "datacenter.cfg": lambda store, text: _options(OptionsFile.parse(text).values),
    "nodes/{node}/config": lambda store, text: OptionsFile.parse(text).values,
    "replication.cfg": lambda store, text: [astuple(job) for job in jobs(store).values()],
    "jobs.cfg": _jobs,
    **{kind.file: partial(_mappings, kind) for kind in mappings.Kind},
    cpu_models.FILE: lambda store, text: cpu_models.parse(text),
    catalogue.FILE: lambda store, text: catalogue.images(text),
    "firewall/cluster.fw": lambda store, text: parse_cluster(text).options,
    "firewall/{vmid}.fw": lambda store, text: parse_guest(text).options,
    "nodes/{node}/host.fw": lambda store, text: parse_host(text).options,
    "user.cfg": _users,
    "domains.cfg": _realms,
    GUEST: lambda store, text: VmConfig.parse(100, text).settings,
    CONTAINER: lambda store, text: ContainerConfig.parse(100, text).settings,
    "ha/resources.cfg": partial(_ha, ha.resources, ha.RESOURCES),
    "ha/rules.cfg": partial(_ha, ha.rules, ha.RULES),
    "ha/groups.cfg": partial(_ha, ha.groups, ha.GROUPS),
    "ha/fence.cfg": partial(_ha, ha.fence_devices, ha.FENCING),
    "status.cfg": lambda store, text: [
        (metric_servers.is_disabled(each), metric_servers.server_of(each, ""))
        for each in metric_servers.entries(metric_servers.parse(text)).values()
    ],
    **{kind.file: partial(_networks, kind) for kind in vnet_files.Kind},
    "sdn/forwards.cfg": lambda store, text: list(vnet_forwards.parse(text)),
    "priv/acme/plugins.cfg": lambda store, text: [
        acme_plugins.usable(acme_plugins.parse(text), "home", node) for node in ("alpha", "bravo")
    ],
    "notifications.cfg": _notifications,
    "priv/notifications.cfg": _notifications,
}


def misspelt(word: str, rng: random.Random) -> str:
    at = rng.randrange(1, len(word)) if len(word) > 1 else 0
    return rng.choice((word[:at] + word[at + 1 :], word[:at] + word[at] + word[at:], f"{word}z"))


def tolerated(line: str) -> Iterator[str]:
    """Yields the spellings of a line that must work without a report."""
    if (match := _LINE.fullmatch(line)) is None:
        return
    if match["key"] not in comments.PROSE | comments.NAMES:
        yield from (f"{line} # bravo first", f"{line}\t#0")
    for flag in re.finditer(r"(?<=[ =])[01]$|^(?:user:[^:]*:|acl:)[01]", line):
        for spelling in _SPELLINGS[flag[0][-1]]:
            yield line[: flag.end() - 1] + spelling + line[flag.end() :]


def mistyped(line: str, rng: random.Random) -> Iterator[str]:
    """Yields the ways in which people mistype a line."""
    if (match := _LINE.fullmatch(line)) is None:
        return
    indent, key, separator, value = match.groups()
    yield line.lstrip() if indent else f"  {line}"
    for other in (key.upper(), key.capitalize(), misspelt(key, rng), key.replace("-", "_"), f'"{key}"'):
        yield f"{indent}{other}{separator}{value}"
    for other in ("=", " = ", ": ", ":", " ", "\t"):
        yield f"{indent}{key}{other}{value}"
    start = f"{indent}{key}{separator}"
    if key not in comments.PROSE:
        yield f"{line} # note"
    if (
        indent and key not in comments.PROSE | MAY_BE_EMPTY and value not in _SPELLINGS
    ):  # a flag alone means 1
        yield start.rstrip()
    is_name = (
        not indent and separator == ": " and key in ("dir", "nfs", "vzdump", "realm-sync", "ldap", "smtp")
    )
    is_name |= key in ("matcher", "node-affinity", "resource-affinity", "device") or line == "group: fast"
    is_name |= key in ("influxdb", "graphite", "cpu-model") or line == "image: shop"
    is_name |= key in ("dns", "api", "vxlan", "vlan") or line == "vnet: lab"
    if is_name or key in comments.PROSE | comments.NAMES | OPEN_VALUES:
        return
    yield from (
        start + other for other in (f'"{value}"', f"'{value}'", f"{value} ; note", f"{value} // note", "²")
    )
    if value in _SPELLINGS:
        yield from (start + other for other in ("flase", "ture", "y", "n", "disabled"))
    for word in re.finditer(r"[A-Za-z][A-Za-z_]+|\b10[01]\b", value):
        if separator == ":" and key != "acl" and ":" not in value[: word.start()]:
            continue  # another name for a new user, group, pool or role
        if key in ("scsi0", "rootfs", "net0") and re.match(r"vm|disk|qcow|raw|eth|BC|100", word[0]):
            continue  # another file, or another MAC address
        if key == "data":
            continue  # other base64, and so another secret
        for other in ("109",) if word[0].isdigit() else (word[0].upper(), misspelt(word[0], rng)):
            yield start + value[: word.start()] + other + value[word.end() :]


@pytest.fixture
async def store() -> MemoryStore:
    members = tuple(Member(name, number, "", True) for number, name in enumerate(("alpha", "bravo"), 1))
    store = MemoryStore("alpha", Membership("home", members, True, 1))
    await store.write("nodes/alpha/qemu-server/101.conf", "memory: 64\n")
    await store.write("firewall/defaults", "0.7\n")
    for template, text in SAMPLES.items():
        await store.write(path_of(template), text)
    return store


def meaning(template: str, store: Store, text: str) -> object:
    try:
        return MEANINGS[template](store, text)
    except (KvorumError, KeyError) as error:
        return error


def test_every_declared_file_has_a_sample_or_is_not_edited_by_hand() -> None:
    unchecked = {file.path for file in CLUSTER_FILES.declared if file.check is None}
    assert {file.path for file in CLUSTER_FILES.declared} - unchecked == {*SAMPLES, TEMPLATES}, (
        "each file with a check needs an entry in SAMPLES in this module"
    )
    assert set(SAMPLES) == {*MEANINGS, *ALWAYS_REPORTED}
    # Below these folders, files without a check are keys, secrets and the nodes' own records.
    unchecked = {path for path in unchecked if not path.startswith(("priv/", "nodes/{node}/"))}
    assert unchecked <= set(NOT_CHECKED.split()), (
        "give the file a check; if nobody edits it, add it to NOT_CHECKED"
    )


@pytest.mark.parametrize("template", MEANINGS)
async def test_a_mistyped_line_works_as_meant_or_is_reported(template: str, store: MemoryStore) -> None:
    print("seed", SEED)
    rng, path, lines = random.Random(SEED), path_of(template), SAMPLES[template].split("\n")
    checks, meant = FileChecks(store, CLUSTER_FILES), meaning(template, store, SAMPLES[template])
    assert checks.problems(path) == () and meant and not isinstance(meant, Exception)
    wrong, tried = [], 0
    for index, line in enumerate(lines):
        fine = list(tolerated(line))
        for changed in (*fine, *mistyped(line, rng), f"{line}\n{line}"):
            text = "\n".join((*lines[:index], changed, *lines[index + 1 :]))
            await store.write(path, text)
            problems, tried = checks.problems(path), tried + 1
            works = meaning(template, store, text) == meant
            is_twice = changed == f"{line}\n{line}" and "\ttarget " in line  # a list may repeat an item
            if (problems or not works) if changed in fine else not (works or problems or is_twice):
                wrong.append((changed, [str(problem) for problem in problems]))
            assert not any("hunter2" in problem.cause for problem in problems)
    assert tried > 20 and not wrong, "\n".join(map(repr, wrong))


@pytest.mark.parametrize("template", MEANINGS)
async def test_a_file_from_a_windows_editor_means_the_same(template: str, store: MemoryStore) -> None:
    path, checks = path_of(template), FileChecks(store, CLUSTER_FILES)
    meant = meaning(template, store, SAMPLES[template])
    for encoding in ("utf-8-sig", "utf-16"):
        await store.write(path, SAMPLES[template].replace("\n", "\r\n").encode(encoding))
        assert (meaning(template, store, Edit(store).text(path)), checks.problems(path)) == (meant, ())


@pytest.mark.parametrize(
    "path", [file.path for file in CLUSTER_FILES.declared if file.lists and file.lists[0].name]
)
async def test_a_list_shows_each_error_in_a_row_or_as_a_warning(
    path: str, store: MemoryStore, tmp_path: Path
) -> None:
    daemon, declared = daemon_in(tmp_path, store), CLUSTER_FILES.find(path)
    checks, rng, lines = daemon.services.get(FileChecks), random.Random(SEED), SAMPLES[path].split("\n")
    assert declared is not None
    lists = [daemon.router.match("GET", each.path) for each in declared.lists if "{" not in each.path]
    hidden, seen = [], set()
    for index, line in enumerate(lines):
        for changed in mistyped(line, rng):
            await store.write(path, "\n".join((*lines[:index], changed, *lines[index + 1 :])))
            problems = [each for each in checks.problems(path) if each.entry]
            if (kind := (index, *((each.entry, each.fatal) for each in problems))) in seen or not problems:
                continue
            seen.add(kind)
            shown = ""
            for match in lists:
                rows, warnings = await daemon.caller.answer(match, Identity("root@pam"), [])
                shown += "\n".join((*warnings, *(row.get(TROUBLE, "") for row in plain(rows))))
            hidden += [(changed, str(each)) for each in problems if str(each) not in shown]
    assert seen and not hidden, "\n".join(map(repr, hidden))


@pytest.mark.parametrize("template", ALWAYS_REPORTED)
async def test_a_file_that_kvorum_does_not_follow_is_reported_however_it_is_spelt(
    template: str, store: MemoryStore
) -> None:
    checks, path = FileChecks(store, CLUSTER_FILES), path_of(template)
    *head, line = SAMPLES[template].splitlines()
    spellings = (f" {line}", f"{line} # x", line.upper(), line.replace(": ", "="), line.replace(" 1", ' "1"'))
    for changed in (line, *spellings, *tolerated(line)):
        await store.write(path, "\r\n".join((*head, changed)))
        assert [problem.line for problem in checks.problems(path)] == [len(head) + 1], changed
    await store.write(path, "# 0 2 * * * root vzdump\nPATH=/bin\n")
    assert checks.problems(path) == ()


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("vzdump-body.txt", "{{#if error}}{{error}}{{/if}}\r\n{{ table guest-table }}", ""),
        ("replica-boot-test-body.html", "\ufeff<b>{{job}}</b>", ""),
        ("vzdump-body.txt", "a\n{{#if error}}\n", "line 2: '{{#if}}' has no end"),
        ("vzdump-body.txt", "{{ tabel guest-table }}", "line 1: 'tabel' is not a helper"),
        ("vzdump-subject.txt", "{{ status }", "line 1: a '{{' has no end"),
        ("fencing-body.txt", "\n\n{{logs}}", "line 3: the variable 'logs' is always empty"),
        ("vzdump-body", "", "line 1: Kvorum does not read this file"),
        ("disk-mail-body.txt", "", "line 1: Kvorum sends no notifications of the type 'disk-mail'"),
    ],
)
async def test_a_mistyped_template_is_reported(
    name: str, text: str, expected: str, store: MemoryStore
) -> None:
    await store.write(path := TEMPLATES.format(name=name), text)
    problems = (await FileChecks(store, CLUSTER_FILES).of_this_node()).get(path, ())
    assert [str(problem)[: len(expected)] for problem in problems] == [expected] * bool(expected)


async def test_a_webhooks_template_and_a_type_that_never_comes_are_reported(store: MemoryStore) -> None:
    hook = (
        "webhook: hook\n\tmethod post\n\turl https://a/{{secrets.a}}\n\theader X: {{titel}}\n\tbody {{/if}}\n"
    )
    await store.write("notifications.cfg", f"{hook}\nmatcher: all\n\tmatch-field exact:type=disk-mail\n")
    problems = FileChecks(store, CLUSTER_FILES).problems("notifications.cfg")
    assert [(each.line, each.entry) for each in problems] == [(4, "hook"), (5, "hook"), (8, "all")]


async def test_the_work_grows_linearly_with_a_template(store: MemoryStore) -> None:
    path, checks = TEMPLATES.format(name="test-body.txt"), FileChecks(store, CLUSTER_FILES)
    work = []
    for count in (30, 120):
        await store.write(path, "".join(f"{{{{#if a{n}}}}}\n{{{{json b}}}}{{{{/if}}}}" for n in range(count)))
        work.append(calls(lambda: checks.problems(path)))
    assert work[1] < 4.4 * work[0]


def test_each_list_of_a_file_declares_the_mark_and_the_entrys_name() -> None:
    results = {method.path: method.result for method in all_methods() if method.verb == "GET"}
    for listed in (listed for file in CLUSTER_FILES.declared for listed in file.lists):
        schema = result_schema(results[listed.path])
        row = schema.get("items", schema)
        assert TROUBLE in row["properties"], f"declare the rows of {listed.path} as Marked"
        assert listed.name in (WHOLE_FILE, *row["properties"]) or len(row["properties"]) == 1, listed.path


def calls(function: Callable[[], object]) -> int:
    """Returns the number of function calls that ``function`` makes."""
    count = 0

    def note(*event: object) -> None:
        nonlocal count
        count += 1

    sys.setprofile(note)
    try:
        function()
    finally:
        sys.setprofile(None)
    return count


def long_texts(sample: str, count: int) -> Iterator[str]:
    """Yields files with many unknown options, many entries, or both entries and rubbish."""
    first = sample.split("\n\n")[0]
    yield sample + "".join(f"k{n:03}: v\n" for n in range(count))
    yield sample + "".join(f"\tk{n:03} v\n" for n in range(count))
    for rubbish in ("", "\nrubbish\n"):
        yield "".join(f"{first.replace(chr(10), f'{n}{chr(10)}', 1)}\n{rubbish}" for n in range(count // 2))


@pytest.mark.parametrize("template", [*SAMPLES, "vzdump.conf"])
async def test_the_work_grows_linearly_with_the_file(template: str, store: MemoryStore) -> None:
    path, checks = path_of(template), FileChecks(store, CLUSTER_FILES)
    checks.problems(path)  # builds the validators

    async def work(text: str) -> int:
        await store.write(path, text)
        TextMemo.clear_all()
        return calls(lambda: checks.problems(path) if template in SAMPLES else ignored_lines(text))

    sample = SAMPLES.get(template, "mode: stop\n")
    for small, large in zip(long_texts(sample, 30), long_texts(sample, 120), strict=True):
        assert await work(large) < 4.4 * await work(small), small[-80:]


@pytest.mark.parametrize(
    ("path", "text", "cause"),
    [
        ("replication.cfg", "local: 100-0\n\ttarget bravo\n\tschedule */90\n", "every 90 minutes"),
        ("jobs.cfg", "vzdump: a\n\tall 1\n\tschedule */48:00\n", "every 48 hours"),
        ("domains.cfg", "pve: pve\n\ttfa type=yubico\n", "Yubico OTP is not supported"),
        ("domains.cfg", "pve: pve\n\ttfa\n", "tfa: it has no value"),
        ("domains.cfg", "pve: pve\n\ttfa off\n", "demands no second factor"),
        ("domains.cfg", f"ad: {'a' * 33}\n\tserver1 a\n\tdomain a.b\n", "refuse the name"),
        ("jobs.cfg", "vzdump: a b\n\tall 1\n\tschedule daily\n", "refuse the name 'a b'"),
        ("jobs.cfg", "realm-sync: a\n\trealm corp\n\tschedule daily\n", "refuse the name 'a'"),
        ("notifications.cfg", "sendmail: x\n\tmailto a@b.example\n\nmatcher: all\n\ttarget x\n", "name 'x'"),
        ("notifications.cfg", "matcher: all\n\ttarget mail-to-root\n\ttarget x\n", "no target 'x'"),
        ("jobs.cfg", "vzdump: a\n\tall 1\n\tschedule daily\n\tfleecing maybe\n", "neither true nor false"),
        ("jobs.cfg", "vzdump: a\n\tall 1\n\tschedule daily\n\tperformance max-workers=0\n", "above 0"),
        (path_of(GUEST), "hookscript: nsa:snippets/a.sh\n", "hookscript: there is no storage 'nsa'"),
        ("jobs.cfg", "vzdump: a\n\tall 1\n\tschedule daily\n\tmaxfiles 2\n", "keep-last=2"),
        ("jobs.cfg", "vzdump: a\n\tall 1\n\tschedule daily\n\tmailto a@@b\n", "not an e-mail address"),
    ],
)
async def test_an_entry_that_works_otherwise_than_it_says_is_reported_and_stays_in_effect(
    store: MemoryStore, path: str, text: str, cause: str
) -> None:
    await store.write(path, text)
    (problem,) = FileChecks(store, CLUSTER_FILES).problems(path)
    assert cause in problem.cause and not problem.fatal


@pytest.mark.parametrize(
    ("schedule", "runs"),
    [
        ("*-02-30", False),
        ("2020-1-1", False),
        ("2100-02-29", False),
        ("2199-1-1", True),
        ("02-29", True),
    ],
)
async def test_an_enabled_job_whose_schedule_has_no_further_day_is_without_effect(
    store: MemoryStore, schedule: str, runs: bool
) -> None:
    checks = FileChecks(store, CLUSTER_FILES)
    for path, job, off in (
        ("jobs.cfg", "vzdump: a\n\tall 1", "enabled 0"),
        ("jobs.cfg", "realm-sync: ab\n\trealm corp", "enabled 0"),
        ("replication.cfg", "local: 100-0\n\ttarget bravo", "disable 1"),
    ):
        await store.write(path, f"{job}\n\tschedule {schedule}\n")
        assert bool(checks.without_effect(path)) != runs
        await store.write(path, f"{job}\n\tschedule {schedule}\n\t{off}\n")
        assert checks.problems(path) == ()


@pytest.mark.parametrize(("source", "runs"), [("", False), ("source alpha", False), ("source bravo", True)])
async def test_a_replication_to_the_guests_own_node_is_without_effect_unless_it_can_be_reversed(
    store: MemoryStore, source: str, runs: bool
) -> None:
    await store.write("replication.cfg", f"local: 100-0\n\ttarget alpha\n\t{source}\n")
    assert bool(FileChecks(store, CLUSTER_FILES).without_effect("replication.cfg")) != runs


@pytest.mark.parametrize("mode", ["LDAPS", "ldasp", "starttls", '"ldaps"', "ldap+tls"])
async def test_a_mistyped_mode_never_turns_a_directorys_encryption_off(store: MemoryStore, mode: str) -> None:
    text = SAMPLES["domains.cfg"].replace("ldaps", mode)
    await store.write("domains.cfg", text)
    if FileChecks(store, CLUSTER_FILES).without_effect("domains.cfg"):
        with pytest.raises(KvorumError, match="the realm's 'mode'"):
            Directory.of(RealmConfig.parse(text).realms["corp"])
    else:
        assert Directory.of(RealmConfig.parse(text).realms["corp"]).urls == ("ldaps://192.0.2.7:636",)


async def test_a_key_without_its_number_gets_the_first_number_as_advice(store: MemoryStore) -> None:
    await store.write("domains.cfg", SAMPLES["domains.cfg"].replace("server1", "server"))
    assert FileChecks(store, CLUSTER_FILES).problems("domains.cfg")[-1].cause.endswith("write 'server1'")


@pytest.mark.parametrize("line", ["afinity negative", "affinity=negative", "affinity Negative", "negative"])
def test_a_mistyped_negative_rule_never_attracts_its_guests(line: str) -> None:
    text = f"node-affinity: away\n\tresources vm:100\n\tnodes bravo\n\t{line}\n"
    found = ha.rules(ha.HaFile.parse(ha.RULES, text))
    assert not found.entries and [(each.line, each.fatal) for each in found.problems] == [(4, True)]


def test_an_edit_keeps_comments_and_every_hash_that_belongs_to_a_value() -> None:
    text = "vzdump: a # ours\n\tnode n1  # n1 is fast\n\tcomment rack #2\n"
    (job,) = SectionFile.parse(text).sections
    assert (job.id, job.options) == ("a", {"node": "n1", "comment": "rack #2"})
    for changed in (job.changed({"node": "n2"}), job.rewritten(("node",), lambda node: "n2")):
        assert "".join(changed.body) == text.replace("node n1", "node n2")
    with pytest.raises(ParameterError, match="would begin a comment"):
        job.changed({"mailto": "a@example.com #2"})
    guest = Document.parse("cipassword: a #b\nide2: local:iso/a #2.iso,media=cdrom # CD\nargs: -name a #b\n")
    assert [each.value for each in guest.settings().values()] == [
        "a #b", "local:iso/a #2.iso,media=cdrom", "-name a #b",
    ]  # fmt: skip


LDAP = "ldap: corp\n\tserver1 192.0.2.7\n\tbase_dn dc=example\n"
GUARDED = [
    ("jobs.cfg", "vzdump: a\n\tall 1\n", "\tschedule daily\n", "enabled 0,remove 0,protected 1"),
    ("jobs.cfg", "realm-sync: ab\n\trealm corp\n", "\tschedule daily\n", "enabled 0,enable-new 0"),
    ("domains.cfg", f"{LDAP}\tuser_attr uid\n\npve: pve\n", "\tdefault 1\n", "tfa type=oath"),
    ("domains.cfg", LDAP, "\tuser_attr uid\n", "tfa type=oath,mode ldaps,secure 1,verify 1"),
    ("domains.cfg", LDAP, "\tuser_attr uid\n", "capath /etc/ca.pem,sslversion tlsv1_3"),
    ("notifications.cfg", "matcher: all\n", "\ttarget mail-to-root\n", "disable 1,invert-match 1"),
    ("notifications.cfg", "sendmail: ops\n", "\tmailto a@example.com\n", "disable 1"),
    ("status.cfg", "graphite: carbon\n\tserver a\n", "\tport 2003\n", "disable 1"),
    ("replication.cfg", "local: 100-0\n\ttarget bravo\n", "\trate 10\n", "disable 1"),
    ("ha/resources.cfg", "vm: 100\n", "\tmax_restart 2\n", "state stopped,failback 0,max_replica_age 60"),
    ("ha/rules.cfg", "node-affinity: home\n\tresources vm:100\n", "\tnodes bravo\n", "strict 1,disable 1"),
    ("ha/groups.cfg", "group: fast\n", "\tnodes bravo\n", "restricted 1,nofailback 1"),
    ("ha/fence.cfg", "device: pdu\n\tnode alpha\n", "\tagent fence_apc\n", "required 1"),
]
"""A file, the text above and below a line, and the lines that switch something off or protect something."""


def near_misses(line: str) -> Iterator[str]:
    key, value = line.split(" ")
    keys = {key.upper(), key.capitalize(), f'"{key}"', key.replace("-", "_"), f"{key}s"}
    for at in range(len(key)):
        before, after = key[:at], key[at + 1 :]
        keys |= {before + after, f"{before}2{after}", before + after[:1] + key[at] + after[1:]}
    yield from (f"\t{other} {value}" for other in sorted(keys - {key}))
    yield from (f"{indent}{key}{other}{value}" for indent in ("\t", "") for other in ("=", " = ", ": ", ":"))
    if opposites := {"enabled 0": "disable 1,disabled,Disabled: yes", "disable 1": "enabled 0,enable=no"}.get(
        line
    ):
        yield from (f"\t{other}" for other in opposites.split(","))


@pytest.mark.parametrize(("path", "above", "below", "lines"), GUARDED)
async def test_a_near_miss_of_a_key_that_switches_off_or_protects_works_and_is_reported(
    store: MemoryStore, path: str, above: str, below: str, lines: str
) -> None:
    checks, wrong = FileChecks(store, CLUSTER_FILES), []
    for line in lines.split(","):
        await store.write(path, text := f"{above}\t{line}\n{below}")
        meant = meaning(path, store, text)
        assert checks.problems(path) == () and not isinstance(meant, Exception)
        for changed in near_misses(line):
            await store.write(path, text := f"{above}{changed}\n{below}")
            reported = {(each.line, each.fatal) for each in checks.problems(path)}
            if meaning(path, store, text) != meant or reported != {(above.count("\n") + 1, False)}:
                wrong.append((changed, [str(each) for each in checks.problems(path)]))
    assert not wrong, "\n".join(map(repr, wrong))


@pytest.mark.parametrize("line", ["node n1", "Mode tls", "sslversions 1.2", "TFA", "secret x", "domain a.b"])
def test_a_line_that_only_resembles_a_protection_locks_nobody_out(line: str) -> None:
    plain_text = f"{LDAP}\tuser_attr uid\n"
    before, after = (
        RealmConfig.parse(text).realms["corp"] for text in (plain_text, f"{plain_text}\t{line}\n")
    )
    assert Directory.of(after) == Directory.of(before) and "tfa" not in after.options


def test_a_near_miss_of_a_guests_protection_protects_it() -> None:
    def is_protected(text: str) -> bool:
        return (
            reading.read(VmConfig.schema, Document.parse(f"memory: 64\n{text}\n")).settings.get("protection")
            == "1"
        )

    lines = [*near_misses("protection 1"), "protected: yes", "Protection: 1"]
    assert [line for line in lines if not is_protected(line)] == []
    others = ["Protection: 0", "#protection: 1\nx", "Protection: 1\nprotection: 0", "x\n[a]\nProtection: 1"]
    assert [text for text in others if is_protected(text)] == []


async def test_the_correct_key_wins_over_a_near_miss(store: MemoryStore) -> None:
    await store.write("jobs.cfg", "vzdump: a\n\tenable 1\n\tenabled 0\n\tall 1\n\tschedule daily\n")
    (problem,) = FileChecks(store, CLUSTER_FILES).problems("jobs.cfg")
    assert not enabled(backup_jobs(store)["a"]) and "unknown and ignored" in problem.cause


@pytest.mark.parametrize("indent", ["\t", ""])
@pytest.mark.parametrize(
    ("path", "api", "above", "line", "below"),
    [
        ("domains.cfg", "/access/domains/pve", "pve: pve\n", "tfa: type=oath", "\tdefault 1\n"),
        ("jobs.cfg", "/cluster/backup/a", "vzdump: a\n\tall 1\n", "enabled: 0", "\tschedule daily\n"),
        ("notifications.cfg", "/cluster/notifications/matchers/all", "matcher: all\n", "disable: 1", ""),
    ],
)
async def test_an_update_keeps_a_near_miss_unless_it_names_the_key(
    store: MemoryStore, tmp_path: Path, indent: str, path: str, api: str, above: str, line: str, below: str
) -> None:
    daemon = daemon_in(tmp_path, store)
    await store.write(path, text := f"{above}{indent}{line}\n{below}")
    await daemon.caller.call(daemon.router.match("PUT", api), Identity("root@pam"), [("comment", "ours")])
    assert Edit(store).text(path) == f"{text}\tcomment ours\n"
    delete = [("delete", line.partition(":")[0])]
    await daemon.caller.call(daemon.router.match("PUT", api), Identity("root@pam"), delete)
    assert Edit(store).text(path) == f"{above}{below}\tcomment ours\n"


@pytest.mark.parametrize(
    ("path", "api"),
    [
        ("datacenter.cfg", "/cluster/options"),
        ("nodes/{node}/config", "/nodes/alpha/config"),
        ("jobs.cfg", "/cluster/jobs/realm-sync/people"),
        ("storage.cfg", "/storage/nas"),
        ("replication.cfg", "/cluster/replication/101-0"),
        ("notifications.cfg", "/cluster/notifications/matchers/default-matcher"),
    ],
)
async def test_a_single_object_shows_its_errors_like_a_list(
    store: MemoryStore, tmp_path: Path, path: str, api: str
) -> None:
    daemon = daemon_in(tmp_path, store)

    async def trouble(user: str = "root@pam") -> str:
        row = await daemon.caller.call(daemon.router.match("GET", api), Identity(user), [])
        return str(plain(row).get(TROUBLE, ""))

    assert await trouble() == ""
    await store.write(path_of(path), f"{SAMPLES[path]}\trubbish 1\n")
    assert (await trouble()).startswith(f"{path_of(path)} line {SAMPLES[path].count(chr(10)) + 1}: ")
    if path == "datacenter.cfg":
        assert await trouble("nobody@pve") == "", "the message quotes the file"
