package declare

import (
	"fmt"
	"strings"
	"testing"

	"muster/wire"
)

// BenchmarkDocument measures a declaration of ten agents, without and with configs.
func BenchmarkDocument(b *testing.B) {
	for _, c := range []struct{ name, agent string }{
		{"plain", `{"state":"up"}`},
		{"configs", `{"state":"up","config":{"command":["./web","--port","8080"],"env":{"MODE":"production"}}}`},
	} {
		var agents []string
		for i := range 10 {
			agents = append(agents, fmt.Sprintf(`"agent-%d":%s`, i, c.agent))
		}
		record := []byte(`{"agents":{` + strings.Join(agents, ",") + `}}`)
		b.Run("decode/"+c.name, func(b *testing.B) {
			for b.Loop() {
				if _, err := decodeDocument(record); err != nil {
					b.Fatal(err)
				}
			}
		})
		b.Run("index/"+c.name, func(b *testing.B) {
			for needs := (needsCache{}); b.Loop(); {
				toCensusDeclaration(record, needs)
			}
		})
		b.Run("write/"+c.name, func(b *testing.B) {
			d, _ := decodeDocument(record) // the benchmark of decode checks the error
			for b.Loop() {
				next, _, err := applyToCopy(d, largeLimit, setTo("agent-5", wire.Paused))
				if err != nil {
					b.Fatal(err)
				}
				next.encode()
			}
		})
	}
}
