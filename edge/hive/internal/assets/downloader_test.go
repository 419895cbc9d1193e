package assets

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/internal/agentconfig"
	"muster/internal/ctxtime"
	"muster/internal/testing/slownet"
	"muster/internal/testing/tier"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

// linkCase is a download of one file by several agents.
type linkCase struct {
	mbits, thenMbits float64 // the latter from a third of the file on
	agents, chunks   int
	olderReplica     bool
	replicaDelay     time.Duration
	maxConnections   int

	maxTime     time.Duration
	maxRequests int64 // 0 for any number
}

func TestDownloader(t *testing.T) {
	tier.Slow(t)
	for name, c := range map[string]linkCase{
		"slow":                        {mbits: 0.5, agents: 1, chunks: 6, maxTime: 75 * time.Second},
		"slow, for several agents":    {mbits: 0.5, agents: 6, chunks: 2, maxTime: 150 * time.Second},
		"very slow":                   {mbits: 0.2, agents: 1, chunks: 2, maxTime: time.Minute},
		"slow, from an older replica": {mbits: 0.5, agents: 3, chunks: 3, olderReplica: true, maxTime: 90 * time.Second},
		"slow after a fast start":     {mbits: 200, thenMbits: 0.5, agents: 1, chunks: 30, maxTime: 6 * time.Minute},
		"fast":                        {mbits: 200, agents: 1, chunks: 30, maxTime: 4 * time.Second, maxRequests: 36},
		"fast, from a busy replica":   {mbits: 200, agents: 1, chunks: 30, replicaDelay: 3 * time.Second, maxTime: time.Minute, maxRequests: 40},
		"no second connection":        {mbits: 2, agents: 1, chunks: 6, maxConnections: 2, maxTime: 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) { natstest.FakeTime(t, c.run) })
	}
}

func (c linkCase) run(t *testing.T) {
	url := natstest.StartOne(t, natstest.With(func(o *server.Options) {
		o.PingInterval, o.MaxPingsOut, o.MaxConn = 2*time.Second, 2, c.maxConnections
	})).URL()
	relay := slownet.Start(t, strings.TrimPrefix(url, "nats://"), c.mbits)
	data := make([]byte, c.chunks*wire.FileChunk-1000)
	_, _ = rand.Read(data) // never fails
	requests := c.serve(t, natstest.Connect(t, url), data, relay)

	bus, err := runtime.Connect(runtime.Options{Dial: runtime.URL(relay.Addr), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer bus.Close(t.Context())
	source := NewSource("h1", bus.Ask, NewDownloader(bus))

	downloading, done := context.WithCancel(t.Context())
	var agents sync.WaitGroup
	began := time.Now()
	for range c.agents {
		f := newFixture(t)
		spec := f.spec(`"files":{"web":` + f.file(data) + `}`)
		agents.Go(func() {
			err := f.Stage(t.Context(), spec, agentconfig.Spec{}, source)
			if got, _ := os.ReadFile(f.Entry(spec.Files[0])); err != nil || !bytes.Equal(got, data) {
				t.Errorf("%d of %d bytes: %v", len(got), len(data), err)
			}
		})
	}
	go func() { agents.Wait(); done() }()
	var slowest time.Duration
	for ctxtime.Sleep(downloading, 300*time.Millisecond) {
		rtt, err := bus.Conn().RTT()
		if slowest = max(slowest, rtt); err != nil {
			t.Errorf("a ping of the hive: %v", err)
		}
	}
	// A report or a renewal times out after 2 s.
	if took := time.Since(began); bus.Link() != 1 || slowest > 1500*time.Millisecond || took > c.maxTime || c.maxRequests > 0 && requests.Load() > c.maxRequests {
		t.Errorf("%d requests took %v; the hive's connection changed %d times, and took up to %v", requests.Load(), took, bus.Link()-1, slowest)
	}
}

// serve stands in for the function file.
func (c linkCase) serve(t *testing.T, nc *nats.Conn, data []byte, relay *slownet.Relay) *atomic.Int64 {
	var requests atomic.Int64
	_, err := nc.Subscribe("muster.file.fetch.>", func(m *nats.Msg) {
		requests.Add(1)
		index, _ := strconv.Atoi(m.Subject[strings.LastIndexByte(m.Subject, '.')+1:])
		if c.thenMbits > 0 && index >= c.chunks/3 {
			relay.SetRate(c.thenMbits)
		}
		reply := data[index*wire.FileChunk : min((index+1)*wire.FileChunk, len(data))]
		var first, last int
		if _, err := fmt.Sscanf(m.Header.Get(wire.HeaderRange), "%d-%d", &first, &last); err == nil && !c.olderReplica {
			reply = reply[first : last+1]
		}
		time.AfterFunc(c.replicaDelay, func() { _ = m.Respond(reply) }) // the download would fail
	})
	if err != nil || nc.Flush() != nil {
		t.Fatal(err)
	}
	return &requests
}
