package acceptance

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

// settlements are what was told to the queue of declare, by sequence of the trigger.
type settlements struct {
	mu sync.Mutex
	by map[uint64][]settlement
}

type settlement struct {
	word  string // +ACK, -NAK …
	count int    // of deliveries
	at    time.Time
}

// spyOnAcks reads the acknowledgements on their way: their subjects tell which delivery of what they are for.
func spyOnAcks(t *testing.T, nc *nats.Conn) *settlements {
	t.Helper()
	s := &settlements{by: map[uint64][]settlement{}}
	_, err := nc.Subscribe("$JS.ACK.MUSTER_TRIGGERS.>", func(m *nats.Msg) {
		tokens := strings.Split(m.Subject, ".")
		word, _, _ := strings.Cut(string(m.Data), " ")
		count, err := strconv.Atoi(tokens[4])
		seq, err2 := strconv.ParseUint(tokens[5], 10, 64)
		if err != nil || err2 != nil || word == "+WPI" {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.by[seq] = append(s.by[seq], settlement{word, count, time.Now()})
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := nc.Flush(); err != nil {
		t.Fatal(err)
	}
	return s
}
