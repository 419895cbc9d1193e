# Run it with: go tool -modfile=tools/go.mod golangci-lint run   (or: task lint)
version: "2"

run:
  timeout: 10m
  modules-download-mode: readonly
  allow-parallel-runners: true
  build-tags: [faults, releases, long, packages, shells, clients]

issues:
  # Show every finding, not a sample.
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false

formatters:
  enable:
    - gofmt

linters:
  default: none
  enable:
    - bodyclose
    - depguard
    - errcheck
    - errorlint
    - exhaustive
    - forbidigo
    - govet
    - ineffassign
    - misspell
    - nolintlint
    - sloglint
    - staticcheck
    - unconvert
    - unused

  settings:
    # The import rules of ARCHITECTURE.md.
    #
    # Two traps of depguard, and how the rules below avoid them:
    #   - It looks up only the nearest entry of a sorted list. So within one list no entry may be a prefix of another,
    #     except "x$" beside "x/". Where a longer prefix must be refused inside an allowed one, that is a rule of its own.
    #   - A rule with only an allow list prints no reason. So each rule denies "muster/" with its reason and allows,
    #     with longer entries, the permitted imports ("lax": the longer entry wins).
    depguard:
      rules:
        everywhere:
          list-mode: lax
          files:
            - $all
          deny:
            - pkg: github.com/stretchr/testify
              desc: "the standard testing package and go-cmp are enough: one way to check, and a failure prints got and want"
            - pkg: github.com/pkg/errors
              desc: "the standard errors package and %w keep the chain that errors.Is and errors.As read"

        # wire: nothing but the standard library.
        wire:
          list-mode: strict
          files:
            - "${config-path}/wire/**"
            - "!$test"
          allow:
            - $gostd
          # strict already refuses all that is not listed above; these entries only carry the reason.
          deny:
            - pkg: muster/
              desc: "wire is the lowest layer and imports no other Muster package"
            - pkg: github.com/
              desc: "wire imports the standard library only, so that callers can use it without Muster's dependencies"
            - pkg: golang.org/
              desc: "wire imports the standard library only, so that callers can use it without Muster's dependencies"
            - pkg: go.uber.org/
              desc: "wire imports the standard library only, so that callers can use it without Muster's dependencies"
            - pkg: go.yaml.in/
              desc: "wire imports the standard library only, so that callers can use it without Muster's dependencies"
            - pkg: google.golang.org/
              desc: "wire imports the standard library only, so that callers can use it without Muster's dependencies"
            - pkg: gopkg.in/
              desc: "wire imports the standard library only, so that callers can use it without Muster's dependencies"
            - pkg: pgregory.net/
              desc: "wire imports the standard library only, so that callers can use it without Muster's dependencies"
        wire-tests:
          list-mode: lax
          files:
            - "${config-path}/wire/**_test.go"
          allow:
            - muster/wire$
            - muster/runtime/natstest$
          deny:
            - pkg: muster/
              desc: "tests of wire may import no Muster package except natstest"

        # runtime imports only wire, internal and its own packages.
        runtime:
          list-mode: lax
          files:
            - "${config-path}/runtime/**"
          allow:
            - muster/internal/
            - muster/wire$
            - muster/wire/
            - muster/runtime$
            - muster/runtime/
          deny:
            - pkg: muster/
              desc: "runtime serves every function, so it may import only wire, internal and its own packages"
        natstest-for-tests:
          list-mode: lax
          files:
            - $all
            - "!$test"
            - "!${config-path}/runtime/natstest/**"
            - "!${config-path}/cmd/**"
            - "!${config-path}/acceptance/**"
          deny:
            - pkg: muster/runtime/natstest
              desc: "natstest starts servers for tests; only test files, cmd and acceptance may import it"

        # A function imports only runtime, wire, internal and its own packages. To have subpackages,
        # it needs its own rule, like functions-join.
        functions:
          list-mode: lax
          files:
            - "${config-path}/functions/**"
            - "!${config-path}/functions/app/**"
            - "!${config-path}/functions/declare/**"
            - "!${config-path}/functions/join/**"
            - "!${config-path}/functions/resolve/**"
            - "!${config-path}/functions/rollout/**"
          allow:
            - muster/functions/internal/
            - muster/internal/
            - muster/wire$
            - muster/wire/
            - muster/runtime$
            - muster/runtime/
          deny:
            - pkg: muster/
              desc: "functions never import each other: they interact over NATS, so that each can be run, replaced and tested alone (a new function adds a rule like functions-join to .golangci.yml)"
        functions-app:
          list-mode: lax
          files:
            - "${config-path}/functions/app/**"
          allow:
            - muster/internal/
            - muster/wire$
            - muster/runtime$
            - muster/runtime/
            - muster/functions/app/
            - muster/functions/internal/
          deny:
            - pkg: muster/
              desc: "functions never import each other: they interact over NATS, so that each can be run, replaced and tested alone"
        functions-declare:
          list-mode: lax
          files:
            - "${config-path}/functions/declare/**"
          allow:
            - muster/internal/
            - muster/wire$
            - muster/wire/
            - muster/runtime$
            - muster/runtime/
            - muster/functions/declare$
            - muster/functions/declare/
            - muster/functions/internal/
          deny:
            - pkg: muster/
              desc: "functions never import each other: they interact over NATS, so that each can be run, replaced and tested alone"
        functions-join:
          list-mode: lax
          files:
            - "${config-path}/functions/join/**"
          allow:
            - muster/internal/
            - muster/wire$
            - muster/wire/
            - muster/runtime$
            - muster/runtime/
            - muster/functions/join$
            - muster/functions/join/
          deny:
            - pkg: muster/
              desc: "functions never import each other: they interact over NATS, so that each can be run, replaced and tested alone"
        functions-resolve:
          list-mode: lax
          files:
            - "${config-path}/functions/resolve/**"
          allow:
            - muster/internal/
            - muster/wire$
            - muster/wire/
            - muster/runtime$
            - muster/runtime/
            - muster/functions/resolve$
            - muster/functions/resolve/
            - muster/client$ # resolve.Watch forwards to client.Watch
          deny:
            - pkg: muster/
              desc: "functions never import each other: they interact over NATS, so that each can be run, replaced and tested alone"
        functions-rollout:
          list-mode: lax
          files:
            - "${config-path}/functions/rollout/**"
          allow:
            - muster/internal/
            - muster/wire$
            - muster/wire/
            - muster/runtime$
            - muster/runtime/
            - muster/functions/rollout$
            - muster/functions/rollout/
            - muster/functions/internal/
          deny:
            - pkg: muster/
              desc: "functions never import each other: they interact over NATS, so that each can be run, replaced and tested alone"
        functions-know-no-nats:
          list-mode: lax
          files:
            - "${config-path}/functions/**"
            - "!$test"
            - "!${config-path}/functions/resolve/watch.go" # a client function that uses the caller's connection
          deny:
            - pkg: github.com/nats-io/nats # nats.go, nats-server, natscli
              desc: "a function must not use NATS directly: runtime gives it requests, a store and a clock (nkeys, for sealing, is allowed)"
            - pkg: github.com/nats-io/jsm.go
              desc: "a function must not use NATS directly: runtime gives it requests, a store and a clock"
            - pkg: github.com/synadia-io/
              desc: "a function must not use NATS directly: runtime gives it requests, a store and a clock"
            - pkg: github.com/cloudevents/sdk-go/protocol/
              desc: "a function must not use NATS directly: runtime gives it requests, a store and a clock"

        # Packages that must build without a NATS client.
        values-hold-no-connection:
          list-mode: lax
          files:
            - "${config-path}/runtime/spec/**"
            - "${config-path}/runtime/payload/**"
            - "${config-path}/runtime/store/**"
            - "${config-path}/functions/declare/**"
            - "${config-path}/functions/join/**"
            - "${config-path}/functions/rollout/**"
            - "!$test"
          deny:
            - pkg: github.com/nats-io/nats
              desc: "this package must build without a NATS client; package runtime serves it"
            - pkg: muster/runtime$
              desc: "this package must build without a NATS client; package runtime serves it"
            - pkg: muster/runtime/ask
              desc: "this package must build without a NATS client; package runtime serves it"
            - pkg: muster/runtime/internal/
              desc: "this package must build without a NATS client; package runtime serves it"
            - pkg: muster/runtime/kv
              desc: "this package must build without a NATS client; package runtime serves it"
            - pkg: muster/runtime/link
              desc: "this package must build without a NATS client; package runtime serves it"
            - pkg: muster/runtime/queue
              desc: "this package must build without a NATS client; package runtime serves it"
            - pkg: muster/runtime/server
              desc: "this package must build without a NATS client; package runtime serves it"
            - pkg: muster/runtime/trigger
              desc: "this package must build without a NATS client; package runtime serves it"
            - pkg: muster/runtime/watch
              desc: "this package must build without a NATS client; package runtime serves it"

        # client imports only the protocol and a few small runtime packages.
        client:
          list-mode: lax
          files:
            - "${config-path}/client/**"
            - "!$test"
          allow:
            - muster/wire$
            - muster/internal/dial$
            - muster/internal/resend$
            - muster/runtime/ask$
            - muster/runtime/lease$
            - muster/runtime/link$
            - muster/runtime/watch$
          deny:
            - pkg: muster/
              desc: "users import client, so it must not link the server, metrics or functions"

        # client depends on the bucket reader, so the reader has the same restriction.
        reader:
          list-mode: lax
          files:
            - "${config-path}/runtime/internal/reader/**"
            - "!$test"
          allow:
            - muster/wire$
            - muster/runtime/link$
            - muster/runtime/server$
          deny:
            - pkg: muster/
              desc: "client links the reader, so it may import only wire, runtime/link and runtime/server"

        # Pure files: every decision is a function of its arguments.
        pure-files:
          list-mode: lax
          files:
            - "${config-path}/functions/*/machine/**"
            - "${config-path}/functions/app/internal/machine/**"
            - "${config-path}/functions/*/record.go"
            - "${config-path}/functions/*/quorum/**"
            - "${config-path}/functions/join/rackconfig/**"
            - "${config-path}/functions/declare/change.go"
            - "${config-path}/functions/declare/undo_plan.go"
            - "${config-path}/internal/server/users/directory.go"
            - "${config-path}/internal/server/users/rules.go"
            - "${config-path}/edge/sled/state.go"
            - "${config-path}/edge/sled/validate.go"
            - "${config-path}/edge/sled/epochs.go"
            - "${config-path}/edge/sled/lifecycle.go"
            - "${config-path}/edge/sled/distribution.go"
            - "${config-path}/edge/sled/trial.go"
            - "!$test"
          deny:
            - pkg: math/rand
              desc: "pure files take randomness as an argument, so that a test can replay any decision"
            - pkg: crypto/rand
              desc: "pure files take randomness as an argument (an io.Reader), so that a test can replay any decision"

        # Pure packages that must not import runtime.
        pure-packages:
          list-mode: lax
          files:
            - "${config-path}/functions/*/quorum/**"
            - "${config-path}/functions/join/rackconfig/**"
            - "${config-path}/functions/resolve/machine/**"
          deny:
            - pkg: muster/runtime
              desc: "this package is pure: callers pass in all the data that it needs"

        # edge: runtime, wire, join's quorum and its own package.
        edge:
          list-mode: lax
          files:
            - "${config-path}/edge/**"
            - "!${config-path}/edge/hive/**"
            - "!${config-path}/edge/sled/**"
          allow:
            - muster/internal/
            - muster/wire$
            - muster/wire/
            - muster/runtime$
            - muster/runtime/
            - muster/functions/join/quorum$
            - muster/edge/internal/
          deny:
            - pkg: muster/
              desc: "edge programs depend only on the protocol: they may import runtime, wire, internal and functions/join/quorum (a new edge program adds a rule like edge-sled to .golangci.yml)"
        edge-hive:
          list-mode: lax
          files:
            - "${config-path}/edge/hive/**"
          allow:
            - muster/internal/
            - muster/wire$
            - muster/wire/
            - muster/runtime$
            - muster/runtime/
            - muster/functions/join/quorum$
            - muster/edge/hook$
            - muster/edge/internal/
            - muster/edge/hive$
            - muster/edge/hive/
          deny:
            - pkg: muster/
              desc: "edge programs depend only on the protocol: they may import runtime, wire, internal and functions/join/quorum"
        edge-sled:
          list-mode: lax
          files:
            - "${config-path}/edge/sled/**"
          allow:
            - muster/internal/
            - muster/wire$
            - muster/wire/
            - muster/runtime$
            - muster/runtime/
            - muster/functions/join/quorum$
            - muster/edge/hook$
            - muster/edge/internal/
            - muster/edge/sled$
            - muster/edge/sled/
          deny:
            - pkg: muster/
              desc: "edge programs depend only on the protocol: they may import runtime, wire, internal and functions/join/quorum"

        # A command imports shared packages, but never another command. cmd/muster assembles them.
        cmd-cli:
          list-mode: lax
          files:
            - "${config-path}/cmd/muster/cli/**"
            - "!${config-path}/cmd/muster/cli/clitest/**"
          allow:
            - muster/cmd/muster/internal/cmdline$
            - muster/internal/version$
          deny:
            - pkg: muster/
              desc: "cli is the framework for all commands, so it imports none of them"
        cmd-functions:
          list-mode: lax
          files:
            - "${config-path}/cmd/muster/functions/**"
          deny:
            - pkg: muster/cmd/
              desc: "commands import the table of functions, so it imports nothing from cmd"
        cmd-perms:
          list-mode: lax
          files:
            - "${config-path}/cmd/muster/perms/**"
            - "!$test"
          allow:
            - muster/cmd/muster/cli$
            - muster/cmd/muster/functions$
            - muster/internal/server/role$
          deny:
            - pkg: muster/cmd/
              desc: "within cmd, perms may import only cli, functions and role"
        cmd-connection:
          list-mode: lax
          files:
            - "${config-path}/cmd/muster/connection/**"
            - "!$test"
          allow:
            - muster/cmd/muster/cli$
            - muster/cmd/muster/perms$
          deny:
            - pkg: muster/cmd/
              desc: "within cmd, connection may import only cli and perms"
        cmd-commands:
          list-mode: lax
          files:
            - "${config-path}/cmd/muster/*/**"
            - "!${config-path}/cmd/muster/cli/**"
            - "!${config-path}/cmd/muster/functions/**"
            - "!${config-path}/cmd/muster/perms/**"
            - "!${config-path}/cmd/muster/connection/**"
            - "!$test"
          allow:
            - muster/cmd/muster/cli$
            - muster/cmd/muster/connection$
            - muster/cmd/muster/call/
            - muster/internal/server/backup$
            - muster/cmd/muster/internal/cmdline$
            - muster/internal/server/enrol$
            - muster/internal/server/node$
            - muster/internal/server/pki$
            - muster/cmd/muster/internal/progress$
            - muster/cmd/muster/internal/prompt$
            - muster/internal/server/role$
            - muster/cmd/muster/internal/ship$
            - muster/internal/server/users$
            - muster/cmd/muster/glance$ # the summary for status and the board
            - muster/cmd/muster/board$
            - muster/cmd/muster/board/
            - muster/cmd/muster/screen$
            - muster/cmd/muster/functions$
          deny:
            - pkg: muster/cmd/
              desc: "a command never imports another command, only the shared packages listed here"
        clitest-for-tests:
          list-mode: lax
          files:
            - $all
            - "!$test"
          deny:
            - pkg: muster/cmd/muster/cli/clitest
              desc: "clitest runs commands in tests; only test files may import it"

        # bench: it measures Muster as callers see it.
        bench:
          list-mode: lax
          files:
            - "${config-path}/bench/**"
          allow:
            - muster/client$
            - muster/wire$
          deny:
            - pkg: muster/
              desc: "benchmarks measure what users get, so they import only client and wire"

        fn:
          list-mode: lax
          files:
            - "${config-path}/fn/**"
            - "!$test"
          allow:
            - muster/fn$
            - muster/fn/
            - muster/internal/
            - muster/wire$
            - muster/runtime$
            - muster/runtime/
          deny:
            - pkg: muster/
              desc: "users link fn, so it imports only wire, internal and runtime"
        examples:
          list-mode: lax
          files:
            - "${config-path}/examples/**"
          allow:
            - muster/client$
            - muster/fn$
            - muster/fn/fntest$
            - muster/wire$
          deny:
            - pkg: muster/
              desc: "examples use what users get, so they import only fn, client and wire"

        internal:
          list-mode: lax
          files:
            - "${config-path}/internal/**"
            - "!${config-path}/internal/testing/banktest/**" # a custom function for tests
            - "!$test"
          allow:
            - muster/internal/
            - muster/wire$
          deny:
            - pkg: muster/
              desc: "every layer imports internal, so it imports only wire"

        pack:
          list-mode: lax
          files:
            - "${config-path}/deploy/pack/**"
            - "!$test"
          allow:
            - muster/internal/version$
          deny:
            - pkg: muster/
              desc: "pack builds the program, and shares only its version with it"

        # cmd/muster, acceptance and the tests of deploy may import everything. A new top-level
        # directory may import no Muster package until it has a rule.
        unlisted:
          list-mode: lax
          files:
            - $all
            - "!${config-path}/internal/**"
            - "!${config-path}/wire/**"
            - "!${config-path}/runtime/**"
            - "!${config-path}/functions/**"
            - "!${config-path}/edge/**"
            - "!${config-path}/client/**"
            - "!${config-path}/fn/**"
            - "!${config-path}/examples/**"
            - "!${config-path}/source.go"
            - "!${config-path}/bench/**"
            - "!${config-path}/cmd/**"
            - "!${config-path}/deploy/**_test.go"
            - "!${config-path}/deploy/pack/**"
            - "!${config-path}/acceptance/**"
          deny:
            - pkg: muster/
              desc: "this directory has no import rule: add one to ARCHITECTURE.md and .golangci.yml"

    errcheck:
      exclude-functions:
        # No caller could act on an error from printing, or from closing a finished connection or
        # body.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (io.ReadCloser).Close
        - (net.Conn).Close
        - (net.Listener).Close
        # With returns its receiver, which is an error.
        - (*muster/wire.Error).With

    exhaustive:
      # States are closed lists. A default case does not excuse a state that somebody forgot.
      default-signifies-exhaustive: false
      # Check only Muster's enums. Other modules' enums may grow, so a default case is right for them.
      only-types:
        - ^muster/

    forbidigo:
      analyze-types: true
      forbid:
        # The exclusions below match the word in brackets.
        - pattern: ^fmt\.Print(f|ln)?$
          msg: "[stdout] only cmd prints: hand a *slog.Logger or an io.Writer in"
        - pattern: ^print(ln)?$
          msg: "[stdout] only cmd prints: hand a *slog.Logger or an io.Writer in"
        - pattern: ^time\.(Now|Since|Until|After|AfterFunc|Sleep|Tick|NewTimer|NewTicker)$
          msg: "[pure] pure files take the time as an argument"
        - pattern: ^rand\.
          msg: "[pure] pure files take randomness as an argument"
        # These read crypto/rand themselves; each has a form that takes a reader.
        - pattern: ^nkeys\.(Create(User|Account|Server|Cluster|Operator|Pair|CurveKeys)|KeyPair\.Seal)$
          msg: "[pure] pure files take randomness as an argument: use the WithRand form"
        - pattern: ^uuid\.New|^nuid\.
          msg: "[pure] pure files take ids as arguments"

    nolintlint:
      require-explanation: true
      require-specific: true
      allow-unused: false

    sloglint:
      no-global: all
      static-msg: true
      key-naming-case: snake

    staticcheck:
      # The defaults, less two rewrites that are a matter of taste, plus ST1000: every package has a package comment.
      checks:
        - all
        - -ST1003
        - -ST1016
        - -ST1020
        - -ST1021
        - -ST1022
        - -QF1001
        - -QF1008
        - -QF1010

  exclusions:
    rules:
      - linters: [forbidigo]
        text: '\[stdout\]'
        path: ^cmd/|^acceptance/|_test\.go$
      - linters: [forbidigo]
        text: '\[pure\]'
        path: _test\.go$
      - linters: [forbidigo]
        text: '\[pure\]'
        path-except: ^functions/([^/]+/(internal/)?machine/.+\.go|(file|secret)/record\.go|[^/]+/quorum/.+\.go|join/rackconfig/.+\.go|declare/(change|undo_plan)\.go)$|^runtime/store/internal/pacer/|^fn/internal/core/|^functions/registry/(entry|cursor)\.go$|^internal/server/users/(directory|rules|access)\.go$|^edge/hive/(plan|changes|predecessor|healthcheck|status|offline|backend|duplicate|restored|incidents|staging)\.go$|^edge/sled/(state|validate|epochs|lifecycle|distribution|trial)\.go$
      # These tables call the state machine only to reach a state.
      - linters: [errcheck]
        path: ^functions/join/machine/machine_test\.go$
      # A test that cannot close what it opened fails in other ways.
      - linters: [errcheck]
        path: _test\.go$
        text: Error return value of .*\.[Cc]lose` is not checked
