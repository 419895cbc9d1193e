# go tool -modfile=tools/go.mod task --list
# Two commands need no task at all: go run ./cmd/muster up, and go test ./...
version: "3"

vars:
  TOOL: go tool -modfile=tools/go.mod

tasks:
  dev:
    desc: "Run everything in one process; flags after --, as in: task dev -- --sleds 8"
    interactive: true
    cmds:
      - go run ./cmd/muster up {{.CLI_ARGS}}

  test:
    desc: "Run the quick tests"
    cmds:
      - go test {{.CLI_ARGS | default "./..."}}

  test:slow:
    desc: "Run the quick and the slow tests, with the programs that they need"
    cmds:
      - .ci/run test {{.CLI_ARGS}}

  test:race:
    desc: "Run the quick and the slow tests with the race detector, in random order (needs a C compiler)"
    env:
      CGO_ENABLED: "1"
      TEST_TIER: slow
    cmds:
      - go test -race -shuffle=on -timeout 2h {{.CLI_ARGS | default "./..."}}

  test:three:
    desc: "Run the suites of the store, the functions and the product on three NATS servers instead of one"
    env:
      NATSTEST_SERVERS: "3"
      TEST_TIER: slow
    cmds:
      - go test -count=1 -timeout 2h {{.CLI_ARGS | default "./functions/... ./runtime/... ./acceptance/..."}}

  soak:
    desc: "Inject faults into three servers and two replicas for SOAK (default 1h), as in: task soak SOAK=10m"
    vars:
      SOAK: '{{.SOAK | default "1h"}}'
    env:
      SOAK: '{{.SOAK}}'
      TEST_TIER: slow
    cmds:
      - go test -count=1 -timeout 0 -v -run '^TestClusterFaults$' {{.CLI_ARGS}} ./acceptance

  soak:order:
    desc: "Inject faults into the whole product in random order for SOAK (default 1h); RAPID_SEED sets the order"
    vars:
      SOAK: '{{.SOAK | default "1h"}}'
    env:
      SOAK: '{{.SOAK}}'
      TEST_TIER: slow
    cmds:
      - go test -count=1 -timeout 0 -v -run '^TestRandomFaults$' {{.CLI_ARGS}} ./acceptance

  soak:observer:
    desc: "Make good and bad changes to a real agent for SOAK (default 1h), and compare status with what runs; RAPID_SEED sets the order"
    vars:
      SOAK: '{{.SOAK | default "1h"}}'
    env:
      SOAK: '{{.SOAK}}'
      TEST_TIER: slow
    cmds:
      - go test -count=1 -timeout 0 -v -run '^TestObserver_RandomChanges$' {{.CLI_ARGS}} ./acceptance

  soak:incidents:
    desc: "Take real apps through faults, rollbacks and restores for SOAK (default 20m), and judge Muster from outside; RAPID_SEED sets the order"
    vars:
      SOAK: '{{.SOAK | default "20m"}}'
    env:
      SOAK: '{{.SOAK}}'
      TEST_TIER: slow
    cmds:
      - go test -count=1 -timeout 0 -v -run '^TestObserver_RandomIncidents$' {{.CLI_ARGS}} ./acceptance

  lint:
    desc: "Check formatting, imports and the other rules of .golangci.yml"
    cmds:
      - .ci/run format lint

  bench:
    desc: "Run the Go benchmarks; for a running fleet see: go run ./cmd/muster bench --help"
    cmds:
      - go test -run '^$' -bench . -benchmem {{.CLI_ARGS | default "./..."}}

  bench:peers:
    desc: "Compare Muster with etcd, a plain loop over NATS KV, and workerd; flags after --, as in: task bench:peers -- --rounds 5"
    cmds:
      - go -C bench/peers run . {{.CLI_ARGS}}

  fuzz:
    desc: "Run each fuzz target for FUZZTIME, as in: task fuzz FUZZTIME=5m"
    vars:
      FUZZTIME: '{{.FUZZTIME | default "30s"}}'
    cmds:
      - |
        set -euo pipefail
        for pkg in $(go list ./...); do
          for target in $(go test -list '^Fuzz' "$pkg" | grep '^Fuzz' || true); do
            echo "== $pkg $target for {{.FUZZTIME}}"
            go test -run '^$' -fuzz "^$target\$" -fuzztime '{{.FUZZTIME}}' "$pkg"
          done
        done

  package:
    desc: "Build tar.gz, deb and a container image in dist/; flags after --, as in: task package -- --arch amd64"
    cmds:
      - go run ./deploy/pack {{.CLI_ARGS}}

  ci:
    desc: "Run every CI check; steps after --, as in: task ci -- full"
    cmds:
      - .ci/run {{.CLI_ARGS}}

  vuln:
    desc: "Check for calls to functions with known vulnerabilities (needs the Go vulnerability database)"
    cmds:
      - .ci/vuln
