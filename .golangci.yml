# The import rules are in imports_test.go.
# Run it with: go tool -modfile=tools/go.mod golangci-lint run   (or: task lint)
version: "2"

run:
  modules-download-mode: readonly
  allow-parallel-runners: true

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
        - pattern: ^rapid\.Check$
          msg: "use property.Check, which has a fixed seed"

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
        path-except: ^functions/([^/]+/(internal/)?machine/.+\.go|(file|secret)/record\.go|[^/]+/quorum/.+\.go|join/rackconfig/.+\.go|declare/(change|undo_plan)\.go)$|^runtime/store/internal/pacer/|^internal/fn/pending/|^internal/lanes/(queue|window|retries)\.go$|^internal/fn/(core|budget/fair)/|^functions/registry/(entry|cursor)\.go$|^internal/server/users/(directory|rules|access)\.go$|^edge/hive/internal/plan/|^internal/(fleet|deployment)/|^edge/sled/(state|validate|epochs|lifecycle|distribution|trial)\.go$
      # These tables call the state machine only to reach a state.
      - linters: [errcheck]
        path: ^functions/join/machine/machine_test\.go$
      # A test that cannot close what it opened fails in other ways.
      - linters: [errcheck]
        path: _test\.go$
        text: Error return value of .*\.[Cc]lose` is not checked
