# The tests, in tiers; docs/dev/testing.md explains them. Nothing here runs a failed test again.
.PHONY: test test-build test-whole test-volumes test-others vet lint lint-ansible vulns verdict race race-core race-build armv6 bits32 prepare programs pages labs e2e test-arm test-machine nemesis disks test-all

RESULTS ?= .cache/results
# LABS is the number of labs with hosts that run at once.
LABS ?= 3
space := $() $()
ALL_TAGS = e2e,booted,bench,mutants

# $(call gotest,NAME,ENVIRONMENT) runs `go test` and records it. gotest_cached may take results from Go's cache.
gotest_cached = mkdir -p $(RESULTS); $(2) $$($(TOOL) -n gotestsum) --format $(or $(FORMAT),pkgname) --format-hide-empty-pkg --hide-summary skipped \
	--jsonfile $(RESULTS)/$(1).json -- -vet off
gotest = $(gotest_cached) -count 1
# $(call verdict,NAMES) judges these records together. With SKIPS=FILE any skip that is not in the file fails.
verdict = go run ./test/verdict -skips '$(SKIPS)' $(if $(filter labs,$(1)),-passes '$(PASSES)' -tree "$$(test/tree)") $(patsubst %,$(RESULTS)/%.json,$(1))
# PASSES has a file for each test on hosts, with the tree on which it last passed.
PASSES = $(or $(RELEVO_TEST_CACHE),/var/cache/relevo-test)/passes
# $(call either,WORDS) is a regular expression for any of them.
either = $(subst $(space),|,$(strip $(1)))
# Debian's sudo has a PATH of its own, without Go.
sudo = sudo env PATH="$$PATH"
as_root = @[ $$(id -u) = 0 ] || { echo 'Debian hosts run as containers, which needs root. Type the command again, and before it: $(sudo)' >&2; exit 1; }

# Compiler, linters and tests spend less time on garbage. Programs on hosts do not get this.
test vet lint race race-core race-build armv6 bits32 prepare programs pages labs: export GOGC = 300

# Go's cache does not notice a change of another program or of the kernel. So these always run: the packages that import
# os/exec, also in their tests, and those that test the kernel. The tests of quorum start only themselves.
STARTS_PROGRAMS = $(shell go list -e -tags mutants -f '{{.ImportPath}} {{.Imports}} {{.TestImports}} {{.XTestImports}}' ./... | awk '/os\/exec/ { print $$1 }')
TESTS_KERNEL = $(addprefix relevo.dev/relevo/,agent/host/vip avahi/lan health)
UNCACHED = $(sort $(filter-out %/quorum,$(STARTS_PROGRAMS)) $(TESTS_KERNEL))
# These flags are in GOFLAGS, so that tests which run the go command find all packages compiled. Inlining takes a third
# of the compiler's time, and pays only in the simulator.
with_controls = GOFLAGS="$$GOFLAGS -tags=mutants '-gcflags=relevo.dev/...=-l -dwarf=false' -gcflags=relevo.dev/relevo/agent/lease/...=-dwarf=false"
WHOLE = $(addprefix relevo.dev/relevo/,test/integration $(wildcard agent/addons))
VOLUMES = $(addprefix relevo.dev/relevo/,$(wildcard agent/addons/volumes/storage/simulation))
CACHED = $(filter-out $(WHOLE) $(VOLUMES) $(UNCACHED),$(shell go list -e -tags mutants ./...))
# These start first, so that none of them runs alone in the end.
LONGEST = $(addprefix relevo.dev/relevo/,agent/lease/sim agent/replica agent/host/vip test/golden test/release)
longest_first = $(filter $(LONGEST),$(1)) $(filter-out $(LONGEST),$(1))
# All processors are busy, and then compiler and linker are cheaper with one thread. Both end before their garbage matters.
UNIT_FLAGS = -timeout 20m -toolexec 'env GOMAXPROCS=1 GOGC=off GOMEMLIMIT=1GiB'
# Tests in fake time mostly wake each other's goroutines, which is cheaper with fewer threads.
HALF = $$((($$(nproc) + 1) / 2))
# The next test needs the stacks and the memory again.
KEEP_MEMORY = GODEBUG=gcshrinkstackoff=1,madvdontneed=0
UNIT_RECORDS = whole $(if $(VOLUMES),volumes) cached uncached

# The next three run side by side, so what they share is compiled before.
test-build:
	@$(TOOL) -n gotestsum >/dev/null
	@$(with_controls) go list -e -export ./... >/dev/null
# Whole agents take a fifth more processor time if they take turns with other work, so all else yields to them.
test-whole: test-build
	@$(call gotest_cached,whole,$(with_controls) $(KEEP_MEMORY)) $(UNIT_FLAGS) -cpu $(HALF) -p $(HALF) -parallel $(HALF) $(WHOLE)
# After an edit in an add-on these would run alone in the end, so they yield less. They overlap, because they wait for
# ticks of the kernel's clock.
test-volumes: test-build
	@$(call gotest_cached,volumes,$(with_controls) $(KEEP_MEMORY) nice -n 6) $(UNIT_FLAGS) -cpu $(HALF) -parallel $$(($$(nproc) + 1)) $(VOLUMES)
# Many of these wait, so more packages run than there are processors.
test-others: UNIT_FLAGS += -p $$(($$(nproc) + 1))
test-others: test-build
	@failed=0; \
		$(call gotest,uncached,$(with_controls) nice -n 9) $(UNIT_FLAGS) $(call longest_first,$(UNCACHED)) || failed=1; \
		$(call gotest_cached,cached,$(with_controls) $(KEEP_MEMORY) nice -n 9) $(UNIT_FLAGS) -cpu $(HALF) $(call longest_first,$(CACHED)) || failed=1; \
		exit $$failed

test: ## unit tests, simulator, whole agents, controls, golden files, docs, fuzz seeds; no root
	@rm -f $(UNIT_RECORDS:%=$(RESULTS)/%.json)
	@failed=0; \
		$(MAKE) --no-print-directory -k -j test-whole $(if $(VOLUMES),test-volumes) test-others || failed=1; \
		$(call verdict,$(UNIT_RECORDS)) || failed=1; \
		echo 'The tests on hosts were not run. They need root: $(sudo) make e2e'; \
		exit $$failed

verdict:
	@$(call verdict,$(RECORDS))

# The linters need every package and its tests compiled. With these flags `make test` has done that, or finds it done.
vet:
	$(with_controls) go vet -tags $(ALL_TAGS) ./...

# test/style checks these directories.
STYLED = cmd/... avahi/... health/... systemd/... agent agent/cluster agent/cluster/quorum agent/controlplane/... agent/failover/... agent/host/... \
	agent/lease/... agent/ops agent/replica/... agent/status/... agent/addons/bugreport/... agent/addons/volumes/...
lint: vet ## vet, gofmt, staticcheck, no file over 500 lines
	@! $$(go env GOROOT)/bin/gofmt -l agent avahi cmd health systemd test | sed 's/$$/: run gofmt -w on it/' | grep .
	@git ls-files '*.go' | xargs wc -l | awk '$$1 > 500 && $$2 != "total" { print $$2 " has over 500 lines: split it"; bad = 1 } END { exit bad }'
	go run ./test/style $(STYLED)
	$(with_controls) $(TOOL) staticcheck -tags $(ALL_TAGS) ./...

lint-ansible: ## check the Ansible role (ansible-lint)
	cd packaging/examples/ansible && ansible-lint --offline --strict --nocolor -q </dev/null 2>&1

vulns: ## known vulnerabilities that the program reaches (VULNDB=file:///… for a copy of Go's database)
	$(TOOL) govulncheck -db $(or $(VULNDB),https://vuln.go.dev) ./...

# sqlite/lib is C that was translated to Go, with memory of its own: watching it takes minutes. Its neighbours have to
# be watched, or the generic code that they share with sync.Map shows races that are none.
# The detector goes by what orders two accesses, so it needs no second processor.
RACE_FLAGS = -race -short -cpu 1 '-gcflags=modernc.org/sqlite/lib=-race=false -d=checkptr=0 -dwarf=false'
RACE = $(RACE_FLAGS) $(patsubst %,./agent/%,api cluster/... host/gate host/takeover host/vip replica/... kube services/kubesvc services/catalog/... failover/mastership addons/volumes/volumelease) ./systemd ./avahi ./health
# These simulate hours or days, which takes a minute here. They run with SLOW=1, and without the detector in `make test`.
RACE_SLOW = ^Test(IdleWritesNothing|TagsReachAll|TransferToTheUnreachable|RulesWithPromtool)$$
# A whole agent takes seconds here. Without SLOW=1 one test of each subject runs.
RACE_WHOLE = Access CA Cloudy BadDisk Domains CopiedCard PowerCut MasterCutOff NoLoss GateOutlivesAgent Blackout Pause PauseWithOlderRelease Guest Hooks Join Leave \
	KubernetesSwitchover LoneVoterWaits Metrics RecoverTwo Removal Services Doctor Switchover VerifyAndRehearse WebSessions
race_whole = $(if $(SLOW),.,^Test($(call either,$(RACE_WHOLE)))$$)
race_skip = $(if $(SLOW),,-skip '$(RACE_SLOW)')
# .ci/run has time only for these. They do not need client-go and SQLite compiled for the detector.
RACE_CORE = $(RACE_FLAGS) $(patsubst %,./agent/%,cluster/gossip cluster/peer cluster/quorum host/gate host/takeover)
race-build: # only compiles, which can wait for idle processors
	@CGO_ENABLED=1 go test -vet off -exec true $(RACE_CORE) >/dev/null
race-core:
	@$(call gotest,$@,CGO_ENABLED=1) -timeout 30m $(race_skip) $(RACE_CORE)
race: ## the race detector (gcc)
	@$(call gotest,$@,CGO_ENABLED=1) -timeout 30m $(race_skip) $(RACE)
	@$(call gotest,race-whole,CGO_ENABLED=1) -timeout 60m -run '$(race_whole)' $(RACE_FLAGS) $(WHOLE)

# health reads /proc and /sys, where alignment and the size of an int matter.
armv6: ## build for ARMv6, check its size, and run the tests of health on an emulated arm1176 (qemu-user-static)
	@GOARCH=arm GOARM=6 $(GOBUILD) -o .cache/relevo-armv6 ./cmd/relevo
	@n=$$(stat -c %s .cache/relevo-armv6); echo "the ARMv6 program has $$n bytes, of 42000000 at most"; [ $$n -le 42000000 ]
	@$(call gotest,$@,GOARCH=arm GOARM=6) -short -timeout 30m -exec 'qemu-arm-static -cpu arm1176' ./health

# The kernel of a 64-bit PC runs these without emulation. Compiling takes longer than they do, so nothing is inlined.
bits32: ## run the tests of the packages that handle files, sizes and times as 32-bit programs
	@$(call gotest,$@,GOARCH=386) '-gcflags=all=-l -dwarf=false' -short -timeout 30m $(patsubst %,./agent/%,addons/volumes/storage/steps addons/volumes/storage/mirror addons/backup/archive addons/backup/folder config util/durable)

prepare: # prints folders for PATH
	@go run ./test/hosts/prepare

# These packages have tests with real programs, and need no lab.
WITH_PROGRAMS = $(patsubst %,./agent/%,addons/maintenance/spread addons/maintenance/update addons/volumes/apps addons/volumes/storage/steps kube services/kubesvc controlplane/kubeadm replica replica/etcd replica/kine replica/lost $(if $(SLOW),addons/volumes/workloads cluster/quorum)) ./avahi ./test/k3s ./test/hosts
# Only the tests in files with the tag e2e run here: `make test` runs the others of these packages.
tagged_tests = $(shell grep -l '^//go:build.*e2e' $(PACKAGES:%=%/*_test.go) | xargs grep -ohP '^func \KTest\w+' | sort -u)
programs: PACKAGES = $(WITH_PROGRAMS)
# Chromium takes as long as all other programs, and can run beside them.
pages: PACKAGES = ./agent/addons/web
programs pages:
	$(as_root)
	@$(call gotest,$@,$(with_controls)) -tags e2e,mutants -p 1 -timeout 30m -run '^($(call either,$(tagged_tests)))$$' $(PACKAGES)

# $(call listed,COLUMN,VALUE) returns the tests in those rows of test/e2e/features.
listed = $(shell awk '/^[a-z]/ && $$$(1) == "$(2)" { $$1 = $$2 = ""; print }' test/e2e/features)
FEATURES = $(sort $(shell awk '/^[a-z]/ { print $$1 }' test/e2e/features))
feature_tests = $(foreach f,$(FEATURE),$(or $(call listed,1,$(f)),$(error there is no feature $(f): choose among $(FEATURES))))
chosen = $(FEATURE)$(filter-out .,$(RUN))
labs_run = $(if $(FEATURE),$(if $(filter-out .,$(RUN)),$(error give FEATURE or RUN, not both))^Test($(call either,$(feature_tests)))$$,$(RUN))
labs_skip = $(if $(SLOW)$(chosen),,$(call either,^Test($(call either,$(call listed,2,slow)))$$ $(SLOW_PARTS)))
# labs_partial matches the tests of which only a part runs. That does not count as a pass.
labs_partial = $(if $(findstring /,$(RUN))$(FAULT)$(EVENTS)$(KINDS),.,$(if $(labs_skip),$(call either,$(foreach p,$(SLOW_PARTS),$(firstword $(subst /, ,$(p)))))))
# These subtests are slow, in tests that are not.
SLOW_PARTS = ^TestOutages$$/^(OldImage|ByHand|Foreign)$$ ^TestUse$$/^(Replica|KubernetesServices)$$ ^TestUpkeep$$/^(Rotate|Rename|Network)$$ \
	^TestUse$$/^Backup$$/^(encrypted|open|a_new_board) ^TestUpkeep$$/^Package$$/^purge_from_the_last \
	^TestFence$$/^(the_cable_is_pulled._and|the_agent_has_no_file|the_agent_is_stopped) \
	^TestAutoFailover$$/^(its_host_is_shut_down|relevo_reboots_its_host|the_switch_is_off|relevo_is_removed)$$ ^TestLAN$$/^a_partition$$ \
	^TestAnsible$$/^(add|change|upgrade|replace) ^TestHotOnSilence$$/^(only|the_master_returns) \
	^TestKubeadm$$/^(switchover|the_agent.s_loop|the_cable|the_power|the_master_boots|removal)
labs: FORMAT = testname
labs:
	$(as_root)
	@failed=0; tree=$$(test/tree); \
		$(call gotest,$@) -tags e2e -parallel $(LABS) -timeout $(if $(SLOW)$(NEMESIS)$(FEATURE),12h,60m) -run '$(labs_run)' -skip '$(labs_skip)' ./test/e2e || failed=1; \
		go run ./test/verdict -save -passes '$(PASSES)' -tree "$$tree" -partial '$(labs_partial)' $(RESULTS)/$@.json; \
		exit $$failed

e2e: $(if $(chosen),,programs pages) labs ## the tests on hosts and with real programs (root); FEATURE= or RUN= chooses among those on hosts
	@$(call verdict,$^)

test-arm: FORMAT = testname
test-arm: ## emulated ARMv6, ARMv7 and arm64 boards install the package and join; the last becomes the master (root)
	$(as_root)
	@$(call gotest,$@) -tags e2e,booted -parallel 1 -timeout 90m -run '^TestBooted' ./test/e2e
	@$(call verdict,$@)

test-machine: FORMAT = testname
test-machine: ## an emulated Debian 13 is master and host of a volume, and runs labs in cgroup v2 (root)
	$(as_root)
	@$(call gotest,$@) -tags e2e,booted -p 1 -timeout 3h -run '^TestMachine' ./test/hosts ./test/e2e
	@$(call verdict,$@)

nemesis disks: FORMAT = standard-verbose
nemesis: ## N= rounds of two faults at a time on slow hosts, from SEED=, shared among KINDS=units,k3s,kubeadm; FAULT= in their names (root)
disks: ## each fault of a disk in each role, N= times; SEED=, KINDS= and FAULT= as for nemesis (root)
nemesis: N ?= 100
nemesis disks:
	$(as_root)
	@echo 'The whole log is in $(RESULTS)/$@.log'
	@$(call gotest,$@,NEMESIS=$(N)) -tags e2e -parallel $(LABS) -timeout 12h -run '(?i)^Test$@$$' ./test/e2e | \
		tee $(RESULTS)/$@.log | sed -un '/^=== Failed/,$$d; s/.*: nemesis: //p; s/.*: \(the whole journals\|two hosts answered\|SKIPPED\)/\1/p'
	@! grep -q SKIPPED $(RESULTS)/$@.log

# KUBERNETES lists the other versions that test-all tries: the API server of test/kube, and releases of conda-forge.
KUBERNETES ?= source 1.33.4 1.31.4
test-all: ## .ci/run, and the slow and the rare: wall clocks, cards, random faults, other Kubernetes versions, Debian 13, booted ARM (root)
	$(as_root)
	go clean -testcache
	.ci/run
	GOARCH=arm64 $(GOBUILD) -o /dev/null ./cmd/relevo
	PATH=$$PATH:$$($(MAKE) -s prepare) $(MAKE) race SLOW=1
	$(MAKE) verdict SKIPS=.ci/skips RECORDS="race race-whole"
	SLOW=1 go test -count 1 -timeout 60m -run TestDamagedFiles ./test/integration
	$(MAKE) e2e SKIPS=.ci/skips SLOW=1 LABS=2 RUN=Test
	for v in $(KUBERNETES); do RELEVO_TEST_KUBERNETES=$$v $(MAKE) e2e SKIPS=.ci/skips RUN='^Test(Outages|Kubeadm|K3s)$$'; done
	RELEVO_TEST_DEBIAN=trixie $(MAKE) e2e SKIPS=.ci/skips RUN='^Test(Outages|Upkeep)/^(Switchover|Failover|Package)|^TestRepository|^TestUpdate\b'
	$(MAKE) test-arm SKIPS=.ci/skips
	$(MAKE) test-machine SKIPS=.ci/skips
