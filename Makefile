# The commands of the project; `make help-all` lists them. Go and make are enough to
# build, test and run the demo. The linters are fetched through the Go module proxy.

GO          ?= go
# What the programs and the package call themselves. Only the command line overrides it: VERSION is common in environments.
VERSION     := $(shell scripts/version)
# Where the programs and the package are built, and where `make install` puts its files: below DESTDIR/PREFIX.
BIN         = bin
DIST        = dist
PREFIX      ?= /usr/local
# The linters' versions are fixed, so that a new release of one breaks nobody's build.
STATICCHECK ?= honnef.co/go/tools/cmd/staticcheck@v0.8.2
DEADCODE    ?= golang.org/x/tools/cmd/deadcode@v0.54.0
APIDIFF     ?= golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f
# The release with whose Go API the documented packages must be compatible: 0.5.0.
API_RELEASE = ba70df058d4e864db48a07eb5f62ba700c6c31e1
# How long `make fuzz` spends on each target.
FUZZTIME    ?= 10s
# How long `make test-saturation` keeps the CPUs busy.
SATURATION  ?= 20m
# How many seeds `make chaos` runs at a time, and how many faults each has.
PARALLEL    = 3
EPISODES    = 2
# With MESH=1, each seed of `make chaos` has a mesh and a distant witness.
MESH        =
# The tests that `make test-vm` runs, as a pattern for `go test -run`; empty selects all.
RUN         =

# Static binaries: no C library, no paths of the machine that built them, no debug information. scripts/test has the same flags.
COMPILE = -trimpath -gcflags=all=-dwarf=false
# The compiler allocates much and keeps little, so fewer garbage collections save a fifth of its time.
GOBUILD = GOGC=400 GOMEMLIMIT=1GiB CGO_ENABLED=0 $(GO) build $(COMPILE) -buildvcs=false -ldflags "-s -w -X incusd/internal/shared/buildinfo.version=$(VERSION)"
# With the same settings, other go commands reuse the packages that GOBUILD compiles.
STATIC  = CGO_ENABLED=0 GOFLAGS="$$($(GO) env GOFLAGS) $(COMPILE)"

.DEFAULT_GOAL := help
.PHONY: help help-all build install uninstall package check test test-long test-tools test-vm lint apidiff deadcode fuzz histories intent liveness rollouts random chaos failures test-arm64 test-failover test-oci test-overload test-recipes test-saturation test-sites bench demo demo-stop docs clean

# Prints the targets whose names match a regular expression, with their descriptions.
describe = awk -F ':.*\#\# ' '/^($(1)):.*\#\# /{printf "  make %-15s %s\n", $$1, $$2}' Makefile

help:
	@for target in demo demo-stop build check package; do $(call describe,'$$target'); done
	@echo; echo "make help-all also lists the targets for installation, the full test suites and benchmarks."

help-all:
	@$(call describe,[a-z-]+)

build: ## build bin/incusd and bin/incus
	$(GOBUILD) -o "$(BIN)/" ./cmd/incusd ./cmd/incus

# Under sudo there is often no go; then what was built before is installed.
BUILT   = $(if $(shell command -v $(GO)),build)
INSTALL = BIN="$(BIN)" DESTDIR="$(DESTDIR)" PREFIX="$(PREFIX)" scripts/install

install: $(BUILT) ## install programs, units, manual pages and completions below PREFIX (/usr/local)
	@$(INSTALL)

uninstall: $(BUILT) ## remove these files again, and keep all data
	@$(INSTALL) remove

HOSTARCH = $(shell $(GO) env GOHOSTARCH)

# A package for another architecture gets its own directory, so that dist/incusd_*.deb names a single file.
package: ## build Debian packages for amd64 and arm64 in dist/; GOARCH=ARCH builds only that one
ifdef GOARCH
	@$(MAKE) --no-print-directory package-$(GOARCH)
else
	@$(MAKE) --no-print-directory package-$(HOSTARCH)
	@for arch in $(filter-out $(HOSTARCH),amd64 arm64); do $(MAKE) --no-print-directory package-$$arch DIST="$(DIST)/$$arch" || exit; done
endif

# The programs write their own manual pages and completions, so a package for another architecture also needs those of this host.
package-%: CROSSBIN = $(if $(filter-out $(HOSTARCH),$*),$(BIN)/$*)
package-%:
	GOARCH=$(HOSTARCH) $(GOBUILD) -o "$(BIN)/" ./cmd/incusd ./cmd/incus
	$(if $(CROSSBIN),GOARCH=$* $(GOBUILD) -o "$(CROSSBIN)/" ./cmd/incusd ./cmd/incus)
	@BIN="$(BIN)" CROSSBIN="$(CROSSBIN)" GOARCH=$* DIST="$(DIST)" VERSION="$(VERSION)" scripts/package

# The build comes first, or the two go commands of the tests would each compile the same packages.
check: format build ## build, and run the quick tests and the format check; make test runs the full suite
	@scripts/test-tools check
	GO="$(GO)" scripts/test quick

.PHONY: test-programs
test-programs:
	scripts/test-tools

test-tools: test-programs ## install the tools and Debian systems that some tests need (Debian, as root)
	scripts/test-roots bookworm trixie
	scripts/incus-root || [ "$$CI" != true ]
	scripts/web install || [ "$$CI" != true ]

test: ## run all tests except those of test-long and test-vm, and list the skipped ones; RACE=1 adds the race detector
	@GOGC=400 $(MAKE) --no-print-directory -j2 test-programs build test-compile
	GO="$(GO)" INCUS_BIN_DIR="$(CURDIR)/bin" scripts/test

# On a new machine, this uses the CPUs while test-programs downloads.
.PHONY: test-compile
test-compile:
	GO="$(GO)" scripts/test compile

test-long: test-tools build ## run the long tests: fault matrices, long scenarios, old releases, the package, Incus's client
	GO="$(GO)" INCUS_BIN_DIR="$(CURDIR)/bin" scripts/test long

test-vm: test-tools ## test in QEMU guests; RUN=PATTERN selects, VM_KEEP=1 keeps them up, VM_SUITE=bookworm is Debian 12
	scripts/test-tools vm
	$(STATIC) $(GO) test -tags vm -count=1 -v -timeout 8h ./test/vm -run '$(value RUN)'

.PHONY: format
format:
	@unformatted=$$(gofmt -l $$($(GO) list -tags vm -f '{{.Dir}}' ./...)); \
	if [ -n "$$unformatted" ]; then echo "gofmt -w is due for:"; echo "$$unformatted"; exit 1; fi

lint: format ## go vet, gofmt, staticcheck, shellcheck, and the types and style of the web interface
	$(STATIC) $(GO) vet -tags vm ./...
	$(STATIC) $(GO) run $(STATICCHECK) -tags vm ./...
	scripts/test-tools lint
	shellcheck $$(grep -rlE '^#!.*sh$$' .ci scripts packaging)
	scripts/web lint

apidiff: ## check that the Go API of the documented packages is compatible with 0.5.0; needs the git history
	$(STATIC) GO="$(GO)" scripts/apidiff $(APIDIFF) $(API_RELEASE)

deadcode: ## name functions that nothing reaches
	$(GO) run $(DEADCODE) -tags vm -test ./...

fuzz: ## fuzz each target for FUZZTIME (10s)
	GO="$(GO)" FUZZTIME="$(FUZZTIME)" scripts/fuzz

histories: build ## check histories under faults that no run has had yet
	INCUS_BIN_DIR="$(CURDIR)/bin" HISTORIES_SEED=$$(date +%s) HISTORIES_RUNS=20 $(GO) test ./test/histories -count=1 -v -timeout 30m

intent: ## check that each wanted container runs or is reported, under random commands and faults; SEEDS=7,100-199 selects the runs
	INTENT_SEEDS=$(or $(SEEDS),1-1000) GOGC=400 $(STATIC) $(GO) test ./internal/clustertest/intent -run EachWanted -count=1 -timeout 24h

liveness: ## check that a cluster recovers by itself from overlapping faults; SEEDS=7,100-199 selects the runs
	LIVENESS_SEEDS=$(or $(SEEDS),1-1000) $(STATIC) $(GO) test ./internal/clustertest/faults -run OverlappingFaults -count=1 -timeout 24h

rollouts: ## run rolling reboots and upgrades under faults, and drills of the doctor's predictions; SEEDS=7,100-199 selects the runs
	ROLLOUT_SEEDS=$(or $(SEEDS),1-1000) DRILL_SEEDS=$(or $(SEEDS),1-100) GOGC=400 $(STATIC) \
		$(GO) test ./internal/clustertest/rollouts -run 'SurviveFaults|PredictsTheLoss' -count=1 -timeout 24h

random: ## interleave disasters and container operations; SEEDS=7,100-199 selects the runs
	RANDOM_SEEDS=$(or $(SEEDS),1-200) $(GO) test ./test/random -run TestMarkersSurvive -count=1 -v -timeout 24h

chaos: build ## run databases in real containers under random commands and faults; SEEDS=7,100-199 selects the runs; needs root
	INCUS_BIN_DIR="$(CURDIR)/bin" CHAOS_SEEDS=$(or $(SEEDS),1-50) CHAOS_EPISODES=$(EPISODES) CHAOS_MESH=$(MESH) \
		$(GO) test ./test/hosts -run TestChaos -count=1 -v -parallel $(PARALLEL) -timeout 24h

failures: build ## let one and two members fail at every step, in clusters of every size; takes hours
	INCUS_BIN_DIR="$(CURDIR)/bin" FORM_ALL=1 $(GO) test ./test/hosts -run TestFormingThatIsCutOff -count=1
	FAILURES_EVERY=$${FAILURES_EVERY:-1} $(GO) test ./internal/clustertest/members -run TestEveryFailureAtEachStep -count=1 -timeout 24h

test-arm64: ## build the arm64 package, and form a cluster of three with its programs under emulation
	scripts/test-tools arm64
	package=$$($(MAKE) -s --no-print-directory package GOARCH=arm64 DIST="$(CURDIR)/$(DIST)/arm64") && \
		ARM64_PACKAGE=$$package INCUS_BIN_DIR="$(CURDIR)/bin" $(STATIC) $(GO) test ./test/install -run TestARM64 -count=1 -v

test-failover: build ## fail real containers over after deaths, partitions and hangs; needs root, and several minutes
	INCUS_BIN_DIR="$(CURDIR)/bin" FAILOVER_ALL=1 $(GO) test ./test/hosts -run 'TestFailoverScenarios|TestKernelFences|TestServiceAnswersWithin' -count=1 -v -parallel 8 -timeout 30m

test-oci: test-tools build ## run look-alikes of popular images from Debian's docker-registry, with a failover and a backup; needs root
	scripts/test-oci-images
	INCUS_BIN_DIR="$(CURDIR)/bin" OCI_ALL=1 $(GO) test ./test/hosts -run TestOCI -count=1 -v -timeout 30m

test-overload: build ## send every route its most expensive bodies, and check the daemon's memory; ROUTES=REGEXP selects routes
	INCUS_BIN_DIR="$(CURDIR)/bin" OVERLOAD_ROUTES="$(or $(ROUTES),.)" $(GO) test ./test/overload -count=1 -v -timeout 2h

test-recipes: test-tools build ## run the guides on HTTPS and PostgreSQL with Debian's Caddy and PostgreSQL, through a power cut; needs root
	scripts/test-oci-images caddy postgresql
	INCUS_BIN_DIR="$(CURDIR)/bin" RECIPES=1 $(GO) test ./test/hosts -run TestRecipe -count=1 -v -timeout 30m

test-saturation: build ## check that saturated CPUs cause no failover at the shortest timeout, for SATURATION (20m); needs root
	INCUS_BIN_DIR="$(CURDIR)/bin" FAILOVER_SATURATION="$(SATURATION)" $(GO) test ./test/hosts -run TestSaturatedCPUs -count=1 -v -timeout 24h

test-sites: build ## run the mesh behind each kind of NAT, and ten minutes of writes over a distant link; needs root
	INCUS_BIN_DIR="$(CURDIR)/bin" SITES_ALL=1 $(GO) test ./test/hosts -run 'TestMeshInEachTopology|TestMeshElectsNoLeader' -count=1 -v -timeout 30m

bench: build ## measure a cluster of three processes; prints a table
	$(GO) run ./test/bench -bin bin $(BENCHFLAGS)

demo: build ## start three servers that form a cluster; as root, also fail a container over
	scripts/demo start

demo-stop: ## stop the demo's servers and delete their data
	scripts/demo stop

docs: ## regenerate the reference pages in docs/ from the code
	$(GO) test ./test/docs -run PageIsCurrent -update
	$(GO) test -p 1 -count=1 ./cmd/incus/internal/cmd/root ./cmd/incusd -run TestCommandReferenceIsCurrent -update
	$(GO) test ./internal/api -run TestOpenAPIDocumentIsCurrent -update

clean: demo-stop ## remove what was built, and the demo
	rm -rf bin dist
	$(GO) clean -testcache
