package acceptance

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/nats-io/nats.go"

	"muster/wire"
)

// This file checks that the lease operations on one service backend are linearizable, using the
// porcupine checker. Registering without a lease replaces the current lease; every other request
// must present the current lease. The TTL is so long that no lease times out during the test.

// leaseInput is one request.
type leaseInput struct {
	op    string // register, heartbeat or deregister
	lease string // the lease that the client presents, or ""
}

// leaseOutput is the reply to a leaseInput.
type leaseOutput struct {
	expired bool // the request was rejected with LeaseExpired
	lease   string
}

// leaseModel is the sequential specification. Its state is the current lease, or "" if the backend
// is not registered.
var leaseModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		current, in, out := state.(string), input.(leaseInput), output.(leaseOutput)
		switch {
		case out.expired:
			return in.lease != "" && in.lease != current, current
		case in.op == "register" && in.lease == "":
			return out.lease != "" && out.lease != current, out.lease
		case in.lease != current:
			return false, current
		case in.op == "deregister":
			return true, ""
		}
		return out.lease == current, current
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v → %+v", input, output) },
}

// runLeaseClients runs concurrent clients that compete for one backend, and returns the history of
// their operations.
func runLeaseClients(nc *nats.Conn, stats *requestStats, backend string, clients, opsPerClient int) (all []porcupine.Operation, err error) {
	began := time.Now()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for id := range clients {
		wg.Go(func() {
			c := leaseClient{nc: nc, stats: stats, backend: backend, rand: rand.New(rand.NewPCG(uint64(len(backend)), uint64(id)))}
			for n := range opsPerClient {
				o, opErr := c.sendRandomOp(fmt.Sprintf("%d-%d", id, n), began)
				o.ClientId = id
				mu.Lock()
				all = append(all, o)
				if opErr != nil {
					err = opErr
				}
				mu.Unlock()
				if opErr != nil {
					return
				}
			}
		})
	}
	wg.Wait()
	return all, err
}

// leaseClient sends random lease requests for one backend, one at a time.
type leaseClient struct {
	nc      *nats.Conn
	stats   *requestStats
	backend string
	rand    *rand.Rand
	held    string // the last lease it received, which may have been replaced
}

// sendRandomOp sends one request with the given request id, and retries until the reply is final.
func (c *leaseClient) sendRandomOp(id string, began time.Time) (porcupine.Operation, error) {
	in, body := leaseInput{op: "register"}, wire.Register{Address: "[fd00::1]:80", TTL: "1h"}
	switch n := c.rand.IntN(10); {
	case c.held == "" || n < 2:
	case n < 4:
		in.lease, body.Lease = c.held, c.held
	case n < 8:
		in = leaseInput{"heartbeat", c.held}
	default:
		in = leaseInput{"deregister", c.held}
	}
	var text []byte
	var err error
	if in.op == "register" {
		text, err = json.Marshal(body)
	} else {
		text, err = json.Marshal(wire.Heartbeat{Lease: in.lease})
	}
	o := porcupine.Operation{Input: in, Call: historyTime(began)}
	if err != nil {
		return o, err
	}
	a, err := c.stats.requestUntilFinal(c.nc, "muster.resolve."+in.op+".model."+c.backend, string(text), wire.HeaderRequestID, id)
	o.Return = historyTime(began)
	switch {
	case err != nil:
		return o, err
	case a.failure != nil && a.failure.Code != wire.LeaseExpired:
		return o, fmt.Errorf("%+v: %s", in, a.raw)
	case a.failure != nil:
		o.Output = leaseOutput{expired: true}
		return o, nil
	}
	var l wire.Lease
	if err := json.Unmarshal(a.raw, &l); err != nil {
		return o, err
	}
	o.Output = leaseOutput{lease: l.Lease}
	if in.op != "deregister" {
		c.held = l.Lease
	}
	return o, nil
}
