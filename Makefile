# relevo. `make help` lists what there is.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

# Derived once, at its first use. make ignores the exit status of $(shell).
VERSION ?= $(eval VERSION := $(or $(shell packaging/version),$(error packaging/version failed)))$(VERSION)
SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct 2>/dev/null || echo 0)
MTIME = $(shell date -u -d @$(SOURCE_DATE_EPOCH) +%Y-%m-%dT%H:%M:%SZ)
LDFLAGS = -s -w -X main.release=$(VERSION)
GOBUILD = CGO_ENABLED=0 GOOS=linux go build -trimpath -ldflags '$(LDFLAGS)'
BIN ?= bin/relevo
TOOL = go tool -modfile=packaging/tools/go.mod
RUN ?= .

# Whoever builds a release answers for it: docs/dev/release.md.
MAINTAINER ?= unofficial build <nobody@localhost.invalid>
export SOURCE_DATE_EPOCH MAINTAINER HOMEPAGE

# go.mod names the one Go that builds and tests relevo. Any other downloads it, even if it is set to GOTOOLCHAIN=local.
export GOTOOLCHAIN := $(shell sed -n 's/^toolchain //p' go.mod)

# All builds have the same flags, so that a package is compiled once: for tests, tools and the .deb. None keeps
# debugging data, which takes time to make.
export CGO_ENABLED = 0
export GOFLAGS := $(shell go env GOFLAGS) -trimpath -gcflags=all=-dwarf=false

.PHONY: help build demo docs vet lint lint-page lint-ansible vulns bench deb lintian apt soak model fuzz clean

help: ## list the targets
	@grep -hE '^[a-z0-9-]+:.*##' $(MAKEFILE_LIST) | awk -F ':.*## ' '{printf "  make %-9s %s\n", $$1, $$2}'

build: ## bin/relevo for this machine
	@$(GOBUILD) -o $(BIN) ./cmd/relevo
	@echo "built $(BIN) $(VERSION), $$(stat -c %s $(BIN) | numfmt --to=si)B"

demo: ## a master is killed, a standby takes over: four agents on loopback, no root, under a minute
	@echo "building the demo (the first time takes a minute or two) ..."
	@go build -o bin/demo ./test/demo
	@bin/demo

docs: ## write docs/reference anew, from the code
	@go test -vet off -count 1 -run '^Test(Reference|MetricsPage)$$' ./test/docs ./agent/api -update

include test/tiers.mk

# The linters need every package and its tests compiled. With these flags `make test` has done that, or finds it done.
vet:
	$(with_controls) go vet -tags e2e,booted,bench,mutants ./...

lint: vet lint-page ## vet, gofmt, staticcheck, no packed lines; lint-page
	@! $$(go env GOROOT)/bin/gofmt -l agent avahi cmd health systemd test | sed 's/$$/: run gofmt -w on it/' | grep .
	go run ./test/style cmd/... avahi/... health/... systemd/... agent agent/cluster agent/cluster/quorum agent/controlplane/... agent/failover/... \
		agent/host/... agent/lease/... agent/ops agent/replica/... agent/status/... agent/addons/bugreport/... agent/addons/volumes/...
	$(with_controls) $(TOOL) staticcheck -tags e2e,booted,bench,mutants ./...

# The packages go where Go does not look, since one of them has a Go file.
PAGELINT = .cache/pagelint
$(PAGELINT)/installed: $(addprefix test/pagelint/,package.json package-lock.json .npmrc eslint.config.js)
	@mkdir -p $(@D) && cp $^ $(@D) && cd $(@D) && npm ci --ignore-scripts --no-audit --no-fund && touch installed

lint-page: $(PAGELINT)/installed ## ESLint and tsc on the scripts of the web UI (Node.js 26)
	$(PAGELINT)/node_modules/.bin/eslint --config $(PAGELINT)/eslint.config.js agent/addons/web/static
	$(PAGELINT)/node_modules/.bin/tsc --noEmit --checkJs --project test/pagelint

lint-ansible: ## check the Ansible role (ansible-lint)
	cd packaging/examples/ansible && ansible-lint --offline --strict --nocolor -q </dev/null 2>&1

vulns: ## known vulnerabilities that the program reaches (VULNDB=file:///… for a copy of Go's database)
	$(TOOL) govulncheck -db $(or $(VULNDB),https://vuln.go.dev) ./...

bench: ## measure: failover, losses, replication, idle cost, size (root); RUN= chooses; writes docs/dev/benchmarks.md
	$(as_root)
	@SLOW=1 BENCH='$(RUN)' go test -tags e2e,bench -count 1 -timeout 6h -v -run '^TestBench' ./test/e2e
	@go test -tags e2e,bench -count 1 -timeout 60m -v -run '^TestBench.*$(RUN)' ./agent/addons/volumes/storage/steps

soak: ## every family of the lease's schedules and of the volumes' sequences, for SOAK= (default 10m) from the seed FIRST=
	@test/soak $${SOAK:-10m} $${FIRST:-$$(date +%s)000}

model: ## the lease with fence and watchdog as a formal model, every state of it (spin; under 2 GB)
	@test/model/check.sh

fuzz: ## every fuzzer for FUZZ= (default 1m); RUN= chooses
	@go run ./test/fuzz -each $(or $(FUZZ),1m) -run '$(RUN)'

# armhf is built for ARMv6: Raspberry Pi OS calls that armhf, too. Debian for a Pi 1 or Zero is armel, and gets the same program.
DEB_ARCHES ?= armhf:arm:6 armel:arm:6 arm64:arm64: amd64:amd64:
DIST ?= dist
COMPRESSION ?= xz

deb: ## dist/relevo_VERSION_{armhf,armel,arm64,amd64}.deb, relevo-web, relevo-apps and relevo-cloudy, reproducible
	@[[ '$(VERSION)' =~ ^[0-9][0-9A-Za-z.+~]*$$ ]] || { echo 'VERSION=$(VERSION) is not a version for these packages: write it like 1.2.3 or 1.2.3~rc1' >&2; exit 1; }
	@rm -rf $(DIST) && mkdir -p $(DIST)/stage
	@printf 'relevo (%s) stable; urgency=medium\n\n  * See /usr/share/doc/relevo/CHANGELOG.md.\n\n -- %s  %s\n' '$(VERSION)' "$$MAINTAINER" \
		"$$(date -uR -d @$(SOURCE_DATE_EPOCH))" | gzip -9n > $(DIST)/stage/changelog.gz
	@cp "$$($(TOOL) -n nfpm)" $(DIST)/stage/nfpm
	@go build -o $(DIST)/stage/relevo ./cmd/relevo
	@{ $(DIST)/stage/relevo man; cat packaging/relevo.1; } | gzip -9n > $(DIST)/stage/relevo.1.gz
	@for shell in bash zsh fish; do $(DIST)/stage/relevo completion $$shell > $(DIST)/stage/$$shell-completion; done
	@for a in $(DEB_ARCHES); do \
		IFS=: read -r deb arch arm <<< "$$a"; bin=$(DIST)/stage/relevo-$$deb; out=$(DIST)/relevo_$(VERSION)_$$deb.deb; \
		GOARCH=$$arch GOARM=$$arm $(GOBUILD) -o $$bin ./cmd/relevo; \
		GOOS=linux GOARCH=$$arch GOARM=$$arm packaging/notices | gzip -9n > $$bin-notices.gz; \
		sed -e "s|\$${ARCH}|$$deb|; s|\$${VERSION}|$(VERSION)|; s|\$${MTIME}|$(MTIME)|; s|\$${BIN}|$$bin|; s|\$${COMPRESSION}|$(COMPRESSION)|; s|\$${STAGE}|$(DIST)/stage|" nfpm.yaml > $$bin.yaml; \
		$(call nfpm,$$bin.yaml,$$out); \
		echo "built $$out, $$(stat -c %s $$out | numfmt --to=si)B (binary $$(stat -c %s $$bin | numfmt --to=si)B)"; \
	done
	@$(foreach p,apps cloudy web,$(call deb_for_all,$(p),$(DIST)/relevo-$(p)_$(VERSION)_all.deb);)

# $(call nfpm,CONFIG,FILE) is quiet unless it fails. nfpm prints its errors to standard output.
nfpm = log=$$($(DIST)/stage/nfpm package -f $(1) -p deb -t $(2)) || { echo "$$log" >&2; exit 1; }

# $(call deb_for_all,FOLDER,FILE) builds a package without a program.
deb_for_all = sed -e "s|\$${VERSION}|$(VERSION)|; s|\$${MTIME}|$(MTIME)|; s|\$${STAGE}|$(DIST)/stage|" packaging/$(1)/nfpm.yaml > $(DIST)/stage/$(1).yaml; \
	$(call nfpm,$(DIST)/stage/$(1).yaml,$(2)); echo "built $(2), $$(stat -c %s $(2) | numfmt --to=si)B"

# Goals of one command line keep their order with -j, too.
lintian: $(filter deb apt,$(MAKECMDGOALS)) ## check the packages in dist/ (lintian)
	lintian --fail-on error,warning $(DIST)/*.deb

APT ?= apt
apt: $(filter deb,$(MAKECMDGOALS)) ## apt/, a repository of dist/ that is signed with gpg's APT_KEY= and will be at APT_URL= (apt-utils, gpg, gpgv)
	@[ -n '$(APT_KEY)' -a -n '$(APT_URL)' ] || { echo 'the key or the URL is missing: type `make apt APT_KEY=FINGERPRINT APT_URL=https://…`' >&2; exit 1; }
	@# relevo-web is built last, so its package also shows that `make deb` finished.
	@[ -e $(DIST)/relevo-web_$(VERSION)_all.deb ] || { echo '$(DIST) lacks packages of version $(VERSION): type `make deb`' >&2; exit 1; }
	@gpg --batch --export $(APT_KEY) > $(DIST)/stage/keyring.gpg
	@printf '%s\n' 'Types: deb' 'URIs: $(APT_URL)' 'Suites: stable' 'Components: main' 'Signed-By: /usr/share/keyrings/relevo-archive-keyring.gpg' > $(DIST)/stage/relevo.sources
	@$(call deb_for_all,apt,$(DIST)/relevo-archive-keyring_$(VERSION)_all.deb)
	@packaging/apt/publish $(DIST) $(APT) $(APT_KEY)
	@echo "built $(APT), to be served at $(APT_URL)"

clean: ## remove what was built
	@rm -rf bin dist
