# The few commands a newcomer needs. Every other job is a subcommand of `cargo xtask` (see `cargo xtask help`).
.PHONY: demo demo-down test test-long test-long-small image lint docs screenshot check

demo: ## two real clusters and a machine that share documents through an outage
	@sh xtask/src/prerequisites.sh demo
	@echo "Two real Kubernetes clusters on this machine and a node outside, which share documents through an outage."
	@echo "The first run compiles Peat, and without micromamba Kubernetes too, which takes minutes. Later runs are much shorter."
	@cargo xtask demo

demo-down: ## takes the demo's clusters down again
	@cargo xtask demo-down

test: ## everything but the long tests, with one summary at the end
	@sh xtask/src/prerequisites.sh test
	@sh xtask/src/dependencies/copy.sh
	@cargo xtask test

check: ## for contributors: format, lints, and the tests that need neither root nor a cluster
	@cargo xtask test --only format --only imports --only statements --only scripts --only lints --only generated --only unit

screenshot: ## replaces the README's picture of the dashboard, from an example fleet in a real API server
	PEAT_SCREENSHOT=$(CURDIR)/docs/images/dashboard.png cargo xtask test --only control-plane --filter page_has_its_order

test-kind: ## the suites that need Kubernetes, on three nodes of kind; PEAT_KIND_VERSION chooses its version
	PEAT_CLUSTER=kind cargo xtask test $(REPEAT) --only pods --only chart --only control-plane

# The parts of `test-long`. Each is a job of .github/workflows/nightly.yml.
LONG = test-all test-node-faults test-pod-faults test-many-sites test-voyage test-simulator test-newest-kubernetes \
  test-kind test-oldest-kind test-cgroup2 test-newest-postgres test-release
.PHONY: $(LONG)

# Their sizes, as in `make test-long SOAK=10m`.
SOAK = 1h
KILLS = 1000
CHAOS_SECONDS = 600
VOYAGE_SECONDS = 3600
STORE_STEPS = 100
NODES = 1000
SITES = 200
SEEDS = 200
MISHAP_SEEDS = 2000
FLEET_SEEDS = 20
# The seeds of the models of lists, as a percentage of those in `make test`.
MODEL_PERCENT = 800
FLIPS = 1000
# The parts for other Kubernetes versions and for a release repeat the suites of `test-all`: with this flag, whole.
REPEAT = --long

test-long: ## hours of tests; a part that fails does not stop the others
	$(MAKE) --keep-going --jobs=1 $(LONG)

test-long-small: ## each part of `test-long` once, at small sizes
	$(MAKE) test-long SOAK=2m KILLS=50 FLIPS=60 CHAOS_SECONDS=60 STORE_STEPS=10 NODES=100 SITES=20 SEEDS=5 MISHAP_SEEDS=50 \
	  FLEET_SEEDS=3 VOYAGE_SECONDS=0 MODEL_PERCENT=100 REPEAT=

test-all: ## `make test` with the long tests
	cargo xtask test --long

test-node-faults: ## many kills of nodes, and a soak
	PEAT_KILLS=$(KILLS) cargo xtask test --only nodes --filter killed::
	PEAT_FLIPS=$(FLIPS) cargo xtask test --filter flipped_bit_costs
	PEAT_FAULT_RUNS=$(KILLS) cargo xtask test --only nodes --filter go_library_have_no_data_race
	cargo xtask soak --for $(SOAK)

test-pod-faults: ## chaos in a cluster, random edits of stores, and the time of an uninstall
	PEAT_CHAOS_SECS=$(CHAOS_SECONDS) cargo xtask test --only pods --filter chaos::
	PEAT_STORE_STEPS=$(STORE_STEPS) cargo xtask test --only pods --filter store_faults::
	cargo xtask test --only pods --filter uninstall_takes

test-many-sites: ## a hub with hundreds of sites
	PEAT_DELIVERY_SITES=$(NODES) cargo xtask test --only control-plane --filter many_sites
	PEAT_SITES=$(SITES) cargo xtask test --only control-plane --filter all_sites_are_back

test-voyage: ## the whole product, from 753cf511 to this build, through mishaps
	PEAT_VOYAGE_SECS=$(VOYAGE_SECONDS) cargo xtask test --only pods --filter voyage::

test-simulator: ## new seeds and large meshes
	PEAT_FLEET_SEEDS=$(FLEET_SEEDS) cargo xtask test --only unit --filter all_machines_end
	PEAT_SIM_SEEDS=$(MODEL_PERCENT) cargo xtask test --only unit --filter ::model::
	cargo xtask sim --seeds $(SEEDS)
	cargo xtask sim --seeds $(SEEDS) --files --nodes 8
	cargo xtask sim --seeds 5 --calm --nodes 50
	cargo xtask sim --seeds 1 --gossip --nodes $(NODES)
	cargo xtask sim --seeds $(SEEDS) --thin --nodes 8
	cargo xtask sim --seeds $(SEEDS) --mixed --nodes 8
	cargo xtask sim --seeds $(SEEDS) --parts --nodes 8
	cargo xtask sim --seeds $(SEEDS) --combined --nodes 4
	cargo xtask sim --seeds $(MISHAP_SEEDS) --first-seed 0 --mishaps --nodes 3

test-newest-kubernetes: ## the suites that need Kubernetes, on the version that Go compiles
	PEAT_KUBERNETES=compiled cargo xtask test $(REPEAT) --only pods --only chart --only control-plane

test-oldest-kind: ## `make test-kind` on the oldest Kubernetes that the operator supports
	$(MAKE) test-kind PEAT_KIND_VERSION=1.33.4

test-cgroup2: ## sidecar injection and the agent on cgroup v2, in an emulated virtual machine
	cargo xtask cgroup2

# The server runs as `nobody`, who cannot read the cache of root.
test-newest-postgres: ## the bridge with PostgreSQL 18 from conda-forge
	dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && chmod 755 "$$dir" && export PEAT_POSTGRES="$$dir/env" \
	  && micromamba create --yes --quiet --prefix="$$PEAT_POSTGRES" --channel=conda-forge postgresql=18 \
	  && cargo xtask test --filter 'mesh_bridge: import::' && cargo xtask test --filter 'mesh_bridge: export::'

test-release: export PEAT_RELEASE = $(CURDIR)/target/test-release
test-release: ## makes a release of this build, installs it as the manual says, and runs the suites on its images
	cargo xtask test --only build
	rm -rf "$$PEAT_RELEASE"
	# Without an engine to talk to, kind gets one of its own, whose network has no way out.
	DOCKER_HOST=unix:///none cargo test --locked --workspace --features peat-tests/real-pods,peat-cluster/real-pods,kubectl-peat/real-pods,peat-store/fail-points --test release manual_
	cargo xtask test $(REPEAT) --only pods
	cargo xtask test --only workloads --filter of_the_compose_file

lint: ## format, lints, and the links in comments
	@cargo xtask test --only format --only lints --only rustdoc

docs: target/site-venv/installed ## the manual as a site in target/site; fails on a broken link
	PYTHONDONTWRITEBYTECODE=1 target/site-venv/bin/mkdocs build --strict
	@echo "Open target/site/index.html in a browser."

target/site-venv/installed: packaging/site/requirements.txt
	python3 -m venv --clear $(@D)
	$(@D)/bin/python -m pip install --quiet --require-hashes -r $<
	touch $@

image: ## the images of operator, node and relay with Docker, for clusters that pull from a registry
	docker build --target operator -t peat-operator:dev .
	docker build --target node -t peat-node:dev .
	docker build --target relay -t peat-relay:dev .
