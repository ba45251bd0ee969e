# Every target installs what it lacks and does nothing when nothing changed (stamps in build/).
## make lab        a cluster of three nodes on this machine, with a running VM (PAGE_PORT=8006)
## make test       the quick tests, the simulations and the stories; needs only Python and Node.js (PYTHON= chooses one)
## make unit       only the quick tests
## make lint       ruff, mypy, the order of the packages; Prettier, tsc and eslint for the page
## make test-system  the system tests, as root; test-page and test-lab run parts of them
## make ci         test as an ordinary user, then lint and test-system; as root
## make soak AREA=store   one folder of tests/soak, as root; without AREA, all of them
## make explore    the areas of tests/soak that have waited longest, with new seeds (MINUTES=120)
## make release-check  what a release must pass, with fixed seeds; takes hours, and resumes (PARTS=)
## make deb        the package, to install on servers
## make repo KEY=NAME   a signed apt repository with that package, in dist/repo (REPO=)
## make iso        an installer image with that package, in dist/; as root
## make release KEY=NAME   the package, the repository, the image and signed checksums, in dist/
## make bench      measurements, each with its baseline
## make generate   commands, API description and their pages, from the declarations
## make screenshots  the pictures in docs/images, from a small cluster in one process
## make clean      remove what was built
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DELETE_ON_ERROR:
MAKEFLAGS += --no-print-directory
# pip compiles no module, so Python must keep the bytecode of those that it uses.
unexport PYTHONDONTWRITEBYTECODE

# The Python of .python-version, or else the system's. Tests run it as other users, so links in root's home are resolved.
SUITS := -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 13))' 2>/dev/null
ifndef PYTHON
PYTHON := $(shell for name in python$(file <.python-version) python3 /usr/bin/python3; do \
  $$name -c 'import os, sys; print(os.path.realpath(sys.executable))' 2>/dev/null && exit; done; echo python3)
endif
BIN := .venv/bin
INSTALL := $(BIN)/pip install --quiet --disable-pip-version-check --no-deps --no-compile
NPM := cd ui && npm
PARALLEL := $(BIN)/pytest --numprocesses auto --dist loadfile
VERSION := $(shell sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml)
DEB := dist/kvorum_$(VERSION)_amd64.deb
ISO := $(DEB:.deb=.iso)
SOURCES := $(shell find src -name '*.py' -o -name '*.json' -o -path 'src/*.bash')
PACKAGING := $(shell find packaging -type f -not -path '*/__pycache__/*')
MANUAL := README.md CHANGELOG.md CONTRIBUTING.md $(shell find docs -name '*.md')
UI := $(shell find ui -name node_modules -prune -o -type f -print)
PAGE := src/kvorum/server/page/index.html src/kvorum/server/manual/index.html
# The lab upgrades from the last release. The package must refuse the one before it.
RELEASED := $(shell tail -n 2 packaging/releases | awk '{ print "build/released/kvorum_" $$1 "_amd64.deb" }')
AREAS := $(sort $(notdir $(patsubst %/,%,$(dir $(wildcard tests/soak/*/test_*.py)))))
# These call the product inside lab machines, only in `make soak`. mypy finds their outdated calls sooner.
MACHINE_SCRIPTS := $(addprefix tests/shared/lab/,held_guests.py lvm_walk.py nas_failover.py paused_on_nas.py storage_walk.py)

# A second lab beside the first: make lab LAB_DIR=/var/tmp/lab PAGE_PORT=8106
PAGE_PORT ?= 8006
LAB := $(BIN)/kvorum lab$(if $(LAB_DIR), --dir $(LAB_DIR))
BENCHES := migration migration_replica migration_snapshots commands memory guests store cluster ha rights backup incremental pbs single_files replication replication_age replication_sync copy_cost routine peers peers_zfs many_jobs wide large_disk large_disk_stalls history wear storage containers container_requests application checks launch firewall networks ceph esxi metrics ui
export KVORUM_LAB_DIR := $(LAB_DIR)

.PHONY: help lab cluster one-node lab-parts lab-nodes lab-guests deb-dependencies deb repo iso release page tools packages requirements
.PHONY: test unit test-unit page-units qemu lint ci test-system test-page test-lab system-tools
.PHONY: soak soak-tools soak-store soak-ha explore release-check test-area generate screenshots bench clean
.DEFAULT_GOAL := help

help:
	@sed -n 's/^## //p' Makefile

# Says within a second what keeps a lab from running on this machine; nothing has to be installed for it.
LAB_CAN_RUN = PYTHONPATH=src $(PYTHON) -c 'import sys; from kvorum.devtools.lab import needs; sys.exit(needs.main())'

# After sudo, the owner of the clone gets root's new files in it, so that `make test` still works without root.
IS_SUDO := $(filter 0:$(shell stat -c %u .),$(shell id -u):$(SUDO_UID))
GIVE_BACK := $(if $(IS_SUDO),trap 'chown -R --from=0 --reference=. .' EXIT;)

# A cluster of three nodes with a running VM; where no lab can run, one node, without root.
lab:
	@$(GIVE_BACK) if $(LAB_CAN_RUN); then $(MAKE) cluster; else \
	  echo "Starting one node instead, without root. It ends with Ctrl-C."; $(MAKE) one-node; fi

# Prints one line for a step with its duration, and logs its output: $(call STEP,line,targets)
LAB_LOG := build/lab.log
STEP = printf '%s ... ' "$(1)"; $(MAKE) $(2) >>$(LAB_LOG) 2>&1 || \
  { echo; tail -n 25 $(LAB_LOG); echo "This step failed. The whole log is in $(CURDIR)/$(LAB_LOG)."; exit 1; } >&2; \
  echo "$$SECONDS s"

cluster:
	@mkdir -p build && : >$(LAB_LOG)
	@$(call STEP,[1/4] Installing Debian's and Python's packages (log: $(LAB_LOG)),tools)
	@$(call STEP,[2/4] Building Kvorum's package and the lab's Debian; the first build takes minutes,--jobs=4 lab-parts)
	@if $(LAB) status >/dev/null 2>&1; then echo "The lab is up already."; $(LAB) status; exit 0; fi; \
	  echo "[3/4] Starting the nodes"; $(LAB) up --page-port $(PAGE_PORT); echo "[3/4] took $$SECONDS s"; SECONDS=0; \
	  echo "[4/4] Creating the cluster and its VM"; $(LAB) demo --start-only; echo "[4/4] took $$SECONDS s"
	@echo "Watch it move round the cluster, with every lost echo counted:  $(LAB) demo"

lab-parts: lab-nodes deb-dependencies page lab-guests deb

lab-nodes lab-guests: lab-%: build/lab-packages build/lab-venv
	$(BIN)/python packaging/lab_caches.py $*

one-node:
	@mkdir -p build && : >$(LAB_LOG)
	@$(call STEP,[1/2] Installing Python's packages (log: $(LAB_LOG)),build/lab-venv)
	@$(call STEP,[2/2] Building the web page and the manual,--jobs=2 page)
	@$(BIN)/kvorum serve --port $(PAGE_PORT) --sample

test: qemu
	@$(MAKE) --jobs=2 build/venv page-units
	$(GIVE_BACK) $(PARALLEL) tests/stories tests/sim tests/unit --no-loadscope-reorder

# If QEMU is still missing afterwards, the tests say what they skip.
qemu:
	@type qemu-system-x86_64 qemu-img &>/dev/null || ((EUID)) || ! type apt-get &>/dev/null || \
	  packaging/install-host-packages test-packages || true

page-units: ui/node_modules/.stamp
	$(NPM) test --silent

unit: build/venv
	$(PARALLEL) tests/unit

test-unit: build/venv
	$(PARALLEL) tests/unit tests/sim

lint: build/venv ui/node_modules/.stamp
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	MYPYPATH=tests/shared $(BIN)/mypy --follow-imports=silent $(MACHINE_SCRIPTS) tests/shared/lab/lab_tools tests/shared/memory_store.py
	$(BIN)/lint-imports
	$(BIN)/python packaging/check_loops.py
	$(NPM) run check

# `make test` comes first, so that it has only what it installs itself.
ci:
	@.ci/as-user make test; echo "make test took $$SECONDS s"
	@$(MAKE) build/system-venv; $(MAKE) --jobs=4 lint lab-parts; echo "The linters and builds took $$SECONDS s"
	@$(MAKE) test-system; echo "The system tests took $$SECONDS s"

# The labs run alone, because their watchdogs have real deadlines. The soak's imports and fixtures are only checked.
test-system: test-lab
	@KVORUM_SOAK=1 $(BIN)/pytest --setup-plan --quiet tests/soak >build/soak-plan.log || { tail -n 60 build/soak-plan.log; exit 1; }
	$(GIVE_BACK) $(PARALLEL) tests/system --ignore=tests/system/lab

test-lab: system-tools
	$(GIVE_BACK) $(BIN)/pytest --numprocesses 2 --dist loadfile --no-loadscope-reorder tests/system/lab

test-page: build/system-venv $(PAGE)
	$(GIVE_BACK) $(PARALLEL) tests/system/page

system-tools:
	@$(LAB_CAN_RUN)
	@$(MAKE) build/system-venv
	@$(GIVE_BACK) $(MAKE) --jobs=4 lab-parts
	@$(GIVE_BACK) $(MAKE) $(lastword $(RELEASED))

# What is made from the declarations of the API's methods.
generate: build/venv
	PYTHONPATH=packaging $(BIN)/python -m generators.generate

deb: $(DEB)

deb-dependencies: build/lab-venv
	$(BIN)/python packaging/node_environment.py

REPO ?= dist/repo
repo: $(DEB) build/lab-packages
	$(BIN)/python packaging/build_repo.py "$(REPO)" "$(KEY)" $(DEB)

iso: $(ISO)

$(ISO): $(DEB) | build/lab-packages build/iso-packages
	$(GIVE_BACK) $(BIN)/python packaging/build_iso.py $(DEB) $@

# The repository's signed index has the checksums of its own files.
release: repo iso
	cd $(dir $(DEB)) && sha256sum $(notdir $(DEB) $(ISO)) >SHA256SUMS && \
	  gpg --yes --local-user "$(KEY)" --armor --detach-sign SHA256SUMS

page: $(PAGE)

screenshots: build/system-venv $(PAGE)
	PYTHONPATH=tests/shared $(BIN)/python tests/shared/page/screenshots.py docs/images

# In this order: the first forms the cluster that the others look at.
bench: soak-tools
	@$(LAB) status >/dev/null 2>&1 || $(LAB) up --page-port $(PAGE_PORT)
	@for name in $(BENCHES); do echo "bench/$$name.py" >&2; $(BIN)/python "bench/$$name.py"; done

soak test-area:
	$(if $(filter-out $(AREAS),$(AREA)),$(error There is no area '$(AREA)'. Set AREA to one of: $(AREAS)))
	@$(MAKE) soak-tools
	@$(GIVE_BACK) failed=; for area in $(or $(AREA),$(AREAS)); do \
	  status=0; KVORUM_SOAK=1 $(BIN)/pytest --timeout=14400 tests/soak/$$area || status=$$?; \
	  ((status < 2)) || exit $$status; ((status == 0)) || failed+=" $$area"; \
	done; [[ -z $$failed ]] || { echo "These areas have failed:$$failed"; exit 1; }

MINUTES ?= 120
explore: soak-tools
	$(GIVE_BACK) $(BIN)/python packaging/explore.py $(MINUTES)

release-check: soak-tools
	$(GIVE_BACK) $(BIN)/python packaging/release_check.py $(PARTS)

soak-tools: system-tools build/soak-packages build/servers/bin/ntfy $(RELEASED)

build/released/kvorum_%_amd64.deb:
	packaging/build-released $*

# Debian 12 has no small S3 server, and no ntfy. Without micromamba, the tests that need them say that they are skipped.
build/servers/bin/ntfy:
	! type micromamba &>/dev/null || micromamba create --quiet --yes --prefix $(CURDIR)/build/servers --channel conda-forge rclone ntfy

# The store alone: its simulation (SEEDS=, FIRST=), then real nodes (KVORUM_FAULTS_SEED= replays a walk).
SEEDS ?= 100000
FIRST ?= 0
soak-store: soak-tools
	$(BIN)/python bench/soak_store.py --seeds $(SEEDS) --first $(FIRST)
	KVORUM_SOAK=1 $(PARALLEL) --timeout=14400 tests/sim -k "test_store_ or test_votes_"
	KVORUM_SOAK=1 $(BIN)/pytest -s tests/soak/store/test_store_{faults,readers,full}.py

# HA's simulation: 100,000 walks of ten simulated minutes (SEEDS=, FIRST=). Then the crossing walk with real
# daemons and guests in one process (WALKS=).
WALKS ?= 20
soak-ha: build/system-venv
	$(BIN)/python bench/soak_ha.py --seeds $(SEEDS) --first $(FIRST)
	KVORUM_SOAK=1 $(PARALLEL) --timeout=14400 tests/sim tests/unit/workflows/rolling_update/test_rolling_steps.py -k "not (test_store_ or test_votes_)"
	KVORUM_SOAK=1 KVORUM_WALK_SEED=$(FIRST) KVORUM_WALK_SEEDS=$(WALKS) $(BIN)/pytest tests/soak/crossing/test_crossing_walk.py

clean:
	rm -rf build dist src/kvorum/server/page src/kvorum/server/manual ui/node_modules .mypy_cache .ruff_cache .pytest_cache .import_linter_cache

requirements:
	packaging/refresh-requirements

packages: build/lab-packages build/system-packages build/soak-packages
	@$(GIVE_BACK) true

tools: build/lab-packages
	@$(MAKE) build/lab-venv

build/%-packages: packaging/%-packages packaging/install-host-packages
	packaging/install-host-packages $*-packages
	@mkdir -p build && touch $@

# One environment grows in three steps: Kvorum, then the extra "dev", then "system".
build/lab-venv: requirements.txt requirements-dev.txt pyproject.toml packaging/requirements-build.txt
	@$(PYTHON) $(SUITS) || ((EUID)) || ! type apt-get &>/dev/null || packaging/install-host-packages <(echo python3-venv)
	@$(PYTHON) $(SUITS) || { echo "$(PYTHON) is not Python 3.13 or newer with venv. Install Python $(file <.python-version), or set PYTHON=."; exit 1; }
	@test -x $(BIN)/pip && $(BIN)/python $(SUITS) || $(PYTHON) -m venv --clear .venv
	$(INSTALL) -r requirements.txt
	$(INSTALL) -r packaging/requirements-build.txt
	$(INSTALL) --no-build-isolation --editable .
	@mkdir -p build && touch $@

build/venv: build/lab-venv
	$(INSTALL) -r requirements-dev.txt
	@touch $@

build/system-venv: build/lab-packages build/system-packages build/venv packaging/requirements-system.txt
	CFLAGS="$(LENIENT)" $(INSTALL) -r packaging/requirements-system.txt
	@touch $@

# GCC 14 takes these warnings in rrdtool for errors.
LENIENT := -O1 -Wno-incompatible-pointer-types -Wno-implicit-function-declaration -Wno-int-conversion

$(DEB): $(SOURCES) $(PACKAGING) requirements.txt pyproject.toml $(MANUAL) $(PAGE) | build/lab-venv
	$(BIN)/python packaging/build_deb.py

ui/node_modules/.stamp: ui/package.json ui/package-lock.json
	@type npm &>/dev/null || { echo "The page is built with Node.js 26 or newer. Install it, with npm."; exit 1; }
	$(NPM) ci --no-audit --no-fund --loglevel=error
	@touch $@

src/kvorum/server/page/index.html: $(UI) ui/node_modules/.stamp
	$(NPM) run build
	@touch $@

src/kvorum/server/manual/index.html: $(MANUAL) $(wildcard docs/images/* packaging/manual/*) packaging/build_manual.py src/kvorum/workflows/pve_import/before_move.py | build/lab-venv
	$(BIN)/python packaging/build_manual.py
