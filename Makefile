# make up         a Kubernetes cluster (kind) with the operator, a Kafka cluster and a topic (OTTLA_PROFILE=release: for measuring)
#                 STORE=1 adds MinIO and a tiered topic, and needs micromamba
#                 CONNECT=1 adds a Kafka Connect worker and a pipeline
#                 CLUSTER=name PORT=32292 creates another cluster, on that port (30000 to 32764) and the next three
# make down       removes the cluster (another one: make down CLUSTER=name), and stops an idle Docker that Ottla started
# make run        one broker without Kubernetes, on port 9092, data in ./data
# make check      rustfmt, clippy and the unit tests; needs only Rust and a C compiler
# make test-crate CRATE=log  one crate's tests of the fast tier, compiled incrementally (FILTER=text: only those with that in their name)
# make test       the linters and the fast tier of the tests; CI runs this
# make test-full  all tests, except the shards that have passed with the same inputs (SUITE=e2e: one suite; docs/dev/testing.md lists them)
# make shards     lists the shards of make test-full
# make conformance  Apache Kafka's integration tests against the broker (SUITE=core, clients or tools)
# make soak       all features together on kind, under load and faults (MINUTES=60 SEED=1; docs/dev/soak.md)
# make lint       the linters alone
# make docs       the manual as a website with search, in target/docs
# make reference  regenerates the pages of docs/reference from the CRDs, the chart, the source and the binaries
# make bench      three nodes with mTLS: Ottla, Apache Kafka and the floor (BENCH=--quick: a smoke test)
#                 make bench-single compares single plaintext nodes
# make bench-targets  checks the times that make test-full recorded for this source (BENCH=--require-all: none may be missing)
# make parity     searches for loads under which Ottla is worse than Apache Kafka (CASES=1-40; bench/parity.md)
# make binaries   the optimized binaries that make test-full and make soak use; BUILT=1 then keeps those two from compiling them
# make pgo        the binaries of a release in target/pgo: the broker with profile-guided optimization and LTO (docs/dev/pgo.md)
# make images     the images, from the binaries that cargo builds
# make release    the images as archives, with bills of materials, the chart and the kubectl plugin (docs/dev/releases.md)
#                 PGO_PROFILE=file reproduces a release with its profile, and PGO_PROFILE=none skips the training
# make test-release  the suites blackbox and cluster on the binaries of make release or make pgo (TIER=fast: only the fast tier)
# make publish    pushes and signs what make release wrote (REGISTRY=host/path COSIGN_KEY=file)
# make advisories checks the dependencies against the RustSec database, which it downloads
# make fuzz-build compiles the fuzz targets, without instrumentation
# make clean      removes what the above leave in this directory

TARGET  := $(or $(CARGO_TARGET_DIR),target)
VERSION := $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
MDBOOK  := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/ottla/mdbook
# Other tools use this name too, so only the command line can choose a cluster.
IGNORED_CLUSTER := $(if $(filter environment,$(origin CLUSTER)),$(filter-out ottla,$(CLUSTER)))
CLUSTER := ottla
PORT    := 32092
TIER    := full
RELEASE_IMAGES := broker dev operator tools
# Includes the toolchains that tools/prerequisites.sh installs.
export PATH := $(shell bash -c '. tools/toolchains.sh && echo "$$PATH"')

.PHONY: up down run check test-crate test test-full shards conformance soak bench bench-single bench-targets parity lint docs reference binaries pgo images release test-release publish advisories fuzz-build clean

up:
	@kind/up.sh "$(TARGET)" $(VERSION) "$(CLUSTER)" "$(PORT)" "$(KIND_PATCHES)"

down:
	$(if $(IGNORED_CLUSTER),$(error CLUSTER=$(IGNORED_CLUSTER) is set in the environment. Name the cluster to delete: make down CLUSTER=NAME))
	kind/down.sh "$(CLUSTER)"

run:
	tools/prerequisites.sh build
	cargo run --release --locked --bin ottla-broker

check:
	tools/prerequisites.sh check
	tools/check.sh

test-crate:
	@tools/prerequisites.sh build
	@TARGET="$(TARGET)" tools/test-crate.sh "$(CRATE)" "$(FILTER)"

test:
	TARGET="$(TARGET)" VERSION=$(VERSION) tools/test.sh fast "$(SUITE)"

test-full:
	TARGET="$(TARGET)" VERSION=$(VERSION) tools/test.sh full "$(SUITE)"

shards:
	@tier=full bash -c '. tools/suites.sh && printf "%s\n" $$(all_shards)'

conformance:
	tools/prerequisites.sh test
	cargo build --release --locked --bin ottla-broker
	tests/conformance/run.sh $(TARGET)/release/ottla-broker $(TARGET)/conformance "$(SUITE)"

soak:
	tests/soak/run.sh "$(TARGET)" $(VERSION) $(MINUTES:%=--minutes=%) $(SEED:%=--seed=%) $(SPACING:%=--spacing=%) $(SABOTAGE:%=--sabotage=%)

bench: BENCH_COMMAND = production --floor
bench-single: BENCH_COMMAND = run
bench bench-single:
	tools/prerequisites.sh lint
	cargo build --release --locked --bin ottla-broker --bin ottla-bench
	$(TARGET)/release/ottla-bench $(BENCH_COMMAND) --peers "$$(tests/setup.sh)" --output $(TARGET)/bench-results --disk $(TARGET)/bench-data $(BENCH)

bench-targets:
	tools/prerequisites.sh lint
	TARGET="$(TARGET)" tools/bench-targets.sh $(BENCH)

parity:
	tools/prerequisites.sh parity
	cargo build --release --locked --bin ottla-broker --bin ottla-bench
	"$(TARGET)/release/ottla-bench" parity --peers "$$(tests/setup.sh)" --output "$(TARGET)/parity" --disk "$(TARGET)/bench-data" $(BENCH) $(CASES)

lint:
	tools/prerequisites.sh lint
	TARGET="$(TARGET)" tools/lint.sh

docs:
	tools/prerequisites.sh docs
	tools/install-tool.sh mdbook 0.5.2 "$(MDBOOK)"
	"$(MDBOOK)/bin/mdbook" build docs --dest-dir "$(abspath $(TARGET))/docs"

reference:
	tools/prerequisites.sh lint
	cargo build --profile quick --locked --bin ottla-broker --bin ottla-operator --bin ottla-tools
	"$$(tests/setup.sh)/venv/bin/python" tools/docs/reference.py "$(TARGET)/quick"

binaries:
	tools/prerequisites.sh lint
	cargo build --release --locked $(addprefix --bin=ottla-,broker operator tools verify bench wire-generator)

pgo:
	tools/prerequisites.sh pgo
	tools/pgo/build.sh "$(TARGET)" broker operator tools verify bench

images:
	tools/prerequisites.sh images
	kind/engine.sh
	tools/images.sh $(TARGET) $(VERSION)

# OTTLA_COMMIT recompiles binaries that an earlier commit has built, so that all report this one.
release:
	tools/prerequisites.sh release
	kind/engine.sh
	OTTLA_COMMIT=$$(tools/commit.sh) OTTLA_PROFILE=pgo tools/images.sh $(TARGET) $(VERSION) $(RELEASE_IMAGES)
	tools/check-image-size.sh $(RELEASE_IMAGES:%=ottla-%:$(VERSION))
	USED_PGO_PROFILE=$(TARGET)/pgo/ottla-broker.profdata tools/release.py $(VERSION) $(TARGET)/ottla-$(VERSION)

# It builds only the load generator, so that it tests the very binaries that were released.
test-release:
	@test -x "$(TARGET)/pgo/ottla-broker" || { echo "$(TARGET)/pgo has no broker. Run: make release, or make pgo" >&2; exit 1; }
	"$(TARGET)/pgo/ottla-broker" --version
	tools/prerequisites.sh test
	tools/pgo/build.sh "$(TARGET)" verify
	BUILT=1 OTTLA_PROFILE=pgo TARGET="$(TARGET)" VERSION=$(VERSION) tools/test.sh $(TIER) "$(or $(SUITE),blackbox cluster)"

publish:
	tools/publish.sh $(VERSION) "$(TARGET)/ottla-$(VERSION)"

advisories:
	tools/prerequisites.sh build
	bash -c '. tools/checks.sh && cargo_deny check advisories'

fuzz-build:
	tools/prerequisites.sh fuzz
	cargo build --locked --manifest-path fuzz/Cargo.toml --target-dir "$(TARGET)/fuzz"

clean:
	cargo clean
	rm -rf data
