package banktest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/internal/ctxtime"
	"muster/wire"
)

const (
	callers  = 64
	accounts = 16
)

// Load is 64 callers that make transfers, and retry each with its id until it is acknowledged.
type Load struct {
	Done atomic.Int64 // acknowledged transfers

	nc       *nats.Conn
	balances [accounts]atomic.Int64 // expected
	stopping atomic.Bool
	running  sync.WaitGroup
}

func account(i int) string { return fmt.Sprint("a", i) }

// StartLoad starts the callers, each of which pauses between transfers. They give up when ctx ends.
func StartLoad(ctx context.Context, nc *nats.Conn, pause time.Duration) *Load {
	l := &Load{nc: nc}
	for caller := range callers {
		l.running.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(caller)))
			for n := 0; !l.stopping.Load() && ctxtime.Sleep(ctx, time.Duration(random.Int64N(int64(2*pause)))); n++ {
				from, to := random.IntN(accounts), random.IntN(accounts)
				transfer := Transfer{To: account(to), Amount: 1 + random.IntN(1000)}
				if n%4 == 0 {
					transfer.Millis = 1 + random.IntN(3000)
				}
				if l.send(client.WithRequestID(ctx, fmt.Sprintf("c%d-%d", caller, n)), account(from), transfer) {
					l.balances[from].Add(int64(-transfer.Amount))
					l.balances[to].Add(int64(transfer.Amount))
					l.Done.Add(1)
				}
			}
		})
	}
	return l
}

func (l *Load) send(ctx context.Context, from string, transfer Transfer) bool {
	for {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		_, err := client.Call[Account](attempt, l.nc, "bank", "transfer", from, transfer)
		if cancel(); err == nil || !ctxtime.Sleep(ctx, 200*time.Millisecond) {
			return err == nil
		}
	}
}

// Stop waits until every caller has finished its current transfer.
func (l *Load) Stop() {
	l.stopping.Store(true)
	l.running.Wait()
}

// Check returns an error unless each balance is the sum of its acknowledged transfers. The total is
// then 0.
func (l *Load) Check() error {
	for i := range accounts {
		want := fmt.Sprintf(`"record":{"balance":%d}}`, l.balances[i].Load())
		m, err := l.nc.Request(wire.Subject("bank", "view", account(i)), nil, 2*time.Second)
		if err != nil {
			return err
		} else if !strings.HasSuffix(string(m.Data), want) {
			return fmt.Errorf("got %s, want %s", m.Data, want)
		}
	}
	return nil
}
