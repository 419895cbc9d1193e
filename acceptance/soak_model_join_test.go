package acceptance

import (
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"muster/wire"
)

// This file checks that joining a rack is linearizable, using the porcupine checker. A start
// request creates the rack or corrects its network config, and each accepted config gets a higher
// generation. After a complete request, the config can no longer change.

// rackInput is a start or complete request.
type rackInput struct {
	start  bool   // false for a complete request
	config string // infra_ip_last of a start request, which identifies its network config
}

// rackOutput is the reply to a rackInput.
type rackOutput struct {
	errorCode  wire.Code // "" on success
	id         string    // rack id; only in the reply to a start request
	generation uint64
	changed    bool // the start request created the rack or changed its config
}

// rackState is the model's state of one rack.
type rackState struct {
	id, config string // "" before the first start
	generation uint64
	completing bool // a complete request has been accepted
}

// rackModel is the sequential specification of start and complete.
var rackModel = porcupine.Model{
	Init: func() any { return rackState{} },
	Step: func(state, input, output any) (bool, any) {
		current, in, out := state.(rackState), input.(rackInput), output.(rackOutput)
		exists, same := current.id != "", in.config == current.config
		switch {
		case !in.start && out.errorCode != "":
			return out.errorCode == wire.MultirackJoinNotStarted && !exists, current
		case !in.start:
			ok := exists && out.generation == current.generation
			current.completing = true
			return ok, current
		case out.errorCode == wire.MultirackJoinInProgress: // a correction after completion was requested
			return exists && current.completing && !same, current
		case out.errorCode == wire.MultirackJoinCompleted:
			return exists && current.completing, current
		case out.errorCode != "":
			return false, current
		case !exists:
			return out.changed && out.generation > 0, rackState{id: out.id, config: in.config, generation: out.generation}
		case same:
			return !out.changed && out.id == current.id && out.generation == current.generation, current
		}
		ok := !current.completing && out.changed && out.id == current.id && out.generation > current.generation
		current.config, current.generation = in.config, out.generation
		return ok, current
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v → %+v", input, output) },
}

// runJoinClients starts a rack, and then runs two clients that correct its config concurrently with
// three that complete it. It returns the history of operations and the generation that the rack
// completed with.
func (w *clusterFaultTest) runJoinClients(rack string, sleds ...string) (all []porcupine.Operation, completed uint64, err error) {
	began := time.Now()
	var mu sync.Mutex
	send := func(client int, id string, in rackInput) {
		o := porcupine.Operation{ClientId: client, Input: in, Call: historyTime(began)}
		subject, body := "muster.join.complete."+rack, ""
		if in.start {
			subject, body = "muster.join.start."+rack, rackBody(rack, in.config, sleds...)
		}
		a, opErr := w.stats.requestUntilFinal(w.nc(client), subject, body, wire.HeaderRequestID, id)
		o.Return = historyTime(began)
		var out rackOutput
		switch {
		case opErr != nil:
		case a.failure != nil:
			out.errorCode = a.failure.Code
		case in.start:
			var s wire.JoinStarted
			opErr = json.Unmarshal(a.raw, &s)
			out = rackOutput{id: s.ID, generation: s.Generation, changed: s.Changed}
		default:
			var c wire.JoinCompleted
			opErr = json.Unmarshal(a.raw, &c)
			out.generation = c.BootstoreGeneration
		}
		o.Output = out
		mu.Lock()
		defer mu.Unlock()
		all = append(all, o)
		if !in.start && out.errorCode == "" {
			completed = out.generation
		}
		if opErr != nil {
			err = opErr
		}
	}
	unique := fmt.Sprintf("%s-%d", rack, began.UnixNano())
	send(0, unique+"-first", rackInput{true, "172.20.15.22"})
	var wg sync.WaitGroup
	for client := range 5 {
		wg.Go(func() {
			if client > 1 { // let some corrections precede completion
				<-time.After(time.Duration(client) * 50 * time.Millisecond)
			}
			for n := range 3 {
				id := fmt.Sprintf("%s-%d-%d", unique, client, n)
				if client < 2 {
					send(client, id, rackInput{true, fmt.Sprintf("172.20.15.%d", 22+(client+2*n)%5)})
				} else {
					send(client, id, rackInput{})
				}
			}
		})
	}
	wg.Wait()
	return all, completed, err
}
