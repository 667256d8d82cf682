# Everything here also works without make: the recipes are short on purpose.

GO         ?= go
FUZZTIME   ?= 60s
SEEDS      ?= 1000
SEED       ?= 0
RUNS       ?= 1
DURATION   ?= 1h
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
ERRCHECK    = github.com/kisielk/errcheck@v1.30.0
CYCLONEDX   = github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0
BUF         = github.com/bufbuild/buf/cmd/buf@v1.75.0
GOVULNCHECK = golang.org/x/vuln/cmd/govulncheck@v1.8.0

##@ Everyday work

.PHONY: run
run: ## three nodes on this machine
	$(GO) run ./cmd/parley dev

.PHONY: test
test: ## all tests but the slow and optional ones; lists what was skipped
	@GO='$(GO)' .ci/test ./...

.PHONY: lint
lint: lint-web ## gofmt, vet, iflint, staticcheck, errcheck, licences, known vulnerabilities, and lint-web
	@files=$$(gofmt -l .); [ -z "$$files" ] || { echo "gofmt: $$files"; exit 1; }
	$(GO) vet ./...
	$(GO) run ./test/lab/iflint
	$(GO) run $(STATICCHECK) ./...
	GO='$(GO)' .ci/errcheck $(ERRCHECK)
	GO='$(GO)' .ci/licences
	.ci/vulncheck $(GOVULNCHECK)

.PHONY: generate
generate: ## regenerate the generated code and reference pages
	$(GO) generate ./...

.PHONY: help
help: ## this list
	@awk -F ':.*## ' '/^##@ / { print gap substr($$0, 5) ":"; gap = "\n" } /^[a-z0-9-]+:.*## / { printf "  %-14s %s\n", $$1, $$2 }' Makefile

##@ Single checks

.PHONY: lint-web
lint-web: ## the web client: types (tsc, Debian's package node-typescript), and lines of at most 120 columns
	@command -v tsc >/dev/null || { echo 'tsc is missing: apt-get install node-typescript'; exit 1; }
	tsc -p web
	tsc -p web/tsconfig.worker.json
	@! LC_ALL=C.UTF-8 grep -rnE '^.{121}' web --include='*.js' --include='*.ts' --include='*.css' --include='*.html'

.PHONY: lint-proto
lint-proto: ## the .proto files (buf lint); 'generate' does it too
	$(GO) run $(BUF) lint api

.PHONY: licences
licences: ## licences of all linked modules; fails on one that is not allowed
	GO='$(GO)' .ci/licences

##@ Longer tests

.PHONY: race
race: ## all tests with the race detector: a quarter of an hour
	$(GO) test -race -timeout 30m ./...

.PHONY: fuzz
fuzz: ## every fuzz target for FUZZTIME (60s)
	@GO='$(GO)' .ci/fuzz $(FUZZTIME)

.PHONY: e2e
e2e: ## clusters of real processes: test/e2e, test/browser and a sample of test/matrix
	$(GO) test -count=1 -v ./test/e2e ./test/browser ./test/matrix

.PHONY: push
push: ## push notifications in real time: dying leaders, urgent messages, 1,000 devices, Chromium; two minutes on a quiet machine
	$(GO) test -p 1 -run '^TestPush' -count=1 -v ./test/e2e ./test/browser -long

.PHONY: setup-test
setup-test: ## the manual on machines in namespaces, with an ACME authority and Chromium; as root, in five minutes
	$(GO) test -count=1 -v -timeout 30m ./test/setup -long

.PHONY: mutants
mutants: ## mutation testing: check that a test catches each mutant; MUTANT=name runs one
	$(GO) run ./test/lab/mutants -mutant '$(MUTANT)'

##@ Tests with third-party programs

.PHONY: senders
senders: ## the real Alertmanager, Gatus, Netdata, Zabbix, Apprise and others post to a cluster; needs Debian 12
	cd test/senders && ./build.sh && $(GO) test -mod=mod -count=1 -v .

.PHONY: login-zitadel
login-zitadel: ## single sign-on in Chromium, at the example server of zitadel/oidc
	cd test/providers && $(GO) test -mod=mod -count=1 -v .

.PHONY: login-dex
login-dex: ## the same at dex, whose first build takes some minutes
	cd test/providers && ./build-dex.sh && $(GO) test -mod=mod -count=1 -v . -dex bin/dex

##@ Faults and simulations

.PHONY: chaos
chaos: ## kill nodes under load for a minute
	$(GO) run ./cmd/parley chaos

.PHONY: chaos-compose
chaos-compose: ## the same against containers; needs Docker
	deploy/chaos-compose.sh

.PHONY: sim
sim: ## simulate SEEDS (1000) clusters each with clients, with changing members, and with two lasting faults; SEED=n is the first seed; TOPOLOGY=lan or far
	cd test/lab/sim && $(GO) test -run '^Test(Sim|Churn|Progress)$$' -count=1 -timeout 120m -seeds $(SEEDS) -seed $(SEED) -topology '$(TOPOLOGY)'

.PHONY: model-files
model-files: ## search 20,000 random schedules for one that loses a file; SEED=n is the first seed
	cd node/files && $(GO) test -run '^TestModel$$' -count=1 -v -schedules 20000 -seed $(SEED)

.PHONY: model-urgent
model-urgent: ## search 2,000 random schedules for an urgent message that ends in silence, or whose report lies; SEED=n is the first seed
	cd node/internal/push && $(GO) test -run '^TestUrgentSearch$$' -count=1 -v -timeout 60m -schedules 2000 -seed $(SEED)

.PHONY: model-alerts
model-alerts: ## search 5,000 random schedules for an outage that pages nobody, or the wrong people; SEED=n is the first seed
	cd node/internal/push && $(GO) test -run '^TestAlertSearch$$' -count=1 -v -timeout 60m -schedules 5000 -seed $(SEED)

.PHONY: model-search
model-search: ## compare search with and without its index in SEEDS (1000) random histories
	cd fsm && $(GO) test -run '^TestSearchIndexChangesNoResult$$' -count=1 -v -timeout 0 -search-seeds $(SEEDS)

# ROW is an alias of SCENARIO.
.PHONY: matrix
matrix: ## each scenario of the fault matrix once; SCENARIO=names or patterns, with commas (SCENARIO=list lists them), RUNS=n, SEED=n, LONG=1, KEEP=directory, ATTACK=name
	cd test/matrix && $(GO) test -run '^TestMatrix$$' -count=1 -timeout 0 -scenario '$(or $(SCENARIO),$(ROW),all)' -runs $(RUNS) -seed $(SEED) $(if $(LONG),-long) $(if $(ATTACK),-attack $(ATTACK)) $(if $(KEEP),-keep $(KEEP))

.PHONY: soak
soak: ## all features under random faults for DURATION (1h); memory, descriptors and disk use must level off; SEED=n, KEEP=directory
	cd test/matrix && $(GO) test -run '^TestSoak$$' -count=1 -timeout 0 -soak $(DURATION) -seed $(SEED) $(if $(KEEP),-keep $(KEEP))

.PHONY: hostile
hostile: ## all attacks on a cluster: the scenario attackers of the matrix
	@$(MAKE) --no-print-directory matrix SCENARIO=attackers

##@ Benchmarks

.PHONY: bench
bench: ## the benchmarks of all packages
	$(GO) test -run '^$$' -bench . -benchmem ./...

.PHONY: bench-aged
bench-aged: ## two million messages and 2,000 tabs, beside an older binary and ripgrep; ROWS=names, OTHER=path, FLAGS='-messages n'
	cd test/aged && $(GO) test -run '^TestAged$$' -count=1 -v -timeout 90m -rows '$(or $(ROWS),all)' -other '$(abspath $(OTHER))' $(FLAGS)

.PHONY: bench-peers
bench-peers: ## compare with NATS JetStream and etcd, in ten minutes on a quiet machine
	cd test/bench && $(GO) run -mod=mod .

.PHONY: bench-far
bench-far: ## the same over long lines, as root, in a quarter of an hour; ROWS=, SYSTEMS=, BINARY=path, RTT=80,150,230, SHORT=1, FLAGS=-help
	cd test/bench && $(GO) run -mod=mod . far -rows '$(ROWS)' -systems '$(SYSTEMS)' -parley '$(abspath $(BINARY))' $(if $(RTT),-rtt $(RTT) -join-rtt $(RTT)) $(if $(SHORT),-short) $(FLAGS)

.PHONY: bench-gray
bench-gray: ## compare with NATS JetStream and etcd while one node is sick, as root, in five minutes; ROWS=, SYSTEMS=, BINARY=path, RUNS=n, FLAGS=-help
	cd test/bench && $(GO) run -mod=mod . gray -rows '$(ROWS)' -systems '$(SYSTEMS)' -parley '$(abspath $(BINARY))' -runs $(RUNS) $(FLAGS)

.PHONY: bench-web
bench-web: ## the web client beside that of the binary OTHER=path: a returning user, and 1,000 idle tabs; eight minutes
	cd test/browser && $(GO) test -run '^TestCompareSpeed$$' -count=1 -timeout 30m -compare '$(abspath $(OTHER))'

.PHONY: bench-urgent
bench-urgent: ## from an urgent message to the push service, beside the binary OTHER=path; eight minutes on a quiet machine
	cd test/e2e && $(GO) test -run '^TestUrgentLatency$$' -count=1 -v -timeout 30m -compare '$(abspath $(OTHER))'

.PHONY: bench-alerts
bench-alerts: ## a post with 10 and with 1,000 alerts firing, and the first notification beside the binary OTHER=path; two minutes
	cd test/e2e && $(GO) test -run '^TestAlertSpeed$$' -count=1 -v -timeout 30m -compare '$(abspath $(OTHER))'

.PHONY: bench-files
bench-files: ## files, compared with cp and with NATS' object store, in 90 s on a quiet machine
	cd test/bench && $(GO) run -mod=mod . -files

.PHONY: bench-smoke
bench-smoke: ## a short form of bench-peers, in half a minute
	cd test/bench && $(GO) run -mod=mod . -smoke

##@ Releases and images for the docs

.PHONY: release
release: ## archives, Debian packages and checksums, in dist/
	GO='$(GO)' deploy/release.sh

.PHONY: release-test
release-test: ## run the archives in dist/, and install the package in a container with systemd; as root on Debian, in a few minutes
	deploy/release-test.sh

.PHONY: sbom
sbom: ## the software bill of materials, as CycloneDX JSON: parley.cdx.json
	$(GO) run $(CYCLONEDX) app -json -licenses -main cmd/parley -output parley.cdx.json .

.PHONY: screenshots
screenshots: ## the images in docs/images, from 'parley dev --demo'; needs Debian's chromium, fonts-inter and fonts-noto-color-emoji
	cd test/browser && $(GO) test -run '^TestReadmeImages$$' -count=1 -v -readme-images '$(abspath docs/images)'

.PHONY: recording
recording: ## the README's recording of a failover; needs Docker, and Debian's tmux and termtosvg
	docs/images/record-failover.sh
