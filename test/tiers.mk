# The tests, in tiers; docs/dev/testing.md explains them. Nothing here runs a failed test again.
.PHONY: test test-agents verdict race race-core race-build armv6 bits32 prepare programs pages labs e2e test-arm test-machine nemesis disks test-all

RESULTS ?= .cache/results
# LABS is the number of labs with hosts that run at once.
LABS ?= 3
# PASSES has a file for each test on hosts, with the tree on which it last passed.
PASSES = $(or $(RELEVO_TEST_CACHE),/var/cache/relevo-test)/passes

# $(call gotest,NAME,ENVIRONMENT) runs `go test` and records it. gotest_cached may take results from Go's cache.
gotest_cached = mkdir -p $(RESULTS); rm -f $(RESULTS)/$(1).json; $(2) $$($(TOOL) -n gotestsum) --format $(or $(FORMAT),pkgname) --format-hide-empty-pkg \
	--hide-summary skipped --jsonfile $(RESULTS)/$(1).json -- -vet off
gotest = $(gotest_cached) -count 1
# $(call verdict,NAMES) judges these records together. With SKIPS=FILE any skip that is not in the file fails.
verdict = go run ./test/verdict -skips '$(SKIPS)' $(if $(filter labs,$(1)),-passes '$(PASSES)' -tree "$$(test/tree)") $(patsubst %,$(RESULTS)/%.json,$(1))
as_root = @[ $$(id -u) = 0 ] || { echo 'Debian hosts run as containers, which needs root. Type the command again, and before it: sudo env PATH="$$PATH"' >&2; exit 1; }
chosen = $(SHARD)$(FEATURE)$(filter-out .,$(RUN))
# Slow tests leave themselves out, unless a shard, a feature or a name chooses them.
short = $(if $(SLOW)$(chosen),,-short)

# Compiler, linters and tests spend less time on garbage. Programs on hosts do not get this.
test test-agents vet lint race race-core race-build armv6 bits32 prepare programs pages labs: export GOGC = 300
# These flags are in GOFLAGS, so that tests which run the go command find all packages compiled. Inlining takes a third
# of the compiler's time, and pays only in the simulator. The next test needs the stacks and the memory again.
with_controls = GOFLAGS="$$GOFLAGS -tags=mutants '-gcflags=relevo.dev/...=-l -dwarf=false' -gcflags=relevo.dev/relevo/agent/lease/...=-dwarf=false"
keep_memory = GODEBUG=gcshrinkstackoff=1,madvdontneed=0
# Many tests wait, so more run than there are processors. Compiler and linker are then cheaper with one thread.
UNIT_FLAGS = -timeout 20m -p $$(($$(nproc) + 1)) -toolexec 'env GOMAXPROCS=1 GOGC=off GOMEMLIMIT=1GiB'
# Tests in fake time mostly wake each other's goroutines, which is cheaper with fewer threads.
FAKE_TIME_FLAGS = $(UNIT_FLAGS) -cpu $$((($$(nproc) + 1) / 2))
AGENTS = $(addprefix relevo.dev/relevo/,test/integration $(wildcard agent/addons/volumes/storage/simulation agent/addons))
# Go's cache does not notice a change of another program or of the kernel. So these always run: the packages that import
# os/exec, also in their tests, and those that test the kernel. The tests of quorum start only themselves.
STARTS_PROGRAMS = $(shell go list -e -tags mutants -f '{{.ImportPath}} {{.Imports}} {{.TestImports}} {{.XTestImports}}' ./... | grep os/exec | cut -d' ' -f1)
UNCACHED = $(sort $(filter-out %/quorum $(AGENTS),$(STARTS_PROGRAMS)) $(addprefix relevo.dev/relevo/,agent/host/vip avahi/lan health))
CACHED = $(filter-out $(AGENTS) $(UNCACHED),$(shell go list -e -tags mutants ./...))

test: ## unit tests, simulator, a sample of whole agents, golden files, docs, fuzz seeds; no root
	@$(call gotest,uncached,$(with_controls)) $(UNIT_FLAGS) $(UNCACHED) || failed=1; \
		$(call gotest_cached,cached,$(with_controls) $(keep_memory)) $(FAKE_TIME_FLAGS) $(CACHED) || failed=1; \
		$(call gotest_cached,sample,$(with_controls) $(keep_memory)) $(FAKE_TIME_FLAGS) -short $(AGENTS) || failed=1; \
		$(call verdict,uncached cached sample) || failed=1; \
		echo 'Not run: make test-agents, and the tests on hosts: sudo env PATH="$$PATH" make e2e'; exit $${failed:-0}
test-agents: ## all tests of whole agents and of simulated volumes, with their controls; no root
	@$(call gotest_cached,agents,$(with_controls) $(keep_memory)) $(FAKE_TIME_FLAGS) $(AGENTS) || failed=1; $(call verdict,agents); exit $${failed:-0}
verdict:
	@$(call verdict,$(RECORDS))

# sqlite/lib is C that was translated to Go, with memory of its own: watching it takes minutes. Its neighbours have to
# be watched, or the generic code that they share with sync.Map shows races that are none.
# The detector goes by what orders two accesses, so it needs no second processor.
RACE_FLAGS = -race $(if $(SLOW),,-short) -cpu 1 '-gcflags=modernc.org/sqlite/lib=-race=false -d=checkptr=0 -dwarf=false'
# .ci/run has time only for these. They do not need client-go and SQLite compiled for the detector.
RACE_CORE = $(RACE_FLAGS) $(addprefix ./agent/,cluster/gossip cluster/peer cluster/quorum host/gate host/takeover)
race-build: # only compiles, which can wait for idle processors
	@CGO_ENABLED=1 go test -vet off -exec true $(RACE_CORE) >/dev/null
race-core:
	@$(call gotest,$@,CGO_ENABLED=1) -timeout 30m $(RACE_CORE)
race: ## the race detector, also on a sample of whole agents (gcc)
	@$(call gotest,$@,CGO_ENABLED=1) -timeout 90m $(RACE_FLAGS) $(filter-out %/simulation,$(AGENTS)) ./systemd ./avahi ./health $(addprefix ./agent/,api cluster/... \
		host/gate host/takeover host/vip replica/... kube services/kubesvc services/catalog/... failover/mastership addons/volumes/volumelease)

# health reads /proc and /sys, where alignment and the size of an int matter.
armv6: ## build for ARMv6, check its size, and run the tests of health on an emulated arm1176 (qemu-user-static)
	@GOARCH=arm GOARM=6 $(GOBUILD) -o .cache/relevo-armv6 ./cmd/relevo
	@n=$$(stat -c %s .cache/relevo-armv6); echo "the ARMv6 program has $$n bytes, of 42000000 at most"; [ $$n -le 42000000 ]
	@$(call gotest,$@,GOARCH=arm GOARM=6) -short -timeout 30m -exec 'qemu-arm-static -cpu arm1176' ./health
# The kernel of a 64-bit PC runs these without emulation. Compiling takes longer than they do, so nothing is inlined.
bits32: ## run the tests of the packages that handle files, sizes and times as 32-bit programs
	@$(call gotest,$@,GOARCH=386) '-gcflags=all=-l -dwarf=false' -short -timeout 30m $(addprefix ./agent/,addons/volumes/storage/steps addons/volumes/storage/mirror addons/backup/archive addons/backup/folder config util/durable)

prepare: # prints folders for PATH
	@go run ./test/hosts/prepare
# Files with the tag e2e outside test/e2e have the tests with real programs. Those in Chromium can run beside the others.
with_programs = $(filter-out ./test/e2e/%,$(shell grep -rl --include '*_test.go' '^//go:build.*e2e' ./agent ./avahi ./test))
programs: FILES = $(filter-out ./agent/addons/web/%,$(with_programs))
pages: FILES = $(filter ./agent/addons/web/%,$(with_programs))
programs pages:
	$(as_root)
	@$(call gotest,$@,$(with_controls)) $(short) -tags e2e,mutants -p 1 -timeout 30m -run "^($$(grep -ohP '^func \KTest\w+' $(FILES) | paste -sd'|'))$$" $(sort $(dir $(FILES)))

labs test-arm test-machine: FORMAT = testname
labs:
	$(as_root)
	@tree=$$(test/tree); run=$(if $(filter-out .,$(RUN)),'$(RUN)'$(if $(SHARD)$(FEATURE),$(error give RUN alone)),$$(go run ./test/verdict -choose -shard '$(SHARD)' -features '$(FEATURE)')); \
		$(call gotest,$@) $(short) -tags e2e -parallel $(LABS) -timeout $(if $(short),60m,12h) -run "$$run" ./test/e2e || failed=1; \
		go run ./test/verdict -save -passes '$(PASSES)' -tree "$$tree" $(if $(findstring /,$(RUN))$(FAULT)$(EVENTS)$(KINDS),-partial) $(RESULTS)/$@.json; exit $${failed:-0}
e2e: $(if $(filter nohosts,$(SHARD)),race programs,$(if $(chosen),,programs pages) labs) ## the tests on hosts and with real programs (root); SHARD=, FEATURE= or RUN= chooses
	@$(call verdict,$^)
test-arm: ## emulated ARMv6, ARMv7 and arm64 boards install the package and join; the last becomes the master (root)
test-machine: ## an emulated Debian 13 is master and host of a volume, and runs labs in cgroup v2 (root)
test-arm test-machine:
	$(as_root)
	@$(call gotest,$@) -tags e2e,booted -p 1 -timeout 3h $(if $(filter test-arm,$@),-parallel 1 -run ^TestBooted,-run ^TestMachine ./test/hosts) ./test/e2e
	@$(call verdict,$@)
nemesis disks: FORMAT = standard-verbose
nemesis: ## N= rounds of two faults at a time on slow hosts, from SEED=, shared among KINDS=units,k3s,kubeadm; FAULT= in their names (root)
disks: ## each fault of a disk in each role, N= times; SEED=, KINDS= and FAULT= as for nemesis (root)
nemesis: N ?= 100
nemesis disks:
	$(as_root)
	@echo 'The whole log is in $(RESULTS)/$@.log'
	@$(call gotest,$@,NEMESIS=$(N) SEED=$${SEED:-$$(date +%s)}) -tags e2e -parallel $(LABS) -timeout 12h -run '(?i)^Test$@$$' ./test/e2e | \
		tee $(RESULTS)/$@.log | sed -un '/^=== Failed/,$$d; s/.*: nemesis: //p; s/.*: \(the whole journals\|two hosts answered\|SKIPPED\)/\1/p'
	@! grep -q SKIPPED $(RESULTS)/$@.log
test-all: ## .ci/run, all shards with more rounds, other Kubernetes versions, Debian 13, booted ARM (root)
	$(as_root)
	@test/all
