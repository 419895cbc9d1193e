package acceptance

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

// ackLog records the JetStream acknowledgements that replicas send for triggers.
type ackLog struct {
	mu         sync.Mutex
	bySequence map[uint64][]ackRecord // by the trigger's stream sequence
}

type ackRecord struct {
	kind       string // first word of the ack, such as +ACK or -NAK
	deliveries int    // delivery count of the acknowledged message
	at         time.Time
}

// recordAcks subscribes to the stream's ack subjects, which contain the delivery count and the
// stream sequence. It ignores in-progress acks (+WPI).
func recordAcks(t *testing.T, nc *nats.Conn) *ackLog {
	t.Helper()
	s := &ackLog{bySequence: map[uint64][]ackRecord{}}
	_, err := nc.Subscribe("$JS.ACK.MUSTER_TRIGGERS.>", func(m *nats.Msg) {
		tokens := strings.Split(m.Subject, ".")
		kind, _, _ := strings.Cut(string(m.Data), " ")
		deliveries, err := strconv.Atoi(tokens[4])
		seq, err2 := strconv.ParseUint(tokens[5], 10, 64)
		if err != nil || err2 != nil || kind == "+WPI" {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.bySequence[seq] = append(s.bySequence[seq], ackRecord{kind, deliveries, time.Now()})
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := nc.Flush(); err != nil {
		t.Fatal(err)
	}
	return s
}
