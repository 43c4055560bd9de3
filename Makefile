# The commands of the README and of CONTRIBUTING.md. Each installs what it needs.

SHELL := /bin/bash

# Arguments that `make run` passes to hearthd, such as ARGS="-n 0.0.0.0 -s rocksdb:/var/lib/hearth".
# `make compare` passes them to scripts/measure/compare.py, such as ARGS="--only targets", and `make breadth`
# and `make test-deploy` to their scripts.
ARGS ?=
# The port of the first node of `make cluster`.
PORT := 9090
# What `make wheel` and `make dist` build for: Linux on x86_64 or aarch64, or windows.
ARCH := $(shell uname -m)
# `make install` copies the programs into PREFIX/bin.
PREFIX := /usr/local

.PHONY: run cluster build install test test-ci test-full test-search test-repeat test-deploy test-platforms lint docs compare breadth wheel dist help

# Both packages also for one program, so that their dependencies are compiled with the same features, once.
BUILD := scripts/cargo.sh build --release --locked --package hearth-node --package hearth-cli

run: ## Build hearthd, and run a name server on localhost:9090; ARGS="..." are its options
	@scripts/build/check_port.sh $(ARGS)
	scripts/setup.sh build
	$(BUILD) --bin hearthd
	@exec "$$(scripts/build/target_dir.sh)/release/hearthd" $(ARGS)

cluster: build ## Build, and run three nodes on this machine until Ctrl-C; PORT=19090 moves their ports
	@exec scripts/cluster.sh $(PORT)

build: ## Build hearthd and nsctl, optimised, into target/release
	scripts/setup.sh build
	$(BUILD)

install: build ## Build, and copy both programs into /usr/local/bin or PREFIX/bin, with sudo if that needs it
	@bin="$(DESTDIR)$(PREFIX)/bin"; command=(install "$$(scripts/build/target_dir.sh)"/release/{hearthd,nsctl} "$$bin"); \
	echo "$${command[*]}"; { [ -d "$$bin" ] || install -d "$$bin"; } 2> /dev/null || sudo install -d "$$bin" || exit; \
	"$${command[@]}" 2> /dev/null || sudo "$${command[@]}"

test: ## Unit and integration tests with the real Pyro4 and Pyro5, the Python client, a short fault run; BUSY=8 adds load, CORES=64 imitates cores
	scripts/setup.sh test
	scripts/test/run.sh quick

test-ci: ## What .ci/run adds: fixed scenarios, the browser, cluster apply, the upgrade from the last release
	scripts/setup.sh ci
	scripts/test/run.sh ci

test-full: ## The rest: packages, older releases, models, mutants, every fault, fuzzing, the search; PARTS="...", TESTS=FILTER or PYTESTS=NAME picks some
	scripts/setup.sh full
	scripts/test/run.sh full

test-search: ## Search for faults with new seeds for MINUTES=20, beside BUSY=2 busy loops
	scripts/setup.sh repeat
	scripts/test/search.sh

test-repeat: ## Look for flaky tests: run them TIMES=10 times; TESTS=FILTER or PYTESTS=NAME picks some, BUSY=2 adds load
	scripts/setup.sh repeat
	scripts/test/run.sh repeat

test-deploy: ## Follow the manual under systemd, Docker and Kubernetes in an emulated machine; needs root; ARGS=docker runs one part
	scripts/setup.sh deploy
	@exec scripts/deploy/run.py $(ARGS)

test-platforms: ## Lint both programs for Windows and test their wheel under Wine; lint and link them for macOS
	scripts/setup.sh platforms
	scripts/release/windows.sh clippy
	scripts/release/windows.sh test
	scripts/release/all.sh wheel windows
	scripts/platforms/wine.sh "$$(ls -t "$$(scripts/build/target_dir.sh)"/wheels/*-win_amd64.whl | head -n 1)"
	scripts/platforms/macos.sh

lint: ## rustfmt, clippy, rustdoc, ruff, mypy, shellcheck, ESLint, actionlint and ansible-lint
	scripts/setup.sh lint
	scripts/test/lint.sh

docs: ## Build the manual as a site into target/site; fails on a broken link or an undocumented Python name
	scripts/setup.sh docs
	PATH="$${HEARTH_VENV:-$${XDG_CACHE_HOME:-$$HOME/.cache}/hearth/venv}/bin:$$PATH" python -B scripts/docs/build.py
	@echo "To read it with search: python3 -m http.server --bind localhost --directory target/site"

compare: build ## Measure Hearth beside ZooKeeper, etcd and Pyro, and print the tables of docs/internals/performance.md
	scripts/setup.sh compare
	@exec scripts/measure/compare.py --programs "$$(scripts/build/target_dir.sh)/release" $(ARGS)

breadth: build ## Time each job through each interface beside Pyro's name servers, and print the worst ratios first
	scripts/setup.sh test
	@exec "$$(scripts/test/find.sh python)" -B scripts/measure/breadth.py --programs "$$(scripts/build/target_dir.sh)/release" $(ARGS)

wheel: ## Build the Python wheel for glibc 2.28 into target/wheels; ARCH=aarch64 for Arm, ARCH=windows for Windows
	scripts/setup.sh wheel $(ARCH)
	scripts/release/all.sh wheel $(ARCH)

dist: ## Build wheel, sdist, Debian package, archive, SBOM and checksums into target/dist; ARCH=aarch64 or ARCH=windows
	scripts/setup.sh dist $(ARCH)
	scripts/release/all.sh dist $(ARCH)

help: ## List these targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-14s %s\n", $$1, $$2 }' Makefile
