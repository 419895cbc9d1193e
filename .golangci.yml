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
    # Who may import whom. ARCHITECTURE.md, "Who may import whom", in a form that a machine checks.
    #
    # Two traps of depguard, and how the rules below avoid them:
    #   - It looks up only the nearest entry of a sorted list. So within one list no entry may be a prefix of another,
    #     except "x$" beside "x/". Where a longer prefix must be refused inside an allowed one, that is a rule of its own.
    #   - A rule with only an allow list prints no reason. So a room denies "muster/" with its reason and allows,
    #     with longer entries, what it may have ("lax": the longer entry wins).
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
              desc: "wire is the bottom: what two processes agree on depends on none of our rooms"
            - pkg: github.com/
              desc: "wire imports the standard library only, so that any caller can take the vocabulary without our dependencies"
            - pkg: golang.org/
              desc: "wire imports the standard library only, so that any caller can take the vocabulary without our dependencies"
            - pkg: go.uber.org/
              desc: "wire imports the standard library only, so that any caller can take the vocabulary without our dependencies"
            - pkg: go.yaml.in/
              desc: "wire imports the standard library only, so that any caller can take the vocabulary without our dependencies"
            - pkg: google.golang.org/
              desc: "wire imports the standard library only, so that any caller can take the vocabulary without our dependencies"
            - pkg: gopkg.in/
              desc: "wire imports the standard library only, so that any caller can take the vocabulary without our dependencies"
            - pkg: pgregory.net/
              desc: "wire imports the standard library only, so that any caller can take the vocabulary without our dependencies"
        wire-tests:
          list-mode: lax
          files:
            - "${config-path}/wire/**_test.go"
          allow:
            - muster/wire$
            - muster/runtime/natstest$
          deny:
            - pkg: muster/
              desc: "wire is the bottom: its tests, too, need none of our rooms but natstest"

        # runtime: of ours only wire and its own packages.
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
              desc: "runtime carries every function and so knows none: of ours it may import only wire and its own packages"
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

        # functions: runtime, wire and their own packages. A function that is not named below may have no packages of
        # its own until it gets a rule like functions-join.
        functions:
          list-mode: lax
          files:
            - "${config-path}/functions/**"
            - "!${config-path}/functions/declare/**"
            - "!${config-path}/functions/join/**"
            - "!${config-path}/functions/resolve/**"
            - "!${config-path}/functions/rollout/**"
          allow:
            - muster/internal/
            - muster/wire$
            - muster/wire/
            - muster/runtime$
            - muster/runtime/
          deny:
            - pkg: muster/
              desc: "functions never import each other: they meet on the bus, so that each can be run, replaced and tested alone (a new function adds a rule like functions-join to .golangci.yml)"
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
          deny:
            - pkg: muster/
              desc: "functions never import each other: they meet on the bus, so that each can be run, replaced and tested alone"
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
              desc: "functions never import each other: they meet on the bus, so that each can be run, replaced and tested alone"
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
            - muster/client$ # resolve.Watch is its Watch
          deny:
            - pkg: muster/
              desc: "functions never import each other: they meet on the bus, so that each can be run, replaced and tested alone"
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
          deny:
            - pkg: muster/
              desc: "functions never import each other: they meet on the bus, so that each can be run, replaced and tested alone"
        functions-know-no-nats:
          list-mode: lax
          files:
            - "${config-path}/functions/**"
            - "!$test"
            - "!${config-path}/functions/resolve/watch.go" # what callers use, over a connection of theirs
          deny:
            - pkg: github.com/nats-io/nats # nats.go, nats-server, natscli
              desc: "a function knows no NATS: runtime gives it requests, a store and a clock (nkeys, for sealing, is allowed)"
            - pkg: github.com/nats-io/jsm.go
              desc: "a function knows no NATS: runtime gives it requests, a store and a clock"
            - pkg: github.com/synadia-io/
              desc: "a function knows no NATS: runtime gives it requests, a store and a clock"
            - pkg: github.com/cloudevents/sdk-go/protocol/
              desc: "a function knows no NATS: runtime gives it requests, a store and a clock"

        # What a function is, and the functions that are no more than that.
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
              desc: "a function is a value: it holds no connection and builds without a NATS client; package runtime brings it to life"
            - pkg: muster/runtime$
              desc: "a function is a value: it holds no connection and builds without a NATS client; package runtime brings it to life"
            - pkg: muster/runtime/ask
              desc: "a function is a value: it holds no connection and builds without a NATS client; package runtime brings it to life"
            - pkg: muster/runtime/kv
              desc: "a function is a value: it holds no connection and builds without a NATS client; package runtime brings it to life"
            - pkg: muster/runtime/link
              desc: "a function is a value: it holds no connection and builds without a NATS client; package runtime brings it to life"
            - pkg: muster/runtime/queue
              desc: "a function is a value: it holds no connection and builds without a NATS client; package runtime brings it to life"
            - pkg: muster/runtime/server
              desc: "a function is a value: it holds no connection and builds without a NATS client; package runtime brings it to life"
            - pkg: muster/runtime/trigger
              desc: "a function is a value: it holds no connection and builds without a NATS client; package runtime brings it to life"
            - pkg: muster/runtime/watch
              desc: "a function is a value: it holds no connection and builds without a NATS client; package runtime brings it to life"

        # client: what goes over the wire, and the one loop that follows a bucket.
        client:
          list-mode: lax
          files:
            - "${config-path}/client/**"
            - "!$test"
          allow:
            - muster/wire$
            - muster/runtime/ask$
            - muster/runtime/lease$
            - muster/runtime/link$
            - muster/runtime/watch$
          deny:
            - pkg: muster/
              desc: "programs of others take this package: no server, no metrics, no functions come with it"

        # Pure files: every decision is a function of its arguments.
        pure-files:
          list-mode: lax
          files:
            - "${config-path}/functions/*/machine/**"
            - "${config-path}/functions/*/quorum/**"
            - "${config-path}/functions/join/rackconfig/**"
            - "${config-path}/functions/declare/wanted.go"
            - "${config-path}/functions/declare/reversal.go"
            - "${config-path}/edge/sled/state.go"
            - "${config-path}/edge/sled/request.go"
            - "${config-path}/edge/sled/rules.go"
            - "${config-path}/edge/sled/agent.go"
            - "${config-path}/edge/sled/spread.go"
            - "${config-path}/edge/sled/trial.go"
            - "!$test"
          deny:
            - pkg: math/rand
              desc: "pure files take randomness as an argument, so that a test can replay any decision"
            - pkg: crypto/rand
              desc: "pure files take randomness as an argument (an io.Reader), so that a test can replay any decision"

        # Rooms that judge what they are given, and can ask nobody.
        rooms-without-a-bus:
          list-mode: lax
          files:
            - "${config-path}/functions/*/quorum/**"
            - "${config-path}/functions/join/rackconfig/**"
            - "${config-path}/functions/resolve/machine/**"
          deny:
            - pkg: muster/runtime
              desc: "what is judged here needs no store and no bus: who asks for it brings what there is to know"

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
          deny:
            - pkg: muster/
              desc: "edge programs run on other machines and speak only the wire: of ours runtime, wire and functions/join/quorum (a new edge program adds a rule like edge-sled to .golangci.yml)"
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
            - muster/edge/hive$
            - muster/edge/hive/
          deny:
            - pkg: muster/
              desc: "edge programs run on other machines and speak only the wire: of ours runtime, wire and functions/join/quorum"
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
            - muster/edge/sled$
            - muster/edge/sled/
          deny:
            - pkg: muster/
              desc: "edge programs run on other machines and speak only the wire: of ours runtime, wire and functions/join/quorum"

        # cmd: a command is a room that imports what commands share, and no other command. cmd/muster puts them together.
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
              desc: "cmd/muster/cli is how any command lives: it knows neither commands nor what they do"
        cmd-functions:
          list-mode: lax
          files:
            - "${config-path}/cmd/muster/functions/**"
          deny:
            - pkg: muster/cmd/
              desc: "the table of functions is what commands follow: it imports functions and none of cmd"
        cmd-perms:
          list-mode: lax
          files:
            - "${config-path}/cmd/muster/perms/**"
            - "!$test"
          allow:
            - muster/cmd/muster/cli$
            - muster/cmd/muster/functions$
          deny:
            - pkg: muster/cmd/
              desc: "users follow from the table of functions; of cmd perms may import cli and functions"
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
              desc: "a connection knows the users that muster perms makes, and no command; of cmd it may import cli and perms"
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
            - muster/cmd/muster/internal/cmdline$
            - muster/cmd/muster/glance$ # what status and the board show
            - muster/cmd/muster/board$
            - muster/cmd/muster/screen$
            - muster/cmd/muster/functions$
          deny:
            - pkg: muster/cmd/
              desc: "a command imports no other: of cmd it may have cli, connection, functions, screen and the readers and writers below call; cmd/muster puts commands together"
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
              desc: "what is compared with others is what callers get: client and wire"

        internal:
          list-mode: lax
          files:
            - "${config-path}/internal/**"
          allow:
            - muster/internal/
            - muster/wire$
          deny:
            - pkg: muster/
              desc: "internal holds what functions, hives and commands share; it imports only wire"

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

        # cmd/muster, acceptance and the tests of deploy may import everything. A folder that is no room yet may import nothing of ours.
        no-room-yet:
          list-mode: lax
          files:
            - $all
            - "!${config-path}/internal/**"
            - "!${config-path}/wire/**"
            - "!${config-path}/runtime/**"
            - "!${config-path}/functions/**"
            - "!${config-path}/edge/**"
            - "!${config-path}/client/**"
            - "!${config-path}/bench/**"
            - "!${config-path}/cmd/**"
            - "!${config-path}/deploy/**_test.go"
            - "!${config-path}/deploy/pack/**"
            - "!${config-path}/acceptance/**"
          deny:
            - pkg: muster/
              desc: "this folder is no room yet: write down in ARCHITECTURE.md and .golangci.yml what it may import"

    errcheck:
      exclude-functions:
        # Printing, and closing what was read to its end or given up: nobody could act on the error.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (io.ReadCloser).Close
        - (net.Conn).Close
        - (net.Listener).Close
        # Adds a detail to an error; what it returns is that same error.
        - (*muster/wire.Error).With

    exhaustive:
      # States are closed lists. A default case does not excuse a state that somebody forgot.
      default-signifies-exhaustive: false
      # Only our own lists: those that others keep may grow with an upgrade, and a default case is right for them.
      only-types:
        - ^muster/

    forbidigo:
      analyze-types: true
      forbid:
        # The word in brackets is what the exclusions below look for.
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
        path-except: ^functions/([^/]+/machine/.+\.go|[^/]+/quorum/.+\.go|join/rackconfig/.+\.go|declare/(wanted|reversal)\.go)$|^edge/hive/(plan|former|look|told|offline|backend|twin)\.go$|^edge/sled/(state|request|rules|agent|spread|trial)\.go$
      # The tables of the machine bring a rack into a state; what matters is the state.
      - linters: [errcheck]
        path: ^functions/join/machine/machine_test\.go$
      # A test that cannot close what it opened fails in other ways.
      - linters: [errcheck]
        path: _test\.go$
        text: Error return value of .*\.[Cc]lose` is not checked
