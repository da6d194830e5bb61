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

.PHONY: help $(shell sed -n 's/^\([a-z0-9-]*\):.*\#\# .*/\1/p' Makefile)

# "make help" lists these first, and every other target with a "##" comment under its "##@" heading.
EVERYDAY := build run test check sim mutants e2e race check-console schema package

.DEFAULT_GOAL := help
help:
	@awk -F ':.*## ' -v everyday='$(EVERYDAY)' ' \
		/^##@ / { heading = "\n" substr($$0, 5) "\n" } \
		/^[a-z0-9-]+:.*## / { \
			line[$$1] = sprintf("  %-20s %s\n", $$1, $$2); \
			if (!index(" " everyday " ", " " $$1 " ")) { others = others heading line[$$1]; heading = "" } \
		} \
		END { \
			print "Everyday targets"; \
			count = split(everyday, names, " "); \
			for (i = 1; i <= count; i++) printf "%s", line[names[i]]; \
			printf "%s", others \
		}' $(MAKEFILE_LIST)

##@ Build and run

build: ## Build bin/granary; DEBUG=1 adds information for debuggers
	$(GO) build $(STAMP) -o $(BIN)/granary ./prod/cmd/granary

run: build ## Start a single-node store, with S3 on 127.0.0.1:3900
	$(BIN)/granary server --dev

##@ Tests and static checks

# Simulations, the compiler and the linker allocate heavily but retain little, so a high GOGC speeds them up.
build latency test test-long mutants race sim backup-histories study: export GOGC ?= 400

# Tests of real processes often wait, so more packages run at once than there are cores. The slowest packages start
# first, or they would end up running alone. "make check" runs vet.
GO_TEST := $(GO) test -vet=off -timeout 40m -p $$(($$(getconf _NPROCESSORS_ONLN) + 2))
TEST_PACKAGES := ./sim/world/integration ./prod/internal/cli ./prod/internal/storage/datadir ./sim/campaign ./...
QUICK_PACKAGES := ./sim/consistency ./core/... ./prod/...
FAILPOINT_PACKAGES := $(addprefix ./prod/internal/,storage/bolt storage/diskfs storage/datadir network/tcp)

# A slow test runs only if -run selects it; see sim/testtier.
# The quick tests include simulated clusters under faults and a real server, and take 2 min, much of it linking. ALL=1
# takes far longer; OMIT=REGEXP leaves out packages. Some of its tests are skipped without python3, zstd, caddy or
# nginx; CI=true requires the first two.
# FAILPOINTS=1 instead tests crashes between the durable steps of the real stores, in 3 min.
test: ## Run the quick tests of core and prod, and the consistency checks; ALL=1 adds the slow tests and the other packages
ifdef FAILPOINTS
	$(GO_TEST) -tags failpoints -run . $(FAILPOINT_PACKAGES)
else ifdef ALL
	$(GO_TEST) -run . $(if $(OMIT),$$($(GO) list $(TEST_PACKAGES) | grep -Ev '$(OMIT)'),$(TEST_PACKAGES))
else
	$(GO_TEST) $(QUICK_PACKAGES)
	@echo '"make test ALL=1" adds the slow tests and those of the simulator and the tools.'
endif

# Run it before a release, and after changing the layout optimizer or a protocol.
test-long: ## Run the tests of ALL=1 with more seeds and random cases
	LONG_TESTS=1 $(GO_TEST) -count=1 -run . $(TEST_PACKAGES)

# Run it after changing the backup. 10 CPU min.
backup-histories: ## Run N random histories of backups, kills and damage (default 1000), starting at SEED
	$(GO) test -vet=off -count=1 -timeout 0 -v -run TestRandomHistories ./prod/internal/cli/internal/backupcmd \
		-histories $(or $(N),1000) -seed $(or $(SEED),1) $(if $(COMMANDS),-commands)

# Run it after changing a command that creates, revokes, imports, backs up or recovers credentials. 7 CPU min.
credential-histories: ## Run N random histories of revocations, imports and recoveries (default 500), starting at SEED
	$(GO) test -vet=off -count=1 -timeout 0 -parallel 8 -run 'TestCredentialHistories$$' ./prod/internal/cli \
		-histories $(or $(N),500) -seed $(or $(SEED),1)

schema: ## Record the stored and transmitted formats of an unreleased feature level; FREEZE=1 freezes them for good
	$(GO) test -vet=off $$(git grep -l --untracked 'golden[.]CheckEncodings(' -- '*_test.go' | sed 's,^,./,; s,/[^/]*$$,,') \
		-run TestGoldenEncodings -update
	$(GO) test -vet=off ./sim/tools/internal/lint -run TestSchema -update
	$(if $(FREEZE),$(GO) test -vet=off ./sim/tools/internal/lint -run TestSchema -release)

$(BIN)/browser/node_modules: bench/internal/console/package.json bench/internal/console/package-lock.json
	mkdir -p $(@D) && cp $^ $(@D) && cd $(@D) && npm ci --ignore-scripts --no-audit --no-fund

# Needs Node.js, and installs the linters in bin. Also lists long functions. 3 to 5 min.
check: $(BIN)/browser/node_modules ## Run all linters, the repository's own rules and, unless NO_SCAN=1, the vulnerability scan
	@! gofmt -l $(filter-out $(BIN)/,$(wildcard */)) | grep . || { echo "run gofmt -w on these"; exit 1; }
	@! git grep -nE '^(<<<<<<<|>>>>>>>) ' || { echo "finish merging these"; exit 1; }
	sim/tools/scripts/check.sh $(BIN)
	$(GO) vet ./...
	$(GO) vet -tags damage ./prod/cmd/granary
	$(GO_TEST) -run . ./sim/tools/internal/lint/... ./bench/internal/release
	$(GO) run honnef.co/go/tools/cmd/staticcheck@v0.8.2 ./...
	$(GO) run ./sim/tools/detlint -funcs
	$(if $(NO_SCAN),,@$(MAKE) --no-print-directory vulnerabilities)

vulnerabilities: ## Scan the binary for known vulnerabilities (GOVULNDB selects the database)
vulnerabilities: DB := $(addprefix -db ,$(GOVULNDB))
vulnerabilities:
	@$(GO) build -o $(BIN)/granary ./prod/cmd/granary
	@GOBIN=$(CURDIR)/$(BIN) $(GO) install golang.org/x/vuln/cmd/govulncheck@v1.11.0
	@if $(BIN)/govulncheck $(DB) -version 2>/dev/null | grep -q '^DB updated'; then \
		$(BIN)/govulncheck $(DB) -mode binary $(BIN)/granary; \
	else echo "not checked: the database of vulnerabilities is out of reach; GOVULNDB may name a copy"; fi

##@ Simulation

SIM := $(GO) run ./sim/cmd/sim -out $(BIN)/failures
MAIL_SIM := $(GO) run ./sim/cmd/sim -mail -out $(BIN)/failures/mail
TOPIC_SIM = $(GO) run ./sim/cmd/sim -focus $$topic -out $(BIN)/failures/$$topic

# Runs SEEDS swarm plans, MAIL_SEEDS with mail, and TOPIC_SEEDS each with two replicas, with four, and for each topic.
# It prints its first seed. About 24 CPU min, and the mail seeds.
# FIXED=1 runs the seeds in sim/seeds, which must reach every rare state, in 2 min. If a change makes them miss one,
# COVER=1 adds seeds until they reach it again.
sim: ## Simulate clusters under faults, from a random seed or from FIRST; FIXED=1 runs the fixed seeds
ifdef FIXED
	$(SIM) -rare -list sim/seeds/store.txt
	$(MAIL_SIM) -rare -list sim/seeds/mail.txt
	set -e; for topic in $(TOPICS); do $(TOPIC_SIM) -rare -list sim/seeds/$$topic.txt; done
else ifdef COVER
	$(SIM) -rare -first $(FIRST) -seeds $(COVER_SEEDS) -cover sim/seeds/store.txt
	$(MAIL_SIM) -rare -first $(FIRST) -seeds $(MAIL_SEEDS) -cover sim/seeds/mail.txt
	set -e; for topic in $(TOPICS); do \
		$(TOPIC_SIM) -rare -first $(FIRST) -seeds $(TOPIC_SEEDS) -cover sim/seeds/$$topic.txt; done
else
	$(SIM) -swarm -first $(FIRST) -seeds $(SEEDS) -shard $(SHARD)
	set -e; for n in 2 4; do $(SIM)/replicas-$$n -replicas $$n -first $(FIRST) -seeds $(TOPIC_SEEDS) -shard $(SHARD); done
	$(MAIL_SIM) -first $(FIRST) -seeds $(MAIL_SEEDS) -shard $(SHARD)
	set -e; for topic in $(TOPICS); do $(TOPIC_SIM) -first $(FIRST) -seeds $(TOPIC_SEEDS) -shard $(SHARD); done
endif

# Run it after changing the protocol of writes. About 8 CPU hours, so select a part: SHARD=2/8, or FLAGS='-search
# messages,orders'. FLAGS='-cases 240' runs a fixed sample, in two CPU minutes.
explore: ## Run all small scenarios of one key; SHARD=i/n and FLAGS select some
	$(GO) run ./sim/cmd/explore -shard $(SHARD) $(FLAGS)

# 12 min. FLAGS=-check takes under a minute, and only checks that every mutant applies, compiles and has a test.
mutants: ## Check that the tests detect deliberately broken protocol steps
	$(GO) run ./sim/cmd/mutants $(FLAGS)

##@ Tests of real processes

NEXT_LEVEL := -overlay $(BIN)/_nextlevel/overlay.json

# Runs the Go tests in bench/internal/$1 with the binary $2; see bench/internal/proctest. ONLY selects tests by their
# names without "Test", separated by commas. The tests $3 run only if it does.
comma := ,
run_process_tests = $(GO) test -vet=off -count=1 -v ./bench/internal/$1 -granary $2 \
	$(if $(ONLY),-run '(?i)^Test($(subst $(comma),|,$(ONLY)))$$',-skip '^Test($3)$$')

# Also upgrades a cluster from the previous release to this build, and on to a test-only feature level. 5 min. It
# skips missing clients: apt-get install awscli python3-boto3 rclone s3cmd restic isync swaks
# ONLY=migration migrates running clusters of 0.1.0, or of the version in FLAGS='-old-release X.Y.Z'.
e2e: ## Test real processes with real clients while nodes are killed (ONLY selects tests, such as dev,mail)
	$(GO) run ./sim/cmd/nextlevel
	$(GO) build $(NEXT_LEVEL) $(call link_flags,$(NEXT_VERSION)) -o $(BIN)/granary-next ./prod/cmd/granary
	$(if $(ONLY),,$(GO) test -vet=off $(NEXT_LEVEL) -run '^TestNextLevel$$' ./sim/world/integration)
	$(GO) build -o $(BIN)/granary ./prod/cmd/granary
	$(call run_process_tests,e2e,$(BIN)/granary,Architectures|Migration) -parallel 3 -timeout 30m $(FLAGS)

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

# Needs a C compiler. The load has cancellations, a kill and a restart. 15 min.
race: ## Run the race detector on the tests of prod and on three nodes under load
	$(GO) build -race -o $(BIN)/granary-race ./prod/cmd/granary
	GORACE=atexit_sleep_ms=0 $(GO_TEST) -race -skip '^Test($(NO_RACE))$$' -run . \
		./prod/internal/cli ./prod/internal/storage/datadir ./prod/...
	$(GO) run ./bench race -granary $(BIN)/granary-race

# Run it before a release. It installs the clients of docs/reference/client-results.md, and kills nodes meanwhile. The mail
# clients need root, and others Python 3.14, Java 25, Node.js 26 or Rust. Takes hours, and more than 18 GB of disk, so
# select some: ONLY=s3fs,rclone or ONLY=mail.
clients: ## Run third-party clients and test suites (ONLY selects some)
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./netsim/cmd/wan
	$(GO) run ./bench clients -granary $(BIN)/granary -wan $(BIN)/wan $(if $(ONLY),-only $(ONLY))

# 17 min with N=50. Power cuts, disk errors, full disks and packet loss need root; the first two use ext4 and XFS, and
# need xfsprogs. FLAGS='-granary FILE' tests another binary, such as a release. ONLY selects tests:
#   kills       kills nodes N times
#   power       cuts the power N times
#   errors      runs N histories of a failing drive, in 4 CPU s each, and prints how to repeat a failure (needs FUSE)
#   mtu         drops only large packets
#   network     reports how long conditional writes stall under each fault (4 min)
#   nat         puts zones behind NAT (9 min on a busy machine)
#   alerts      times the alerts for a lost disk and a killed node (2 min)
#   erasure     kills nodes with a coded bucket
#   conversion  converts a bucket and replaces a zone under load
#   backup      interrupts the backup commands, and fills their destination
#   frozen, hang and full freeze a node, freeze a disk and fill one
#   packs       cuts the power during the compaction of packs (only on request)
#   leaks       checks for leaked blocks (20 min, only on request)
crash: ## Kill real processes, cut their power and fail their disks N times, freeze one, fill a disk, drop packets, use NAT
	$(GO) build -o $(BIN)/wan ./netsim/cmd/wan
	$(GO) build -tags failpoints -o $(BIN)/granary-failpoints ./prod/cmd/granary
	$(call run_process_tests,crash,$(BIN)/granary-failpoints,Packs|Leaks) -faults $(KILLS) -timeout 0 \
		-parallel $$((3 * $$(getconf _NPROCESSORS_ONLN))) $(FLAGS)

# Boots the kernels of Debian stable and sid, without KVM, and keeps the guests in bin/kernel. Needs Debian for amd64
# and qemu-system-x86. About 10 CPU min. Examples: ONLY='usb.*', FLAGS='-run Thin/stable'.
check-kernel: build ## Suspend a node, pull its USB disks and fill its thin volume, in QEMU (ONLY selects tests; needs root)
	$(call run_process_tests,kernel,$(BIN)/granary,) -timeout 0 $(FLAGS)

# Follows granary's advice, and checks the rules in bench/internal/damage/doc.go. Needs Linux, and root or user
# namespaces. About 25 CPU min. Example: ONLY=single:data/FORMAT. FLAGS=-sample runs a fixed sample in 2 min,
# FLAGS=-failed repeats the cells that failed, and FLAGS='-seed 2' draws other settings.
damage: ## Start real nodes after every kind of damage to every kind of file (ONLY selects cells by a regexp)
	$(GO) run ./bench damage $(if $(ONLY),-only '$(value ONLY)') $(FLAGS)

# SCRIPT=journey follows a new user and a guest in Chromium and Firefox, and SCRIPT=speed times the console with 100
# simulated nodes and 10,000 buckets. See core/api/console/README.md.
check-console: $(BIN)/browser/node_modules ## Test the console in Chromium, with accessibility checks and screenshots
	$(GO) build -o $(BIN)/ ./prod/cmd/granary ./bench
	node bench/internal/console/$(or $(SCRIPT),check).js $(ONLY)

##@ Documentation

MDBOOK_VERSION := 0.5.4
MDBOOK ?= $(BIN)/mdbook-$(MDBOOK_VERSION)/bin/mdbook

$(BIN)/mdbook-$(MDBOOK_VERSION)/bin/mdbook:
	@command -v cargo >/dev/null || { echo "install Rust, or name a binary of mdBook $(MDBOOK_VERSION) with MDBOOK=FILE"; exit 1; }
	cargo install --locked --no-default-features --features search --root $(BIN)/mdbook-$(MDBOOK_VERSION) mdbook@$(MDBOOK_VERSION)

# Any web server can publish the site. Compiling mdBook needs Rust 1.88 or later, and about 3 CPU min. mdBook reads
# CommonMark, as forges do, and its search and fonts need no other host. MkDocs and Zensical read a dialect that
# restarts the numbering of our steps after each code block.
# CHECK=1 then checks its links, layout and search in Chromium, at the sizes of a desktop and a phone, and writes
# bin/screenshots/docs. That needs Node.js, and takes 2 min.
docs: $(if $(CHECK),$(BIN)/browser/node_modules)
docs: $(MDBOOK) ## Build the documentation as a site, in bin/docs; the first run needs cargo, or MDBOOK=FILE
	rm -rf $(BIN)/_book
	$(GO) run ./sim/tools/docsite $(BIN)/_book
	$(MDBOOK) build $(BIN)/_book --dest-dir $(abspath $(BIN))/docs
	@echo "Open $(BIN)/docs/index.html in a browser."
	$(if $(CHECK),node bench/internal/console/docs-site.js)

##@ Benchmarks

bench: ## Measure throughput, CPU and memory of real processes and the simulator
	$(GO) build -o $(BIN)/granary ./prod/cmd/granary
	$(GO) run ./bench load -granary $(BIN)/granary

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

##@ Experiments

# This prefix runs a measurement with real-time scheduling, if that is allowed.
HIGH_PRIORITY = $$(chrt -r 5 true 2>/dev/null && echo chrt -r 5)

# See docs/reference/studies.md.
study: ## Run the study FILE in the simulator or, with REAL=1, on real processes (needs root); takes OUT and FLAGS
	$(if $(FILE),,$(error name a study with FILE=...; see docs/tutorial/run-a-study.md))
	$(if $(REAL),$(GO) build -o $(BIN)/ ./prod/cmd/granary ./netsim/cmd/wan)
	@$(GO) build -o $(BIN)/ ./experiments/cmd/study
	@$(BIN)/study -out '$(OUT)' $(if $(REAL),-real -granary $(BIN)/granary -wan $(BIN)/wan) $(FLAGS) '$(FILE)'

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

# 5 min.
consistency-real: build ## Check the consistency of real processes; GARAGE=FILE and MINIO=FILE add those stores (needs root)
	$(GO) build -o $(BIN)/wan ./netsim/cmd/wan
	$(GO) build -o $(BIN)/consistency-real ./experiments/consistency/real
	$(BIN)/consistency-real -granary $(BIN)/granary -wan $(BIN)/wan -garage '$(GARAGE)' -minio '$(MINIO)' $(FLAGS)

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

# ONLY=upgrade upgrades the package to the test-only feature level, and rolls it back. ONLY=backup sets up the backup
# timer for a disk and for S3, makes it fail, and shuts the machine down during a run. ONLY=cluster follows the
# cluster tutorial, adds and drains disks, resets a node, and pastes the advice for a dead disk, a dead node and a
# full disk.
check-package: $(if $(ONLY),,$(BIN)/browser/node_modules)
check-package: ## Run the guides to installation, clusters, disks, backups and upgrades on disposable machines (needs root)
ifeq ($(filter backup cluster mail,$(ONLY)),)
	rm -rf $(BIN)/next
	$(GO) run ./sim/cmd/nextlevel
	$(PUBLISH) $(NEXT_LEVEL) $(call link_flags,$(NEXT_VERSION)) -o $(BIN)/next/granary ./prod/cmd/granary
	$(PACKAGE) $(call package_flags,$(NEXT_VERSION)) $(BIN)/next/granary
endif
	@$(MAKE) --no-print-directory package ARCHS=$$($(GO) env GOARCH)
	prod/package/check.sh

# Runs in private namespaces. Also follows docs/how-to/replace-minio.md, and runs four Compose files against both
# MinIO and granary. The script lists what it needs, and the scenarios that ONLY selects.
check-containers: $(BIN)/browser/node_modules ## Follow the container guide with a real Docker engine and kubelet (needs root)
	@$(MAKE) --no-print-directory package ARCHS=amd64
	prod/package/container/check/run.sh

set-home: ## Set the Go module path to MODULE, and the address of the download page to DOWNLOAD
	prod/package/set-home.sh '$(MODULE)' '$(DOWNLOAD)'

# Run it once, at the release's commit, on Linux with a TMPDIR outside /dev/shm.
fixtures: ## Write the data directories of RELEASE=X.Y.Z that all later builds must read
	$(GO) build -ldflags '-X granary/prod/internal/cli.version=$(RELEASE)' -o $(BIN)/granary-fixtures ./prod/cmd/granary
	$(GO) test -vet=off -count=1 ./prod/compat -run TestGenerate -release '$(RELEASE)' \
		-granary '$(abspath $(BIN))/granary-fixtures'
	$(GO) test -vet=off -count=1 -run . ./prod/compat

release-checks: RELEASE = $(shell sed -n 's/^const Release = "\(.*\)"/\1/p' prod/internal/cli/version.go)
CHECK_TABLE = bench/results/releases/$(RELEASE).md

release-checks: ## Run or resume all checks of a release; ONLY selects some, and AGAIN discards results (needs root)
	@$(GO) run ./bench release -table $(CHECK_TABLE) -only '$(ONLY)' -again '$(AGAIN)'

# Refuses a development version. The release workflow runs it for a tag, and adds the container image and the Helm
# chart. docs/internals/releasing.md has the procedure.
release: ## Build binaries, also for macOS and FreeBSD, packages, bills of materials and checksums
	@[[ $(VERSION) != *+* ]] || { echo "$(VERSION) is not a release; see docs/internals/releasing.md"; exit 1; }
	@git tag --points-at HEAD | grep -qxF v$(VERSION) || { echo "run git tag v$(VERSION) first"; exit 1; }
	@$(MAKE) --no-print-directory package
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
