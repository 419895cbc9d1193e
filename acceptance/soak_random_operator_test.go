package acceptance

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"muster/wire"
)

// operator is a workload of TestRandomFaults that changes the desired states of one hive's agents,
// one request at a time. It waits up to callerTimeout for each reply, and may retry any earlier
// request later with the same request id.
type operator struct {
	test     *randomFaultTest
	random   *rand.Rand
	hive     string
	requests []*declareRequest
}

// declareRequest is a set or create request, with its attempts and its acknowledged outcome.
type declareRequest struct {
	id, op, agent string
	state         wire.State
	sent          []window // for each attempt, from sending it until its timeout
	revision      uint64   // revision in the reply; 0 until acknowledged
	changed       bool     // the reply reported a change
	acked         time.Time
}

func (w *declareRequest) String() string {
	return fmt.Sprintf("%s (%s %s %s, sent %d times)", w.id, w.op, w.agent, w.state, len(w.sent))
}

const (
	callerTimeout = time.Second // how long the workloads wait for a reply
	// transitAllowance is how long after its caller's timeout a request may still be executed.
	// Muster cannot see the time that a request spent in transit on a busy machine.
	transitAllowance = 2500 * time.Millisecond
	// retryWindow is how long a retry is certain to find the idempotency record of its request.
	retryWindow = 9 * time.Minute
)

func (d *randomFaultTest) startOperator(i int, hive string) *operator {
	o := &operator{test: d, random: rand.New(rand.NewPCG(d.random.Uint64(), uint64(i))), hive: hive}
	d.writeLoop(60*time.Millisecond, o.round)
	return o
}

// round retries an earlier request one time in five, and otherwise sends a new random request.
func (o *operator) round(n int) {
	if len(o.requests) > 0 && o.random.IntN(5) == 0 {
		w := o.requests[o.random.IntN(len(o.requests))]
		if o.random.IntN(2) == 0 {
			w = o.requests[len(o.requests)-1]
		}
		if time.Since(w.sent[0].began) < retryWindow {
			o.test.repeated.Add(1)
			o.send(w)
			return
		}
	}
	w := &declareRequest{id: fmt.Sprintf("%s-%d", o.hive, n), op: "set", agent: string("abc"[o.random.IntN(3)])}
	w.state = []wire.State{wire.Up, wire.Offline, wire.Paused}[o.random.IntN(3)]
	switch o.random.IntN(8) {
	case 0:
		w.state = wire.Destroyed
	case 1, 2:
		w.op = "create"
	}
	o.requests = append(o.requests, w)
	o.send(w)
}

// send makes one attempt. A retry must get the same outcome as before, unless the server has lost
// writes since.
func (o *operator) send(w *declareRequest) {
	began := time.Now()
	w.sent = append(w.sent, window{began, began.Add(callerTimeout)})
	a, err := tryRequest(o.test.nc, callerTimeout, "muster.declare."+w.op+"."+o.hive+"."+w.agent, stateBody(string(w.state)),
		wire.HeaderRequestID, w.id, wire.HeaderTimeout, callerTimeout.String())
	o.test.requests.Add(1)
	switch {
	case err != nil: // no responders, or no reply in time
		return
	case a.failure != nil && (a.failure.Retryable || a.failure.Code == wire.AgentDestroyed):
		o.test.rejected.Add(1)
		return
	case a.failure != nil:
		o.test.reportViolation("%v was rejected: %s", w, a.raw)
		return
	}
	if w.revision != 0 && !o.test.lostSince(w.acked) && (a.decl.Revision != w.revision || a.decl.Changed != w.changed) {
		o.test.reportViolation("%v first returned revision %d, changed %t, but later %s", w, w.revision, w.changed, a.raw)
	}
	if w.revision == 0 || o.test.lostSince(w.acked) {
		w.revision, w.changed, w.acked = a.decl.Revision, a.decl.Changed, time.Now()
	}
}

// verify checks the hive's stored revisions against the replies: no request was applied twice,
// every acknowledged change is stored, and no abandoned request was applied after a newer one.
func (o *operator) verify() {
	stored := o.test.revisions(wire.BucketWanted, o.hive)
	byID, byRevision := map[string]storedRevision{}, map[uint64]storedRevision{}
	for i, r := range stored {
		byRevision[r.revision] = r
		if i > 0 {
			o.verifyTransition(stored[i-1], r)
		}
		if r.requestID == "" {
			continue
		}
		if earlier, ok := byID[r.requestID]; ok {
			o.test.reportViolation("hive %s: request %s was applied at revision %d and again at %d", o.hive, r.requestID, earlier.revision, r.revision)
		}
		byID[r.requestID] = r
	}
	if len(stored) == 0 {
		return
	}
	var acked []*declareRequest
	for _, w := range o.requests {
		if w.revision < stored[0].revision || !w.changed || o.test.lostSince(w.acked) {
			continue
		}
		acked = append(acked, w)
		r, ok := byRevision[w.revision]
		if !ok || r.requestID != w.id && r.changes < 2 {
			o.test.reportViolation("hive %s: %v was acknowledged at revision %d, which is %+v", o.hive, w, w.revision, r)
		}
	}
	slices.SortFunc(acked, func(a, b *declareRequest) int { return cmp.Compare(a.revision, b.revision) })
	for _, w := range o.requests {
		r, ok := byID[w.id]
		if !ok {
			continue
		}
		for _, newer := range acked { // requests are sent one at a time
			if newer == w || newer.revision >= r.revision {
				continue
			}
			awaited := slices.ContainsFunc(w.sent, func(s window) bool { return s.ended.Add(transitAllowance).After(newer.sent[0].began) })
			if !awaited {
				o.test.reportViolation("hive %s: abandoned request %v was applied at revision %d (%s), after the newer %v, acknowledged at %d",
					o.hive, w, r.revision, r.time.Format("15:04:05.000"), newer, newer.revision)
				return
			}
		}
	}
}

// verifyTransition checks two consecutive revisions: no agent disappears, only a create request
// revives a destroyed agent, and a request changes only its own agent. The last two checks skip
// revisions that combine several requests.
func (o *operator) verifyTransition(before, after storedRevision) {
	for name, oldState := range before.agents {
		newState, exists := after.agents[name]
		switch {
		case !exists:
			o.test.reportViolation("hive %s: agent %s is gone at revision %d", o.hive, name, after.revision)
		case oldState == wire.Destroyed && newState != oldState && after.changes < 2 && o.op(after.requestID) != "create":
			o.test.reportViolation("hive %s: agent %s is %s again at revision %d by %s", o.hive, name, newState, after.revision, after.requestID)
		case oldState != newState && after.changes < 2 && o.agent(after.requestID) != name:
			o.test.reportViolation("hive %s: agent %s was changed at revision %d by request %s, which is for another agent", o.hive, name, after.revision, after.requestID)
		}
	}
}

func (o *operator) requestByID(id string) declareRequest {
	for _, w := range o.requests {
		if w.id == id {
			return *w
		}
	}
	return declareRequest{}
}

func (o *operator) op(id string) string    { return o.requestByID(id).op }
func (o *operator) agent(id string) string { return o.requestByID(id).agent }
