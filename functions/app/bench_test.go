package app

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"muster/functions/app/internal/machine"
	"muster/wire"
)

// BenchmarkFleetCache loads and observes 10,000 hives with ten agents each.
func BenchmarkFleetCache(b *testing.B) {
	const hives = 10_000
	var declared, reported []string
	for i := range 10 {
		declared = append(declared, fmt.Sprintf(`"agent-%d":{"state":"up","config":{"command":["./web","%[1]d"]}}`, i))
		reported = append(reported, fmt.Sprintf(`"agent-%d":{"state":"up","error":"","config_hash":"0123abcd","restarts":0,"since":"2001-01-01T00:00:00Z"}`, i))
	}
	now := time.Now()
	load := func() *fleetCache {
		f := &fleetCache{hives: map[string]*hive{}, configs: map[string]*describedConfig{}}
		fill := func(set func(*hive, wire.Revision), value string) {
			for i := range hives {
				f.updater(set)(wire.Revision{Key: fmt.Sprint("hive-", i), Revision: 1, Time: now, Value: []byte(value)})
			}
		}
		fill(f.setDeclaration, `{"agents":{`+strings.Join(declared, ",")+`}}`)
		fill(setLabels, `{"labels":{"role":"web"}}`)
		fill(f.setReport, `{"wanted_revision":1,"reported_at":"2001-01-09T00:00:00Z","features":["files","secrets","stop","runner"],"agents":{`+strings.Join(reported, ",")+`}}`)
		return f
	}
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}
	b.Run("load", func(b *testing.B) {
		before, f := heap(), load()
		for b.Loop() {
			f = load()
		}
		b.ReportMetric((heap()-before)/hives, "B/hive")
		runtime.KeepAlive(f)
	})
	b.Run("observe", func(b *testing.B) {
		for f := load(); b.Loop(); {
			if o := f.observe("agent-5", machine.Selector{"role": "web"}, nil, restore{}, now); len(o.Hives) != hives {
				b.Fatal(len(o.Hives))
			}
		}
	})
}
