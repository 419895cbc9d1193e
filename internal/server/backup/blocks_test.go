package backup

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// nats-server must read the blocks that a restore writes, however large their messages and gaps are.
func TestAssumeServerReadsRestoredBlocks(t *testing.T) {
	tier.Slow(t)
	for name, c := range map[string]struct {
		seqs []uint64
		size int
		last uint64
	}{
		"no message ever":     {},
		"all deleted":         {last: 1 << 40},
		"several blocks":      {[]uint64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11}, 900 << 10, 11},
		"small gaps":          {[]uint64{3, 4, 9, 200}, 1, 203},
		"gaps between blocks": {[]uint64{1 << 20, 1<<20 + 2, 1 << 30, 1 << 40}, 0, 1 << 41},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				var messages []*message
				for _, seq := range c.seqs {
					messages = append(messages, &message{Subject: fmt.Sprint("k.", seq), Seq: seq, Data: make([]byte, c.size), Time: time.Now().Add(-time.Hour)})
				}
				nc, _ := restored(t, backupOf(messages, c.last))
				next := must(must(jetstream.New(nc)).Publish(t.Context(), "k.next", nil)).Sequence
				if got, want := sequencesOf(t, nc), append(c.seqs, c.last+1); !slices.Equal(got, want) || next != c.last+1 {
					t.Errorf("the stream has the messages %v after storing %d, want %v", got, next, want)
				}
			})
		})
	}
}

func TestRestore_MessagesKeepTheirTTL(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		var messages []*message
		for i, ttl := range []string{"30s", "30", "2m", "120", "never"} {
			header := encodeHeader(nats.Header{jetstream.MsgTTLHeader: {ttl}})
			messages = append(messages, &message{Subject: fmt.Sprint("k.", i), Seq: uint64(i + 1), Header: header, Time: time.Now().Add(-time.Minute)})
		}
		nc, _ := restored(t, backupOf(messages, 5))
		for _, want := range [][]uint64{{3, 4, 5}, {5}} {
			if got := sequencesOf(t, nc); !slices.Equal(got, want) {
				t.Errorf("the stream has the messages %v, want %v", got, want)
			}
			time.Sleep(65 * time.Second)
		}
	})
}

// backupOf returns a backup of the test's bucket.
func backupOf(messages []*message, lastSeq uint64) []byte {
	records := []record{
		{Header: &Header{Version: 1, ID: "test"}},
		{Stream: &jetstream.StreamConfig{Name: bucket, Subjects: []string{"k.*"}, MaxMsgsPerSubject: 2, AllowMsgTTL: true}},
	}
	for _, m := range messages {
		records = append(records, record{Message: m})
	}
	var text strings.Builder
	for _, r := range append(records, record{LastSeq: &lastSeq}, record{End: true}) {
		text.Write(append(must(json.Marshal(r)), '\n'))
	}
	return compressed(text.String())
}

func sequencesOf(t *testing.T, nc *nats.Conn) (all []uint64) {
	for m := must(nextMessage(t.Context(), nc, bucket, 0)); m != nil; m = must(nextMessage(t.Context(), nc, bucket, m.Seq)) {
		all = append(all, m.Seq)
	}
	return all
}
