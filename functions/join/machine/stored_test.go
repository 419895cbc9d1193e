package machine

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"pgregory.net/rapid"

	"muster/functions/join/quorum"
	"muster/internal/testing/property"
	"muster/wire"
)

// A stored record is either rejected or safe to process. A panic would crash each replica in turn.
func TestRecord_Property_DecodedRecordNeverPanics(t *testing.T) {
	var stored [][]byte
	for _, s := range situations {
		sim := simulationOf(t, "a", "b", "c", "d")
		s.setUp(sim)
		if sim.rec.Exists() {
			stored = append(stored, encodeRecord(sim.rec))
		}
	}
	read := 0
	property.Check(t, func(t *rapid.T) {
		var m map[string]jsontext.Value
		if err := json.Unmarshal(rapid.SampledFrom(stored).Draw(t, "record"), &m); err != nil {
			t.Fatal(err)
		}
		if rapid.Bool().Draw(t, "in another state") {
			m["state"] = jsontext.Value(`"` + rapid.SampledFrom(States).Draw(t, "state") + `"`)
		}
		for _, name := range slices.Sorted(maps.Keys(m)) {
			if name != "state" && rapid.IntRange(0, 4).Draw(t, name) == 0 {
				delete(m, name)
			}
		}
		value, err := json.Marshal(m, json.Deterministic(true))
		if err != nil {
			t.Fatal(err)
		}
		if r := tryRecord(value, func(a SledRequest) SledReply { return drawReply(t, a) }); r != nil {
			read++
		}
	})
	if read == 0 && !t.Failed() {
		t.Error("no record was read")
	}
}

func FuzzRecord_DecodedRecordNeverPanics(f *testing.F) {
	for _, s := range States {
		f.Add([]byte(`{"state":"` + string(s) + `"}`))
	}
	f.Add(encodeRecord(fullRecord()))
	f.Fuzz(func(_ *testing.T, value []byte) {
		tryRecord(value, Silent)
		tryRecord(value, func(a SledRequest) SledReply {
			return SledReply{From: a.To, Op: a.Op, Status: &quorum.CoordinatorStatus{}}
		})
	})
}

// tryRecord decodes a stored value and runs the state machine's operations on it. It returns nil if
// the value cannot be decoded.
func tryRecord(value []byte, replies func(SledRequest) SledReply) *Record {
	r, err := decodeRecord(value)
	if err != nil {
		return nil
	}
	encodeRecord(r)
	Describe("r1", r)
	Operation(r)
	ids := make([]string, len(r.Peers))
	for _, age := range []time.Duration{0, coordinatorTimeout} {
		var got []SledReply
		for _, a := range Plan(r, age) {
			got = append(got, replies(a))
		}
		next := r.Clone()
		ApplyReplies(r, next, got, time.Unix(1, 0), ids, age)
		encodeRecord(next)
		Describe("r1", next)
		PollDelay(next, got, 0, age)
	}
	for _, j := range []*wire.JoinRequest{joinOf(1, "a", "b", "c"), joinOf(1, "b", "c", "d")} {
		for _, kind := range []string{ByJoin, ByInitialize} {
			_, _ = startOrCorrect(r.Clone(), kind, j, 7, Fresh{})
			_, _ = startOrCorrect(r.Clone(), kind, j, 0, Fresh{})
		}
	}
	_, _, _, _ = Complete(r.Clone())
	return r
}

// drawAnswer draws a random reply to a request.
func drawReply(t *rapid.T, a SledRequest) SledReply {
	out := SledReply{From: a.To, Op: a.Op}
	switch rapid.IntRange(0, 3).Draw(t, "answer") {
	case 0:
		return Silent(a)
	case 1:
		out.Err = wire.Errorf(rapid.SampledFrom([]wire.Code{wire.Internal, wire.NotPrepared, wire.NotCoordinator, wire.Busy}).Draw(t, "code"), "no")
		return out
	}
	switch a.Op {
	case wire.SledIdentity:
		out.Identity = &wire.Identity{Baseboard: a.To}
	case wire.SledCoordinatorStatus:
		out.Status = &quorum.CoordinatorStatus{Config: quorum.Configuration{Epoch: 1, Coordinator: a.To}, AckedPrepares: []wire.Baseboard{a.To}}
	}
	return out
}
