// Package muster embeds the sources that a custom function needs, so that `muster new function`
// works from an installed binary. It is at the module's root because an embed pattern cannot reach a
// parent directory. It exports nothing; to write a function, start with package muster/fn.
package muster

import (
	"embed"

	"muster/internal/source"
)

// files holds the packages fn, fn/fntest and client, and all that they import from Muster. A pattern
// cannot exclude *_test.go, so these match the names that do not end in "st.go", and list the others.
// TestEmbeddedSources reports what to add or remove.
//
//go:embed go.mod go.sum LICENSE
//go:embed client/*[^t].go client/*[^s]t.go
//go:embed fn/*[^t].go
//go:embed fn/fntest/*[^t].go fn/fntest/fntest.go
//go:embed internal/fn/core/*[^t].go internal/fn/core/*[^s]t.go
//go:embed internal/fn/fetch/*[^t].go
//go:embed internal/fn/letter/*[^t].go
//go:embed internal/fn/pending/*[^t].go
//go:embed internal/fn/protocol/*[^t].go
//go:embed internal/fn/host/*[^t].go internal/fn/host/*[^s]t.go internal/fn/host/host.go internal/fn/host/list.go
//go:embed internal/fn/share/*[^t].go
//go:embed internal/fn/keytree/*[^t].go
//go:embed internal/fn/source/*[^t].go
//go:embed internal/cron/*[^t].go
//go:embed internal/ctxtime/*[^t].go
//go:embed internal/custom/*[^t].go
//go:embed internal/dial/*[^t].go
//go:embed internal/exact/exact.go
//go:embed internal/fleet/*[^t].go
//go:embed internal/gctune/*[^t].go
//go:embed internal/health/*[^t].go internal/health/*[^s]t.go
//go:embed internal/msgid/*[^t].go
//go:embed internal/lanes/*[^t].go
//go:embed internal/network/*[^t].go
//go:embed internal/parallel/*[^t].go
//go:embed internal/rawjson/*[^t].go
//go:embed internal/release/*[^t].go
//go:embed internal/resend/*[^t].go
//go:embed internal/reserve/*[^t].go
//go:embed internal/scan/*[^t].go
//go:embed internal/schema/*[^t].go
//go:embed internal/steer/*[^t].go
//go:embed internal/textfile/*[^t].go
//go:embed internal/written/*[^t].go
//go:embed runtime/*[^t].go runtime/*[^s]t.go
//go:embed runtime/ask/*[^t].go
//go:embed runtime/backoff/*[^t].go
//go:embed runtime/holder/*[^t].go
//go:embed runtime/index/*[^t].go
//go:embed runtime/internal/events/*[^t].go
//go:embed runtime/internal/reader/*[^t].go
//go:embed runtime/internal/syncx/*[^t].go
//go:embed runtime/kv/*[^t].go runtime/kv/*[^s]t.go
//go:embed runtime/leader/*[^t].go
//go:embed runtime/lease/*[^t].go
//go:embed runtime/link/*[^t].go runtime/link/*[^s]t.go
//go:embed runtime/otlp/*[^t].go
//go:embed runtime/payload/*[^t].go runtime/payload/*[^s]t.go
//go:embed runtime/pulse/*[^t].go
//go:embed runtime/queue/*[^t].go
//go:embed runtime/server/*[^t].go
//go:embed runtime/spec/*[^t].go runtime/spec/*[^s]t.go
//go:embed runtime/store/*[^t].go runtime/store/*[^s]t.go
//go:embed runtime/store/internal/pacer/*[^t].go
//go:embed runtime/sweep/*[^t].go
//go:embed runtime/trigger/*[^t].go runtime/trigger/*[^s]t.go runtime/trigger/request.go
//go:embed runtime/watch/*[^t].go runtime/watch/*[^s]t.go runtime/watch/last.go
//go:embed wire/*[^t].go wire/*[^s]t.go
var files embed.FS

func init() { source.Files = files }
