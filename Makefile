# "make help" lists the targets. Their comments give prerequisites, options and approximate durations.
SHELL := /bin/bash
GO ?= go
BIN := bin
# No target sets compiler flags, so all share their compiled packages with each other and with a plain go command.
# Only debuggers need the symbol table and DWARF; DEBUG=1 keeps them. Stack traces and profiles work without them.
STRIP := $(if $(DEBUG),,-s -w)
SEEDS ?= 1000
COVER_SEEDS ?= 200
MAIL_SEEDS ?= 100
# The features that have their own simulation plans; see "sim -focus".
TOPICS ?= erasure hang household identity ledger links model retries rollback sessions space
TOPIC_SEEDS ?= 200
SHARD ?= 1/1
FIRST ?= -1
KILLS ?= $(or $(N),50)
ARCHS ?= amd64 arm64
PUBLISH := CGO_ENABLED=0 GOFLAGS=-buildvcs=true $(GO) build -trimpath
PACKAGE := CGO_ENABLED=0 GOFLAGS=-buildvcs=true $(GO) run -trimpath ./prod/package
VERSION = $(shell prod/package/version.sh)
NEXT_VERSION = $(firstword $(subst +, ,$(VERSION)))+next
# These take a version, and return the flags for go build and for PACKAGE.
link_flags = -ldflags '$(STRIP) -X granary/prod/internal/cli.version=$1 -X granary/prod/internal/cli.commit=$(shell git rev-parse HEAD 2>/dev/null)'
package_flags = -version $1 -time $(or $(SOURCE_DATE_EPOCH),$(shell git log -1 --format=%ct))
STAMP = $(call link_flags,$(VERSION))
PROGRAMS := $(ARCHS:%=$(BIN)/release/granary-%)
OTHER_PLATFORMS ?= darwin-amd64 darwin-arm64 freebsd-amd64 freebsd-arm64

.PHONY: help run test test-long check vulnerabilities sim sim-fixed sim-cover mutants next-level e2e bench hostile clients \
	figures latency latency-real uplink test-failpoints race crash fuzz release reproducible package check-package \
	check-console check-journey console-speed check-chart check-containers bench-erasure bench-scale bench-harddisk

# "make help" lists these first, and every other target with a "##" comment under its "##@" heading.
EVERYDAY := build run test check sim-fixed sim mutants e2e race check-console schema package

.DEFAULT_GOAL := help
help:
	@awk -F ':.*## ' -v everyday='$(EVERYDAY)' ' \
		/^##@ / { heading = "\n" substr($$0, 5) "\n" } \
		/^[a-z0-9-]+:.*## / { \
			line[$$1] = sprintf("  %-17s %s\n", $$1, $$2); \
			if (!index(" " everyday " ", " " $$1 " ")) { others = others heading line[$$1]; heading = "" } \
		} \
		END { \
			print "Everyday targets"; \
			count = split(everyday, names, " "); \
			for (i = 1; i <= count; i++) printf "%s", line[names[i]]; \
			printf "%s", others \
		}' $(MAKEFILE_LIST)

##@ Build and run

.PHONY: build
build: ## Build bin/granary; DEBUG=1 adds information for debuggers
	$(GO) build $(STAMP) -o $(BIN)/granary ./prod/cmd/granary

run: build ## Start a single-node store, with S3 on 127.0.0.1:3900
	$(BIN)/granary server --dev

##@ Tests and static checks

# Simulations, the compiler and the linker allocate heavily but retain little, so a high GOGC speeds them up.
build latency test test-long mutants next-level race race-sample sim sim-fixed sim-cover: export GOGC ?= 400

# Tests of real processes often wait, so more packages run at once than there are cores. The slowest packages start
# first, or they would end up running alone. "make check" runs vet.
GO_TEST := $(GO) test -vet=off -timeout 40m -p $$(($$(getconf _NPROCESSORS_ONLN) + 2))
TEST_PACKAGES := ./sim/world/integration ./prod/internal/cli ./prod/internal/storage/datadir ./sim/campaign ./...
QUICK_PACKAGES := ./sim/consistency ./core/... ./prod/...

# A slow test runs only if -run selects it; see sim/testtier.
# The quick tests include simulated clusters under faults and a real server, and take 2 min, much of it linking. ALL=1
# takes 7 min. Some of its tests are skipped without python3, zstd, caddy or nginx; CI=true requires the first two.
test: ## Run the quick tests of core and prod, and the consistency checks; ALL=1 runs all Go tests
	$(GO_TEST) $(if $(ALL),-run . $(TEST_PACKAGES),$(QUICK_PACKAGES))
	$(if $(ALL),,@echo '"make test ALL=1" adds the slow tests and those of the simulator and the tools.')

# Run it before a release, and after changing the layout optimizer or a protocol.
test-long: ## Run all Go tests with more seeds and random cases
	LONG_TESTS=1 $(GO_TEST) -count=1 -run . $(TEST_PACKAGES)

.PHONY: backup-histories
# Run it after changing the backup. 10 CPU min.
backup-histories: export GOGC ?= 400
backup-histories: ## Run N random histories of backups, kills and damage (default 1000), starting at SEED
	$(GO) test -vet=off -count=1 -timeout 0 -v -run TestRandomHistories ./prod/internal/cli/internal/backupcmd \
		-histories $(or $(N),1000) -seed $(or $(SEED),1) $(if $(COMMANDS),-commands)

.PHONY: credential-histories
# Run it after changing a command that creates, revokes, imports, backs up or recovers credentials. 7 CPU min.
credential-histories: ## Run N random histories of revocations, imports and recoveries (default 500), starting at SEED
	$(GO) test -vet=off -count=1 -timeout 0 -parallel 8 -run 'TestCredentialHistories$$' ./prod/internal/cli \
		-histories $(or $(N),500) -seed $(or $(SEED),1)

.PHONY: schema schema-release
schema: ## Record the stored and transmitted formats of an unreleased feature level
	$(GO) test -vet=off $$(git grep -l --untracked 'golden[.]CheckEncodings(' -- '*_test.go' | sed 's,^,./,; s,/[^/]*$$,,') \
		-run TestGoldenEncodings -update
	$(GO) test -vet=off ./sim/tools/internal/lint -run TestSchema -update

schema-release: ## Freeze the formats of this build's feature level for good
	$(GO) test -vet=off ./sim/tools/internal/lint -run TestSchema -release

# Also lists long functions. 2 to 4 min.
check: check-scripts ## Run gofmt, vet, the other linters and, unless NO_SCAN=1, the vulnerability scan
	@! gofmt -l $(filter-out $(BIN)/,$(wildcard */)) | grep . || { echo "run gofmt -w on these"; exit 1; }
	@! git grep -nE '^(<<<<<<<|>>>>>>>) ' || { echo "finish merging these"; exit 1; }
	$(GO) vet ./...
	$(GO) vet -tags damage ./prod/cmd/granary
	$(GO) test -vet=off -run '^TestDeterminism$$' ./sim/tools/internal/lint
	$(GO) run honnef.co/go/tools/cmd/staticcheck@v0.8.2 ./...
	$(GO) run ./sim/tools/detlint -funcs
	$(if $(NO_SCAN),,@$(MAKE) --no-print-directory vulnerabilities)

.PHONY: check-scripts
check-scripts: $(BIN)/browser/node_modules ## Lint the scripts that begin with "// @ts-check", and check their types (needs Node.js)
	$</.bin/oxlint --deny-warnings $$(git grep -l --untracked '^// @ts-check' -- '*.js')
	$</.bin/tsc --project bench/internal/console

vulnerabilities: ## Scan the binary for known vulnerabilities (GOVULNDB selects the database)
vulnerabilities: DB := $(addprefix -db ,$(GOVULNDB))
vulnerabilities:
	@$(GO) build -o $(BIN)/granary ./prod/cmd/granary
	@GOBIN=$(CURDIR)/$(BIN) $(GO) install golang.org/x/vuln/cmd/govulncheck@v1.11.0
	@if $(BIN)/govulncheck $(DB) -version 2>/dev/null | grep -q '^DB updated'; then \
		$(BIN)/govulncheck $(DB) -mode binary $(BIN)/granary; \
	else echo "not checked: the database of vulnerabilities is out of reach; GOVULNDB may name a copy"; fi

##@ Simulation and fuzzing

SIM := $(GO) run ./sim/cmd/sim -out $(BIN)/failures
MAIL_SIM := $(GO) run ./sim/cmd/sim -mail -out $(BIN)/failures/mail
TOPIC_SIM = $(GO) run ./sim/cmd/sim -focus $$topic -out $(BIN)/failures/$$topic

# Runs SEEDS swarm plans, MAIL_SEEDS with mail, and TOPIC_SEEDS each with two replicas, with four, and for each topic.
# It prints its first seed. About 24 CPU min, and the mail seeds.
sim: ## Simulate clusters under faults, from a random seed or from FIRST
	$(SIM) -swarm -first $(FIRST) -seeds $(SEEDS) -shard $(SHARD)
	set -e; for n in 2 4; do $(SIM)/replicas-$$n -replicas $$n -first $(FIRST) -seeds $(TOPIC_SEEDS) -shard $(SHARD); done
	$(MAIL_SIM) -first $(FIRST) -seeds $(MAIL_SEEDS) -shard $(SHARD)
	set -e; for topic in $(TOPICS); do $(TOPIC_SIM) -first $(FIRST) -seeds $(TOPIC_SEEDS) -shard $(SHARD); done

# 2 min. If a change makes the seeds miss a rare state, run sim-cover.
sim-fixed: ## Run the fixed seeds that must reach every rare state
	$(SIM) -rare -list sim/seeds/store.txt
	$(MAIL_SIM) -rare -list sim/seeds/mail.txt
	set -e; for topic in $(TOPICS); do $(TOPIC_SIM) -rare -list sim/seeds/$$topic.txt; done

sim-cover: ## Add seeds to those of sim-fixed until they reach every rare state again
	$(SIM) -rare -first $(FIRST) -seeds $(COVER_SEEDS) -cover sim/seeds/store.txt
	$(MAIL_SIM) -rare -first $(FIRST) -seeds $(MAIL_SEEDS) -cover sim/seeds/mail.txt
	set -e; for topic in $(TOPICS); do \
		$(TOPIC_SIM) -rare -first $(FIRST) -seeds $(TOPIC_SEEDS) -cover sim/seeds/$$topic.txt; done

.PHONY: explore explore-sample
# Run it after changing the protocol of writes. About 8 CPU hours, so select a part: SHARD=2/8, or FLAGS='-search
# messages,orders'.
explore: ## Run all small scenarios of one key; SHARD=i/n and FLAGS select some
	$(GO) run ./sim/cmd/explore -shard $(SHARD) $(FLAGS)

explore-sample: ## Run a fixed sample of the small scenarios, in two CPU minutes
	$(GO) run ./sim/cmd/explore -cases 240

.PHONY: spec
# Also checks that switching off a rule breaks a model. FLAGS=conditional selects one. Needs "apt-get install spin
# gcc". 1 min; with ALL=1, under a CPU hour.
spec: ## Search the models of the protocols with Spin; ALL=1 adds the large searches
	$(GO) run ./sim/cmd/spec $(if $(ALL),-all) $(FLAGS)

.PHONY: years
# Uses the timings of production, and fails if the last year is larger or busier than the first. FLAGS=-no-gc shows a
# failure. 1 CPU min per seed.
years: export GOGC ?= 400
years: ## Simulate five years for N seeds (default 1), from a random seed or from FIRST, and check that nothing grows
	$(GO) run ./sim/cmd/years -first $(FIRST) -seeds $(or $(N),1) $(FLAGS)

# 12 min; check-mutants takes under a minute.
mutants: ## Check that the tests detect deliberately broken protocol steps
	$(GO) run ./sim/cmd/mutants

.PHONY: check-mutants
check-mutants: export GOGC ?= 400
check-mutants: ## Check that every mutant applies, compiles and has a test, without running the tests
	$(GO) run ./sim/cmd/mutants -check

# Resumes from the recorded times, and takes hours. Example: ONLY=core/s3/auth,FuzzRange.
fuzz: ## Run the fuzz targets until each has used its time budget (ONLY selects some)
	$(GO) build -o $(BIN)/fuzz ./sim/tools/fuzz
	$(BIN)/fuzz $(if $(ONLY),-only $(ONLY))

##@ Tests of real processes

NEXT_LEVEL := -overlay $(BIN)/_nextlevel/overlay.json

next-level: ## Build bin/granary-next, which has a feature level that exists only for upgrade tests
	$(GO) run ./sim/cmd/nextlevel
	$(GO) build $(NEXT_LEVEL) $(call link_flags,$(NEXT_VERSION)) -o $(BIN)/granary-next ./prod/cmd/granary

# Also upgrades a cluster from the previous release to this build, and on to the test-only feature level. 4 min. It
# reports missing clients: apt-get install awscli python3-boto3 rclone s3cmd restic isync swaks
e2e: next-level ## Test real processes with real clients while nodes are killed
	$(GO) test -vet=off $(NEXT_LEVEL) -run '^TestNextLevel$$' ./sim/world/integration
	$(GO) build -o $(BIN)/granary ./prod/cmd/granary
	$(GO) run ./bench e2e -granary $(BIN)/granary -next $(BIN)/granary-next

.PHONY: check-recipes
# Runs the commands of the guides, and the client steps of e2e, with the AWS CLI, boto3, rclone, restic and s3cmd.
# CLIENTS=newest needs micromamba, and CLIENTS=debian root.
check-recipes: ## Run the guide's recipes with Debian's S3 clients (CLIENTS=debian) or the latest (CLIENTS=newest)
	$(GO) build -o $(BIN)/granary ./prod/cmd/granary
	bench/internal/e2e/with-clients.sh '$(CLIENTS)' $(BIN)/clients sh -ec '\
		$(GO) run ./bench e2e -granary $(BIN)/granary -only dev; \
		$(GO) run ./bench e2e -granary $(BIN)/granary -only household; \
		$(GO_TEST) -count=1 -run TestGuides ./prod/internal/cli'

.PHONY: upgrades
upgrades: next-level ## Upgrade a cluster of the previous release, and migrate clusters of the release OLD (default 0.1.0)
	$(GO) build -o $(BIN)/granary ./prod/cmd/granary
	$(GO) run ./bench e2e -granary $(BIN)/granary -next $(BIN)/granary-next -only upgrade -old-release $(or $(OLD),0.1.0)

# The processor of a Raspberry Pi 5. QEMU 7 fails; see bench/findings/qemu-user-large-shared-map.sh.
QEMU ?= qemu-aarch64 -cpu cortex-a76
ARM64_RUNS ?= '-swarm -seed 1' '-focus erasure -seed 1' '-focus model -seed 1' '-mail -seed 1'

.PHONY: check-arm64
# Emulation does not test memory ordering or large kernel pages. Needs amd64 and qemu-user 10, which Debian 12 has in
# its backports. 4 CPU min, and the builds.
check-arm64: ## Run an emulated arm64 build in a mixed cluster, on old data and in the simulator (needs qemu-user)
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./sim/cmd/sim
	GOARCH=arm64 $(GO) build -o $(BIN)/arm64/ ./prod/cmd/granary ./sim/cmd/sim
	printf '#!/bin/sh\nexec $(QEMU) $(abspath $(BIN))/arm64/granary "$$@"\n' >$(BIN)/arm64/granary.sh
	chmod +x $(BIN)/arm64/granary.sh
	$(GO) run ./bench e2e -only architectures -granary $(BIN)/granary -foreign $(BIN)/arm64/granary.sh
	GOARCH=arm64 $(GO_TEST) -exec '$(QEMU)' -run TestFixtures ./prod/compat
	GOARCH=arm64 $(GO_TEST) -exec '$(QEMU)' ./core/layout ./core/layout/plan ./core/lib/erasure ./core/s3/auth
	set -e; for flags in $(ARM64_RUNS); do hash=$$($(BIN)/sim $$flags | grep '^trace-hash'); \
		$(QEMU) $(BIN)/arm64/sim $$flags | grep -x "$$hash"; done
	@# A fused multiply-add rounds differently than amd64, but too rarely for a few seeds. Layout plans are only advice.
	$(GO) tool objdump -s '^granary/' $(BIN)/arm64/sim | awk '/^TEXT/ { name = $$2 } END { exit found || !NR } \
		$$4 ~ /^FN?M(ADD|SUB)[SD]$$/ && name !~ /layout.plan[.]/ { print "fused multiply-add in", name; found = 1 }'

# These tests do not run under the race detector:
# - TestQuestions runs in the simulator, one task at a time.
# - TestK2VStory sends requests of the largest sizes, which can miss their deadlines. bench/internal/race has K2V in
#   its load instead.
# - TestGuides and TestStatusAdvice check documentation, and would start hundreds of instrumented processes.
# - TestChores and the replacements of nodes run sequential commands, but each starts three or four such nodes.
# - TestPages and TestGolden only parse commands and format their output.
# - The tests named *KeepTheirMeaning only convert policies.
# - The others repeat one start or one checkpoint for each possible crash or damage, or for thousands of pages. The
#   remaining tests run the same goroutines.
NO_RACE := Questions|K2VStory|Guides|StatusAdvice|Pages|Golden|PowerCuts.*|DamagedDataDir|InterruptedFirstStart
NO_RACE := $(NO_RACE)|DamageFailsTheStore|MassDeletionFromTree|CheckpointBatchesAreBounded
NO_RACE := $(NO_RACE)|EveryBlobDamaged|Interrupted(Run|Prune)|ManyNights|NamesNeverCollide|KopiaProgram
NO_RACE := $(NO_RACE)|YearsOf.*|PruneAfterWrongClock|InterruptedRewriteOfIndex
NO_RACE := $(NO_RACE)|BackupOfWholeCluster|RoundTripOfGeneratedStates|RandomHistories|.*KeepTheirMeaning
NO_RACE := $(NO_RACE)|Chores|ReplacementOfRemovedNode|ReplacementWithoutQuorum

# The sample omits the slow tests, and these packages, which account for most of the time. The three nodes under load
# run much of datadir, but only "make race" checks the backup.
NO_RACE_SAMPLE := /prod/(compat|internal/(backup(/.*)?|cli|storage/datadir|daemon/openapi))$$

.PHONY: race-sample
# Needs a C compiler. The load has cancellations, a kill and a restart. 15 min.
race: RACE_TESTS = -run . ./prod/internal/cli ./prod/internal/storage/datadir ./prod/...
race: ## Run the race detector on the tests of prod and on three nodes under load
race-sample: RACE_TESTS = $$($(GO) list ./prod/... | grep -Ev '$(NO_RACE_SAMPLE)')
race-sample: ## Run the race detector on most quick tests of prod and on three nodes under load
race race-sample:
	$(GO) build -race -o $(BIN)/granary-race ./prod/cmd/granary
	GORACE=atexit_sleep_ms=0 $(GO_TEST) -race -skip '^Test($(NO_RACE))$$' $(RACE_TESTS)
	$(GO) run ./bench race -granary $(BIN)/granary-race

# Run it before a release. It installs the clients of docs/reference/client-results.md, and kills nodes meanwhile. The mail
# clients need root, and others Python 3.14, Java 25, Node.js 26 or Rust. Takes hours, and more than 18 GB of disk, so
# select some: ONLY=s3fs,rclone or ONLY=mail.
clients: ## Run third-party clients and test suites (ONLY selects some)
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./netsim/cmd/wan
	$(GO) run ./bench clients -granary $(BIN)/granary -wan $(BIN)/wan $(if $(ONLY),-only $(ONLY))

# 3 min.
test-failpoints: ## Test crashes between the durable steps of the real stores
	$(GO_TEST) -tags failpoints -run . ./prod/internal/storage/bolt ./prod/internal/storage/diskfs ./prod/internal/network/tcp ./prod/internal/storage/datadir

# 17 min with N=50. Power cuts, disk errors, full disks and packet loss need root; the first two use ext4 and XFS, and
# need xfsprogs. FLAGS='-granary FILE' tests another binary, such as a release. ONLY selects a part:
#   power       cuts the power N times
#   errors      runs N histories of a failing drive, in 4 CPU s each, and prints how to repeat a failure (needs FUSE)
#   mtu         drops only large packets
#   network     reports how long conditional writes stall under each fault (4 min)
#   nat         puts zones behind NAT (9 min on a busy machine)
#   alerts      times the alerts for a lost disk and a killed node (2 min)
#   erasure     kills nodes with a coded bucket
#   conversion  converts a bucket and replaces a zone under load
#   backup      interrupts the backup commands, and fills their destination
#   leaks       checks for leaked blocks
crash: ## Kill real processes, cut their power and fail their disks N times, freeze one, fill a disk, drop packets, use NAT
	$(GO) build -o $(BIN)/wan ./netsim/cmd/wan
	$(GO) build -tags failpoints -o $(BIN)/granary-failpoints ./prod/cmd/granary
	$(GO) run ./bench crash -granary $(BIN)/granary-failpoints -wan $(BIN)/wan -kills $(KILLS) -cuts $(KILLS) \
		-histories $(KILLS) $(if $(ONLY),-only $(ONLY)) $(FLAGS)

.PHONY: check-kernel
# Boots the kernels of Debian stable and sid, without KVM, and keeps the guests in bin/kernel. Needs Debian for amd64
# and qemu-system-x86. About 10 CPU min. Examples: ONLY=usb, ONLY=stable/thin.
check-kernel: build ## Suspend a node, pull its USB disks and fill its thin volume, in QEMU (ONLY is a regexp; needs root)
	$(GO) run ./bench kernel -granary $(BIN)/granary $(if $(ONLY),-only '$(value ONLY)') $(FLAGS)

.PHONY: check-s3test
# The script lists its parts and what they need. Example: ONLY='aws benchmark'. 4 CPU min, and the builds.
check-s3test: ## Check sim/s3test from another module, against MinIO and with real programs (ONLY selects some)
	sim/s3test/check.sh $(ONLY)

.PHONY: damage damage-sample
# Follows granary's advice, and checks the rules in bench/internal/damage/doc.go. Needs Linux, and root or user
# namespaces. About 25 CPU min; the sample takes 2 min. Example: ONLY=single:data/FORMAT. FLAGS=-failed repeats the
# cells that failed, and FLAGS='-seed 2' draws other settings.
damage: ## Start real nodes after every kind of damage to every kind of file (ONLY selects cells by a regexp)
	$(GO) run ./bench damage $(if $(ONLY),-only '$(value ONLY)') $(FLAGS)

damage-sample: ## Run the fixed sample of the damage matrix
	$(GO) run ./bench damage -sample

.PHONY: model
# Injects no faults. Fails on a violation, or if most requests get no answer. Example: FLAGS='-seed 7 -nodes 5'.
model: ## Check generated requests to three real nodes against the reference model for TIME (default 10m)
	$(GO) build -o $(BIN)/ ./prod/cmd/granary
	$(GO) run ./bench model -granary $(BIN)/granary $(if $(TIME),-time $(TIME)) $(FLAGS)

.PHONY: soak
soak: ## Run three real nodes under churn, kills and restarts for TIME (default 1h), and plot their resource usage
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./bench ./plots/cmd/plots
	@status=0; $(BIN)/bench soak -granary $(BIN)/granary $(if $(TIME),-time $(TIME)) || status=$$?; \
		$(BIN)/plots bench/results/soak && exit $$status

$(BIN)/browser/node_modules: bench/internal/console/package.json bench/internal/console/package-lock.json
	mkdir -p $(@D) && cp $^ $(@D) && cd $(@D) && npm ci --ignore-scripts --no-audit --no-fund

check-console: $(BIN)/browser/node_modules ## Test the console in Chromium, with accessibility checks and screenshots
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./bench
	node bench/internal/console/check.js $(ONLY)

.PHONY: console-sample
# Needs Chromium. 1 min.
console-sample: $(BIN)/browser/node_modules ## Run the main checks of the console in Chromium, without screenshots
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./bench
	QUICK=1 node bench/internal/console/check.js sha256 owner member changed-plan site-down

check-journey: $(BIN)/browser/node_modules ## Follow a new user and a guest in Chromium and Firefox, with screenshots
	$(GO) build -o $(BIN)/ ./prod/cmd/granary
	node bench/internal/console/journey.js $(ONLY)

##@ Documentation

MDBOOK_VERSION := 0.5.4
MDBOOK ?= $(BIN)/mdbook-$(MDBOOK_VERSION)/bin/mdbook

$(BIN)/mdbook-$(MDBOOK_VERSION)/bin/mdbook:
	@command -v cargo >/dev/null || { echo "install Rust, or name a binary of mdBook $(MDBOOK_VERSION) with MDBOOK=FILE"; exit 1; }
	cargo install --locked --no-default-features --features search --root $(BIN)/mdbook-$(MDBOOK_VERSION) mdbook@$(MDBOOK_VERSION)

.PHONY: docs check-docs
# Any web server can publish the site. Compiling mdBook needs Rust 1.88 or later, and about 3 CPU min. mdBook reads
# CommonMark, as forges do, and its search and fonts need no other host. MkDocs and Zensical read a dialect that
# restarts the numbering of our steps after each code block.
docs: $(MDBOOK) ## Build the documentation as a site, in bin/docs; the first run needs cargo, or MDBOOK=FILE
	rm -rf $(BIN)/_book
	$(GO) run ./sim/tools/docsite $(BIN)/_book
	$(MDBOOK) build $(BIN)/_book --dest-dir $(abspath $(BIN))/docs
	@echo "Open $(BIN)/docs/index.html in a browser."

# Checks at the sizes of a desktop and a phone, and writes bin/screenshots/docs. Needs Node.js. 2 min.
check-docs: docs $(BIN)/browser/node_modules ## Check the links, layout and search of that site in Chromium, with screenshots
	node bench/internal/console/docs-site.js

##@ Benchmarks

bench: ## Measure throughput, CPU and memory of real processes and the simulator
	$(GO) build -o $(BIN)/granary ./prod/cmd/granary
	$(GO) run ./bench load -granary $(BIN)/granary
	$(GO) run ./bench k2v -granary $(BIN)/granary

bench-erasure: ## Compare the erasure code 2+1 with three copies; MINIO=FILE adds MinIO
	$(GO) build -o $(BIN)/granary ./prod/cmd/granary
	$(GO) run ./bench erasure -granary $(BIN)/granary $(if $(MINIO),-minio $(MINIO))

bench-scale: ## Measure costs as a store grows; BEFORE=FILE and GARAGE=FILE add comparisons (needs root)
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./netsim/cmd/wan ./bench ./plots/cmd/plots
	@status=0; $(BIN)/bench scale -granary $(BIN)/granary -wan $(BIN)/wan -before '$(BEFORE)' \
		-garage '$(GARAGE)' $(if $(ONLY),-only $(ONLY)) $(FLAGS) || status=$$?; \
		$(BIN)/plots bench/results/scale && exit $$status

bench-harddisk: ## Measure on an emulated hard disk; BEFORE=FILE, GARAGE=FILE and MINIO=FILE add comparisons (needs root)
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./prod/internal/storage/diskfs/filldisk ./prod/internal/storage/datadir/fillstore ./bench
	unshare --mount $(BIN)/bench harddisk -granary $(BIN)/granary -filldisk $(BIN)/filldisk -before '$(BEFORE)' \
		-fillstore $(BIN)/fillstore -garage '$(GARAGE)' -minio '$(MINIO)' $(if $(ONLY),-only $(ONLY)) $(FLAGS)

hostile: ## Measure normal clients and a restart among 10,000 hostile connections
	$(GO) build -o $(BIN)/granary ./prod/cmd/granary
	$(GO) run ./bench hostile -granary $(BIN)/granary

console-speed: $(BIN)/browser/node_modules ## Time the console with 100 simulated nodes and 10,000 buckets
	$(GO) build -o $(BIN)/ ./bench
	node bench/internal/console/speed.js

##@ Experiments

# This prefix runs a measurement with real-time scheduling, if that is allowed.
HIGH_PRIORITY = $$(chrt -r 5 true 2>/dev/null && echo chrt -r 5)

.PHONY: study
# See docs/reference/studies.md.
study: export GOGC ?= 400
study: ## Run the study FILE in the simulator or, with REAL=1, on real processes (needs root); takes OUT and FLAGS
	$(if $(FILE),,$(error name a study with FILE=...; see docs/tutorial/run-a-study.md))
	$(if $(REAL),$(GO) build -o $(BIN)/ ./prod/cmd/granary ./netsim/cmd/wan)
	@$(GO) build -o $(BIN)/ ./experiments/cmd/study
	@$(BIN)/study -out '$(OUT)' $(if $(REAL),-real -granary $(BIN)/granary -wan $(BIN)/wan) $(FLAGS) '$(FILE)'

.PHONY: fidelity
# 40 min.
fidelity: ## Compare simulated with real latencies, and write the table to bin/fidelity (needs root, and an idle machine)
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./netsim/cmd/wan
	$(GO) run ./experiments/fidelity -bin $(BIN) $(FLAGS)

# 5 s.
latency: ## Simulate S3 latency between distant zones, and draw it; takes RTT, JITTER, REPLICAS and TOPOLOGY
	@$(GO) run ./experiments/latency -out $(BIN)/results -version '$(VERSION)' \
		-rtt '$(RTT)' -jitter '$(JITTER)' -replicas '$(REPLICAS)' -topology '$(TOPOLOGY)' $(FLAGS)
	@$(GO) run ./plots/cmd/plots $(BIN)/results

# 7 min.
latency-real: build ## Measure real processes 100 ms apart; GARAGE=FILE and MINIO=FILE add comparisons (needs root)
	$(if $(RTT)$(JITTER)$(REPLICAS)$(TOPOLOGY),$(error RTT, JITTER, REPLICAS and TOPOLOGY apply only to "make latency"))
	$(GO) build -o $(BIN)/wan ./netsim/cmd/wan
	$(GO) build -o $(BIN)/latency-real ./experiments/latency/real
	$(GO) build -o $(BIN)/plots ./plots/cmd/plots
	@status=0; $(HIGH_PRIORITY) $(BIN)/latency-real \
		-granary $(BIN)/granary -wan $(BIN)/wan -garage '$(GARAGE)' -minio '$(MINIO)' $(FLAGS) || status=$$?; \
		$(BIN)/plots experiments/latency && \
		$(GO) test -vet=off -count=1 ./experiments/latency/real -run TestPage -update && exit $$status

.PHONY: consistency-real
# 5 min.
consistency-real: build ## Check the consistency of real processes; GARAGE=FILE and MINIO=FILE add those stores (needs root)
	$(GO) build -o $(BIN)/wan ./netsim/cmd/wan
	$(GO) build -o $(BIN)/consistency-real ./experiments/consistency/real
	$(BIN)/consistency-real -granary $(BIN)/granary -wan $(BIN)/wan -garage '$(GARAGE)' -minio '$(MINIO)' $(FLAGS)

# Needs the AWS CLI. 10 min for each system.
uplink: PARTS = $(or $(ONLY),upload rates again repair idle aws)
uplink: ## Measure uploads over slow uplinks; BEFORE=FILE, GARAGE=FILE and MINIO=FILE add comparisons (needs root)
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./netsim/cmd/wan ./experiments/cmd/study
	rm -rf $(BIN)/studies/uplink
	@set -e; for name in $(filter-out aws,$(PARTS)); do \
		systems=granary,$(if $(GARAGE),garage); [ $$name = repair ] || systems+=,$(if $(MINIO),minio); \
		$(HIGH_PRIORITY) $(BIN)/study -real -out $(BIN)/studies/uplink/$$name -systems $$systems \
			-granary $(BIN)/granary -wan $(BIN)/wan -before '$(BEFORE)' -garage '$(GARAGE)' -minio '$(MINIO)' \
			$(FLAGS) experiments/uplink/$$name.toml; done
	$(GO) test -vet=off -count=1 -v ./experiments/uplink -run 'TestTargets|TestAWS' \
		-results '$(abspath $(BIN))/studies/uplink' $(if $(filter aws,$(PARTS)),-bin '$(abspath $(BIN))')

.PHONY: links
links: ## Measure transfers on bad links; BEFORE=FILE and GARAGE=FILE add comparisons, and ONLY selects studies (needs root)
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./netsim/cmd/wan ./experiments/cmd/study
	@set -e; for name in $(or $(ONLY),small download uploads catch-up controls dsl fast idle); do \
		systems=granary; grep -q '"garage"' experiments/links/$$name.toml && systems+=,$(if $(GARAGE),garage); \
		$(HIGH_PRIORITY) $(BIN)/study -real -out $(BIN)/studies/links/$$name -systems $$systems \
			-granary $(BIN)/granary -wan $(BIN)/wan -before '$(BEFORE)' -garage '$(GARAGE)' \
			$(FLAGS) experiments/links/$$name.toml; done

# Runs the study of the experiment $1, and copies the CSV files $2 of its results next to it. $3 are build flags.
run_study = $(GO) run $3 ./experiments/cmd/study -out $(BIN)/studies/$1 experiments/$1/study.toml && \
	cp $(2:%=$(BIN)/studies/$1/%.csv) experiments/$1

# 11 min.
figures: ## Run the simulated experiments and render their figures
	$(GO) run ./experiments/quorum
	$(GO) run ./experiments/quorum -pbs experiments/quorum/pbs.csv
	$(GO) run ./experiments/placement
	$(call run_study,availability,runs summary timeline)
	$(GO) run ./experiments/latency -all -out experiments/latency -version '$(VERSION)'
	$(call run_study,consistency,summary)
	$(GO) run ./experiments/conditions
	$(GO) run ./experiments/k2v-conflict
	$(GO) run ./experiments/erasure
	$(GO) run ./sim/cmd/mutants -build
	$(call run_study,rebalance,runs timeline,-tags mutants -overlay $(BIN)/_mutants/overlay.json)
	$(GO) run ./plots/cmd/plots experiments

##@ Packages and releases

package: ## Build release binaries and Debian packages for ARCHS
	rm -rf $(BIN)/release
	set -e; for arch in $(ARCHS); do \
		GOOS=linux GOARCH=$$arch $(PUBLISH) $(STAMP) -o $(BIN)/release/granary-$$arch ./prod/cmd/granary; done
	$(PACKAGE) $(call package_flags,$(VERSION)) $(PROGRAMS)

.PHONY: next-package record-release is-release set-home
next-package: ## Build a Debian package of the test-only feature level in bin/next
	rm -rf $(BIN)/next
	$(GO) run ./sim/cmd/nextlevel
	$(PUBLISH) $(NEXT_LEVEL) $(call link_flags,$(NEXT_VERSION)) -o $(BIN)/next/granary ./prod/cmd/granary
	$(PACKAGE) $(call package_flags,$(NEXT_VERSION)) $(BIN)/next/granary

# ONLY=upgrade upgrades the package to the test-only feature level, and rolls it back. ONLY=backup sets up the backup
# timer for a disk and for S3, makes it fail, and shuts the machine down during a run. ONLY=cluster follows the
# cluster tutorial, adds and drains disks, resets a node, and pastes the advice for a dead disk, a dead node and a
# full disk.
check-package: $(if $(filter backup cluster mail,$(ONLY)),,next-package) $(if $(ONLY),,$(BIN)/browser/node_modules)
check-package: ## Run the guides to installation, clusters, disks, backups and upgrades on disposable machines (needs root)
	@$(MAKE) --no-print-directory package ARCHS=$$($(GO) env GOARCH)
	prod/package/check.sh

# Runs in private namespaces. Also follows docs/how-to/replace-minio.md, and runs four Compose files against both
# MinIO and granary. The script lists what it needs, and the scenarios that ONLY selects.
check-containers: $(BIN)/browser/node_modules ## Follow the container guide with a real Docker engine and kubelet (needs root)
	@$(MAKE) --no-print-directory package ARCHS=amd64
	prod/package/container/check/run.sh

check-chart: ## Lint the Helm chart, form a local cluster with its settings, and run its job (needs helm)
	$(GO) build -o $(BIN)/granary ./prod/cmd/granary
	prod/package/helm/check.sh $(BIN)/granary

set-home: ## Set the Go module path to MODULE, and the address of the download page to DOWNLOAD
	prod/package/set-home.sh '$(MODULE)' '$(DOWNLOAD)'

.PHONY: fixtures
# Run it once, at the release's commit, on Linux with a TMPDIR outside /dev/shm.
fixtures: ## Write the data directories of RELEASE=X.Y.Z that all later builds must read
	$(GO) build -ldflags '-X granary/prod/internal/cli.version=$(RELEASE)' -o $(BIN)/granary-fixtures ./prod/cmd/granary
	$(GO) test -vet=off -count=1 ./prod/compat -run TestGenerate -release '$(RELEASE)' \
		-granary '$(abspath $(BIN))/granary-fixtures'
	$(GO) test -vet=off -count=1 -run . ./prod/compat

release-checks record-release: RELEASE = $(shell sed -n 's/^const Release = "\(.*\)"/\1/p' prod/internal/cli/version.go)
CHECK_TABLE = bench/results/releases/$(RELEASE).md

.PHONY: release-checks
release-checks: ## Run or resume all checks of a release; ONLY selects some, and AGAIN discards results (needs root)
	@$(GO) run ./bench release -table $(CHECK_TABLE) -only '$(ONLY)' -again '$(AGAIN)'

record-release: build ## Record the last commit as the release that prod/internal/cli/version.go names
	@[ -z "$$(git status --porcelain)" ] || { echo "commit your changes first"; exit 1; }
	@$(GO) run ./bench release -table $(CHECK_TABLE) -verify
	@[ -d prod/compat/testdata/$(RELEASE) ] || { echo "run make fixtures RELEASE=$(RELEASE) first"; exit 1; }
	@grep -qw "^$$($(BIN)/granary version | sed -n 's/^feature level: *//p')" sim/tools/internal/lint/schema/released.txt || \
		{ echo "run make schema-release first"; exit 1; }
	{ git show HEAD:prod/package/releases.txt | awk '$$1 != "$(RELEASE)"'; \
		echo $(RELEASE) $$(git rev-parse HEAD); } >prod/package/releases.txt

is-release:
	@[[ $(VERSION) != *+* ]] || { echo "$(VERSION) is not a release; see docs/internals/releasing.md"; exit 1; }
	@git tag --points-at HEAD | grep -qxF v$(VERSION) || { echo "run git tag v$(VERSION) first"; exit 1; }

# Refuses a development version. The release workflow runs it for a tag, and adds the container image and the Helm
# chart. docs/internals/releasing.md has the procedure.
release: is-release package ## Build binaries, also for macOS and FreeBSD, packages, bills of materials and checksums
	set -e; for platform in $(OTHER_PLATFORMS); do GOOS=$${platform%-*} GOARCH=$${platform#*-} \
		$(PUBLISH) $(STAMP) -o $(BIN)/release/granary-$$platform ./prod/cmd/granary; done
	set -e; for platform in $(ARCHS:%=linux-%) $(OTHER_PLATFORMS); do for tool in experiments/cmd/study sim/cmd/s3test; do \
		GOOS=$${platform%-*} GOARCH=$${platform#*-} $(PUBLISH) -ldflags '$(STRIP)' \
			-o $(BIN)/release/$${tool##*/}-$${platform#linux-} ./$$tool; done; done
	set -e; for program in $(BIN)/release/{granary,study,s3test}-*; do \
		GOFLAGS= $(GO) run github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0 bin -json -std \
			-version v$(VERSION) -noserial -notimestamp -output $$program.cdx.json $$program; done
	cp CHANGELOG.md LICENSE $(BIN)/release
	cd $(BIN)/release && sha256sum * | tee SHA256SUMS

# They should be identical on any machine with the same Go version.
reproducible: ## Check that two independent builds of the last commit are identical
	@set -e; tmp=$$(mktemp -d); trap "rm -rf $$tmp" EXIT; \
	git clone -q . $$tmp/a; git clone -q . $$tmp/another/folder; \
	(cd $$tmp/a && $(PUBLISH) $(STAMP) -o $$tmp/1/granary ./prod/cmd/granary && \
		$(PACKAGE) $(call package_flags,$(VERSION)) $$tmp/1/granary); \
	(cd $$tmp/another/folder && export GOCACHE=$$tmp/cache && \
		$(PUBLISH) $(STAMP) -o $$tmp/2/granary ./prod/cmd/granary && \
		$(PACKAGE) $(call package_flags,$(VERSION)) $$tmp/2/granary); \
	diff -r $$tmp/1 $$tmp/2; cd $$tmp/1; sha256sum *
