package join

import (
	"context"
	"fmt"
	"testing"

	"github.com/go-json-experiment/json"

	"muster/functions/join/machine"
	"muster/functions/join/quorum"
	"muster/wire"
)

// Only a well-formed reply counts as an ack.
func TestSendOne_MalformedReplyIsNoAck(t *testing.T) {
	board, other := wire.Baseboard{PartNumber: "p", SerialNumber: "s"}, wire.Baseboard{PartNumber: "p", SerialNumber: "o"}
	for i, x := range []struct {
		op    string
		body  any
		reply string
		ok    bool
	}{
		{wire.SledIdentity, nil, fmt.Sprintf(`{"baseboard":{"part_number":"%s","serial_number":"%s"}}`, board.PartNumber, board.SerialNumber), true},
		{wire.SledIdentity, nil, fmt.Sprintf(`{"baseboard":{"part_number":"%s","serial_number":"%s"}}`, other.PartNumber, other.SerialNumber), false},
		{wire.SledIdentity, nil, `{}`, false},
		{wire.SledCommit, quorum.Commit{Epoch: 1}, `{"status":"committed"}`, true},
		{wire.SledCommit, quorum.Commit{Epoch: 1}, `{"status":"pending"}`, false},
		{wire.SledCommit, quorum.Commit{Epoch: 1}, `{}`, false},
		{wire.SledNetwork, wire.SledNetworkConfig{Generation: 2}, `{"generation":2}`, true},
		{wire.SledNetwork, wire.SledNetworkConfig{Generation: 2}, `{"generation":1}`, false},
		{wire.SledNetwork, wire.SledNetworkConfig{Generation: 2}, `{}`, false},
		{wire.SledStart, wire.StartSled{}, `{}`, true},
	} {
		f := &function{Deps: Deps{Ask: replyWith(x.reply)}}
		a := f.sendOne(t.Context(), machine.SledRequest{To: board, Op: x.op, Body: x.body})
		if (a.Err == nil) != x.ok || a.Silent || (a.Identity != nil) != (x.ok && x.op == wire.SledIdentity) {
			t.Errorf("%d, %s %s: %+v", i, x.op, x.reply, a)
		}
	}
}

// replyWith returns a Deps.Ask that always replies with the given JSON.
func replyWith(reply string) func(context.Context, wire.Baseboard, string, any, any) error {
	return func(_ context.Context, _ wire.Baseboard, _ string, _, into any) error {
		if into == nil {
			return nil
		}
		return json.Unmarshal([]byte(reply), into)
	}
}
