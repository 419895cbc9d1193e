package sled

import (
	"fmt"
	"strings"
	"testing"

	"muster/functions/join/quorum"
	"muster/wire"
)

func TestReconfigure(t *testing.T) {
	c := newKeyring(t, 5)
	fresh := c.fresh(board(1))
	appointed := must(t)(fresh.reconfigure(reconfigureRequest(4, nil, boards(3)...)))
	d := c.deal(2, 3, nil)
	prepared := must(t)(c.fresh(board(1)).prepare(c.prepare(d, board(1))))
	committed := must(t)(prepared.commit(quorum.Commit{RackID: rack, Epoch: 2}))
	change := func(r quorum.Reconfigure, f func(*quorum.Reconfigure)) quorum.Reconfigure {
		f(&r)
		return r
	}
	for name, x := range map[string]struct {
		cur       *state
		request   quorum.Reconfigure
		code      wire.Code
		field     string // of an InvalidRequest
		unchanged bool   // nothing changes
		detail    string
	}{
		"the first":                {cur: fresh, request: reconfigureRequest(1, nil, boards(3)...)},
		"any epoch":                {cur: fresh, request: reconfigureRequest(1<<63-1, nil, boards(5)...)},
		"again":                    {cur: appointed, request: reconfigureRequest(4, nil, boards(3)...), unchanged: true},
		"again, members reordered": {cur: appointed, request: reconfigureRequest(4, nil, board(3), board(2), board(1)), unchanged: true},
		"a higher epoch":           {cur: appointed, request: reconfigureRequest(5, nil, boards(3)...)},
		"32 members":               {cur: fresh, request: reconfigureRequest(1, nil, boards(32)...)},

		"2 members":                        {cur: fresh, request: reconfigureRequest(1, nil, boards(2)...), code: wire.InvalidRequest, field: "members"},
		"33 members":                       {cur: fresh, request: reconfigureRequest(1, nil, boards(33)...), code: wire.InvalidRequest, field: "members"},
		"no members":                       {cur: fresh, request: reconfigureRequest(1, nil), code: wire.InvalidRequest, field: "members"},
		"a member twice":                   {cur: fresh, request: reconfigureRequest(1, nil, board(1), board(2), board(2)), code: wire.InvalidRequest, field: "members[2]"},
		"a member without a serial number": {cur: fresh, request: reconfigureRequest(1, nil, board(1), board(2), wire.Baseboard{PartNumber: "p"}), code: wire.InvalidRequest, field: "members[2].serial_number"},
		"threshold 0":                      {cur: fresh, request: change(reconfigureRequest(1, nil, boards(5)...), func(r *quorum.Reconfigure) { r.Threshold = 0 }), code: wire.InvalidRequest, field: "threshold"},
		"threshold 1":                      {cur: fresh, request: change(reconfigureRequest(1, nil, boards(5)...), func(r *quorum.Reconfigure) { r.Threshold = 1 }), code: wire.InvalidRequest, field: "threshold"},
		"threshold n":                      {cur: fresh, request: change(reconfigureRequest(1, nil, boards(5)...), func(r *quorum.Reconfigure) { r.Threshold = 5 }), code: wire.InvalidRequest, field: "threshold"},
		"threshold below 0":                {cur: fresh, request: change(reconfigureRequest(1, nil, boards(5)...), func(r *quorum.Reconfigure) { r.Threshold = -3 }), code: wire.InvalidRequest, field: "threshold"},
		"epoch 0":                          {cur: fresh, request: reconfigureRequest(0, nil, boards(3)...), code: wire.InvalidRequest, field: "epoch"},
		"epoch 2^63":                       {cur: fresh, request: reconfigureRequest(1<<63, nil, boards(3)...), code: wire.InvalidRequest, field: "epoch"},
		"no rack":                          {cur: fresh, request: change(reconfigureRequest(1, nil, boards(3)...), func(r *quorum.Reconfigure) { r.RackID = "" }), code: wire.InvalidRequest, field: "rack_id"},
		"last committed 0":                 {cur: fresh, request: reconfigureRequest(3, ptr(uint64(0)), boards(3)...), code: wire.InvalidRequest, field: "last_committed_epoch"},
		"last committed equals the epoch":  {cur: fresh, request: reconfigureRequest(3, ptr(uint64(3)), boards(3)...), code: wire.InvalidRequest, field: "last_committed_epoch"},
		"not a member":                     {cur: fresh, request: reconfigureRequest(1, nil, board(2), board(3), board(4)), code: wire.NotMember},

		"another rack":                        {cur: appointed, request: change(reconfigureRequest(5, nil, boards(3)...), func(r *quorum.Reconfigure) { r.RackID = "other" }), code: wire.WrongRack, detail: "rack_id"},
		"a lower epoch":                       {cur: appointed, request: reconfigureRequest(3, nil, boards(3)...), code: wire.StaleEpoch, detail: "epoch"},
		"the same epoch, other members":       {cur: appointed, request: reconfigureRequest(4, nil, boards(5)...), code: wire.EpochConflict, detail: "epoch"},
		"the same epoch, another coordinator": {cur: prepared, request: reconfigureRequest(2, nil, boards(3)...), code: wire.EpochConflict, detail: "epoch"},
		"the same epoch, another last commit": {cur: must(t)(committed.reconfigure(reconfigureRequest(4, ptr(uint64(2)), boards(3)...))), request: reconfigureRequest(4, ptr(uint64(1)), boards(3)...), code: wire.EpochConflict},

		"after a commit":                       {cur: committed, request: reconfigureRequest(3, ptr(uint64(2)), boards(5)...)},
		"after a commit, none named":           {cur: committed, request: reconfigureRequest(3, nil, boards(3)...), code: wire.LastCommittedEpochMismatch, detail: "last_committed_epoch"},
		"after a commit, another named":        {cur: committed, request: reconfigureRequest(3, ptr(uint64(1)), boards(3)...), code: wire.LastCommittedEpochMismatch, detail: "last_committed_epoch"},
		"others have committed":                {cur: prepared, request: reconfigureRequest(3, ptr(uint64(2)), boards(3)...)},
		"a new member has no share to recover": {cur: fresh, request: reconfigureRequest(3, ptr(uint64(2)), boards(3)...), code: wire.LastCommittedEpochMismatch},
	} {
		t.Run(name, func(t *testing.T) {
			next, err := x.cur.reconfigure(x.request)
			assertError(t, err, x.code, x.field, x.detail)
			switch {
			case err != nil:
			case x.unchanged != (next == x.cur):
				t.Errorf("changed %v", next != x.cur)
			case next.rackID != rack || next.highestEpoch() != x.request.Epoch || !next.coordination.active():
				t.Errorf("rack %s, epoch %d, %+v", next.rackID, next.highestEpoch(), next.coordination)
			}
		})
	}
}

// assertError checks that err has the code want. For InvalidRequest it also checks that field is
// the first invalid field. If detail is not empty, the error's details must contain that key.
func assertError(t *testing.T, err error, want wire.Code, field, detail string) {
	t.Helper()
	if code(err) != want {
		t.Fatalf("%v, want code %q", err, want)
	}
	if err == nil {
		return
	}
	e := wire.AsError(err)
	if want == wire.InvalidRequest {
		list, _ := e.Details["problems"].([]wire.Problem)
		if e.Details["field"] != field || len(list) == 0 || list[0].Field != field || !strings.Contains(e.Message, list[0].Problem) {
			t.Errorf("%v with %v, want field %s", e, e.Details, field)
		}
	}
	if _, ok := e.Details[detail]; detail != "" && !ok {
		t.Errorf("%v with %v, want detail %s", e, e.Details, detail)
	}
}

func TestInvalidRequest_NamesEveryRule(t *testing.T) {
	_, err := newKeyring(t, 1).fresh(board(1)).reconfigure(quorum.Reconfigure{RackID: rack, Members: []wire.Baseboard{board(1), board(1)}})
	e := wire.AsError(err)
	got := fmt.Sprint(e.Details["problems"])
	for _, rule := range []string{"rule epoch", "rule membership_size", "rule duplicate_member", "rule threshold"} {
		if !strings.Contains(got, rule) {
			t.Errorf("%s is not named in %s", rule, got)
		}
	}
	if !strings.HasSuffix(e.Message, "; and 3 more") {
		t.Errorf("message %q", e.Message)
	}
}

func TestPrepare(t *testing.T) {
	c := newKeyring(t, 5)
	one, other := c.deal(4, 3, nil), c.deal(4, 3, nil)
	me := board(2)
	fresh := c.fresh(me)
	cur := must(t)(fresh.prepare(c.prepare(one, me)))
	coordinating := must(t)(must(t)(fresh.reconfigure(reconfigureRequest(4, nil, boards(3)...))).deal(newZeros(), nil))
	committed := must(t)(cur.commit(quorum.Commit{RackID: rack, Epoch: 4}))
	next := func(prior quorum.Secrets) quorum.Prepare { return c.prepare(c.deal(5, 3, prior), me) }
	change := func(p quorum.Prepare, f func(*quorum.Prepare)) quorum.Prepare {
		p.Config.Members = append([]quorum.Member{}, p.Config.Members...)
		p.Keys = append([]quorum.MemberKey{}, p.Keys...)
		f(&p)
		return p
	}
	valid := c.prepare(one, me)
	for name, x := range map[string]struct {
		cur       *state
		request   quorum.Prepare
		code      wire.Code
		field     string
		unchanged bool
	}{
		"the first":              {cur: fresh, request: valid},
		"again":                  {cur: cur, request: valid, unchanged: true},
		"again, encrypted again": {cur: cur, request: c.prepare(one, me), unchanged: true},
		"again, committed":       {cur: committed, request: valid, unchanged: true},
		"a higher epoch":         {cur: cur, request: next(nil)},
		"with fewer keys":        {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Keys = p.Keys[1:2] })},
		"after a commit":         {cur: committed, request: next(quorum.Secrets{4: one.Secret})},
		"again with fewer keys":  {cur: cur, request: change(valid, func(p *quorum.Prepare) { p.Keys = nil }), unchanged: true},
		"again with other keys":  {cur: cur, request: change(valid, func(p *quorum.Prepare) { p.Keys[0].Key = newKey(t).Public() })},
		"committed, other keys":  {cur: committed, request: change(valid, func(p *quorum.Prepare) { p.Keys[0].Key = newKey(t).Public() }), code: wire.EpochConflict},
		"committed, fewer keys":  {cur: committed, request: change(valid, func(p *quorum.Prepare) { p.Keys = nil }), unchanged: true},

		"the same epoch, another configuration": {cur: cur, request: c.prepare(other, me), code: wire.EpochConflict},
		"the epoch it coordinates itself":       {cur: coordinating, request: valid, code: wire.EpochConflict},
		"a lower epoch":                         {cur: cur, request: c.prepare(c.deal(3, 3, nil), me), code: wire.StaleEpoch},
		"a lower epoch than it coordinates":     {cur: coordinating, request: c.prepare(c.deal(3, 3, nil), me), code: wire.StaleEpoch},
		"another rack":                          {cur: cur, request: change(valid, func(p *quorum.Prepare) { p.Config.RackID = "other" }), code: wire.WrongRack},
		"not a member":                          {cur: c.fresh(board(4)), request: c.prepare(one, me), code: wire.NotMember},
		"without the earlier secrets":           {cur: committed, request: next(nil), code: wire.LastCommittedEpochMismatch},
		"another member's share":                {cur: fresh, request: change(c.prepare(one, board(3)), func(*quorum.Prepare) {}), code: wire.ShareMismatch},
		"a share of another deal":               {cur: fresh, request: change(c.prepare(other, me), func(p *quorum.Prepare) { p.Config = one.Config }), code: wire.ShareMismatch},
		"wrong sender key":                      {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.SenderKey = newKey(t).Public() }), code: wire.ShareMismatch},
		"with its commitments":                  {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Commitments = commitments(t, one) })},
		"commitments of another deal":           {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Commitments = commitments(t, other) }), code: wire.ShareMismatch},
		"malformed commitments":                 {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Commitments = "none" }), code: wire.ShareMismatch},
		"a malformed share":                     {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Share = "!" }), code: wire.ShareMismatch},

		"no share":                    {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Share = "" }), code: wire.InvalidRequest, field: "share"},
		"no sender key":               {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.SenderKey = "" }), code: wire.InvalidRequest, field: "sender_key"},
		"a malformed key":             {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Keys[1].Key = "X" }), code: wire.InvalidRequest, field: "keys[1]"},
		"a key twice":                 {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Keys[2] = p.Keys[1] }), code: wire.InvalidRequest, field: "keys[2]"},
		"a non-member's key":          {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Keys[0].Member = board(9) }), code: wire.InvalidRequest, field: "keys[0]"},
		"epoch 0":                     {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Config.Epoch = 0 }), code: wire.InvalidRequest, field: "config.epoch"},
		"epoch 2^63":                  {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Config.Epoch = 1 << 63 }), code: wire.InvalidRequest, field: "config.epoch"},
		"threshold 1":                 {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Config.Threshold = 1 }), code: wire.InvalidRequest, field: "config.threshold"},
		"threshold n":                 {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Config.Threshold = 3 }), code: wire.InvalidRequest, field: "config.threshold"},
		"two members":                 {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Config.Members = p.Config.Members[:2]; p.Keys = p.Keys[:2] }), code: wire.InvalidRequest, field: "config.members"},
		"a member twice":              {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Config.Members[2] = p.Config.Members[1]; p.Keys = p.Keys[:2] }), code: wire.InvalidRequest, field: "config.members[2][0]"},
		"a non-member as coordinator": {cur: fresh, request: change(valid, func(p *quorum.Prepare) { p.Config.Coordinator = board(9) }), code: wire.InvalidRequest, field: "config.coordinator"},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := x.cur.prepare(x.request)
			assertError(t, err, x.code, x.field, "")
			switch {
			case err != nil:
			case x.unchanged != (got == x.cur):
				t.Errorf("changed %v", got != x.cur)
			case got.rackID != rack || epochOrZero(got.identity().PreparedEpoch) != x.request.Config.Epoch:
				t.Errorf("%+v", got.identity())
			}
		})
	}
}

// newZeros returns a substitute for a random source that yields only zero bytes.
func newZeros() zeros { return zeros{} }

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { clear(b); return len(b), nil }

func TestPrepare_AddsKeysUntilTheCommit(t *testing.T) {
	c := newKeyring(t, 3)
	d, me := c.deal(1, 3, nil), board(2)
	some, all := c.prepare(d, me), c.prepare(d, me)
	some.Keys = some.Keys[:2]
	cur := must(t)(c.fresh(me).prepare(some))
	if len(cur.epochs[1].keys) != 2 {
		t.Fatalf("keys %v", cur.epochs[1].keys)
	}
	cur = must(t)(cur.prepare(all))
	cur = must(t)(cur.commit(quorum.Commit{RackID: rack, Epoch: 1}))
	if len(cur.epochs[1].keys) != 3 {
		t.Errorf("keys %v", cur.epochs[1].keys)
	}
}

func TestPrepare_OfAHigherEpochEndsTheCoordination(t *testing.T) {
	c := newKeyring(t, 3)
	me := board(2)
	cur := must(t)(must(t)(c.fresh(me).reconfigure(reconfigureRequest(4, nil, boards(3)...))).deal(newZeros(), nil))
	cur = must(t)(cur.prepare(c.prepare(c.deal(5, 3, nil), me)))
	if _, err := cur.status(&progress{}); code(err) != wire.NotCoordinator {
		t.Errorf("status: %v", err)
	}
}

func TestCommit(t *testing.T) {
	c := newKeyring(t, 3)
	me := board(2)
	fresh := c.fresh(me)
	one := must(t)(fresh.prepare(c.prepare(c.deal(4, 3, nil), me)))
	two := must(t)(one.prepare(c.prepare(c.deal(5, 3, nil), me)))
	done := must(t)(two.commit(quorum.Commit{RackID: rack, Epoch: 5}))
	for name, x := range map[string]struct {
		cur       *state
		rack      string
		epoch     uint64
		code      wire.Code
		field     string
		unchanged bool
	}{
		"prepared":                 {cur: one, epoch: 4},
		"again":                    {cur: done, epoch: 5, unchanged: true},
		"never prepared":           {cur: fresh, epoch: 4, code: wire.NotPrepared},
		"not prepared yet":         {cur: one, epoch: 5, code: wire.NotPrepared},
		"superseded":               {cur: two, epoch: 4, code: wire.StaleEpoch},
		"before the one committed": {cur: done, epoch: 4, code: wire.StaleEpoch},
		"another rack":             {cur: one, rack: "other", epoch: 4, code: wire.WrongRack},
		"epoch 0":                  {cur: one, code: wire.InvalidRequest, field: "epoch"},
		"epoch 2^63":               {cur: one, epoch: 1 << 63, code: wire.InvalidRequest, field: "epoch"},
		"an invalid rack ID":       {cur: one, rack: "!", epoch: 4, code: wire.InvalidRequest, field: "rack_id"},
	} {
		t.Run(name, func(t *testing.T) {
			if x.rack == "" {
				x.rack = rack
			}
			got, err := x.cur.commit(quorum.Commit{RackID: x.rack, Epoch: x.epoch})
			assertError(t, err, x.code, x.field, "")
			switch {
			case err != nil:
			case x.unchanged != (got == x.cur):
				t.Errorf("changed %v", got != x.cur)
			case epochOrZero(got.identity().CommittedEpoch) != x.epoch:
				t.Errorf("%+v", got.identity())
			}
		})
	}
	if len(done.epochs) != 1 {
		t.Errorf("%d epochs are kept after the commit of epoch 5", len(done.epochs))
	}
}

func TestCommit_ErasesOtherMembersSharesFromTheCoordinator(t *testing.T) {
	c := newKeyring(t, 3)
	me := board(1)
	cur := must(t)(must(t)(c.fresh(me).reconfigure(reconfigureRequest(1, nil, boards(3)...))).deal(newZeros(), nil))
	d := quorum.Deal{Config: *cur.coordination.config, Shares: cur.coordination.shares}
	cur = must(t)(cur.prepare(c.prepare(d, me)))
	cur = must(t)(cur.commit(quorum.Commit{RackID: rack, Epoch: 1}))
	if cur.coordination.active() || cur.coordination.shares != nil {
		t.Error("the other members' shares were not erased")
	}
	status, err := cur.status(&progress{})
	if err != nil || len(status.AckedPrepares) != 3 || !status.Config.Equal(d.Config) {
		t.Errorf("status %+v, %v", status, err)
	}
}

func TestAbandonCoordination(t *testing.T) {
	c := newKeyring(t, 3)
	me := board(1)
	cur := must(t)(must(t)(c.fresh(me).reconfigure(reconfigureRequest(4, nil, boards(3)...))).deal(newZeros(), nil)).abandonCoordination()
	if cur.coordination.active() || len(secrets(cur)) != 1 {
		t.Error("the other members' shares were not erased")
	}
	if _, err := cur.status(&progress{}); code(err) != wire.NotCoordinator {
		t.Errorf("status: %v", err)
	}
	if _, err := cur.prepare(c.prepare(c.deal(4, 3, nil), me)); code(err) != wire.EpochConflict {
		t.Errorf("another configuration of the epoch: %v", err)
	}
	must(t)(cur.reconfigure(reconfigureRequest(5, nil, boards(3)...)))
}

func TestShare(t *testing.T) {
	c := newKeyring(t, 5)
	me := board(2)
	first := c.deal(1, 4, nil)
	some := c.prepare(first, me)
	some.Keys = some.Keys[:3]
	one := must(t)(c.fresh(me).prepare(some))
	done := must(t)(one.commit(quorum.Commit{RackID: rack, Epoch: 1}))
	second := c.deal(2, 3, quorum.Secrets{1: first.Secret})
	next := must(t)(done.prepare(c.prepare(second, me)))
	for name, x := range map[string]struct {
		cur       *state
		epoch     uint64
		rack      string
		requester wire.Baseboard
		code      wire.Code
		field     string
	}{
		"a member":                   {cur: done, epoch: 1, requester: board(1)},
		"itself":                     {cur: done, epoch: 1, requester: me},
		"not committed":              {cur: one, epoch: 1, requester: board(1), code: wire.NotPrepared},
		"the next is not committed":  {cur: next, epoch: 2, requester: board(1), code: wire.NotPrepared},
		"an earlier epoch":           {cur: must(t)(next.commit(quorum.Commit{RackID: rack, Epoch: 2})), epoch: 1, requester: board(3)},
		"no longer a member":         {cur: must(t)(next.commit(quorum.Commit{RackID: rack, Epoch: 2})), epoch: 1, requester: board(4), code: wire.NotMember},
		"unknown epoch":              {cur: done, epoch: 7, requester: board(1), code: wire.NotPrepared},
		"a non-member":               {cur: done, epoch: 1, requester: board(5), code: wire.NotMember},
		"a member whose key is lost": {cur: done, epoch: 1, requester: board(4), code: wire.NotMember},
		"another rack":               {cur: done, epoch: 1, rack: "other", requester: board(1), code: wire.WrongRack},
		"a free sled":                {cur: c.fresh(me), epoch: 1, requester: board(1), code: wire.NotPrepared},
		"epoch 0":                    {cur: done, requester: board(1), code: wire.InvalidRequest, field: "epoch"},
		"no requester":               {cur: done, epoch: 1, code: wire.InvalidRequest, field: "requester.part_number"},
	} {
		t.Run(name, func(t *testing.T) {
			if x.rack == "" {
				x.rack = rack
			}
			share, to, err := x.cur.share(quorum.ShareRequest{RackID: x.rack, Epoch: x.epoch, Requester: x.requester})
			assertError(t, err, x.code, x.field, "")
			if err == nil && (to != c.keys[x.requester].Public() || !share.Equal(first.Shares[me])) {
				t.Errorf("sealed to %s", to)
			}
		})
	}
}

func TestStatus(t *testing.T) {
	c := newKeyring(t, 3)
	me := board(1)
	if _, err := c.fresh(me).status(&progress{}); code(err) != wire.NotCoordinator {
		t.Errorf("a free sled: %v", err)
	}
	d := c.deal(1, 3, nil)
	cur := must(t)(c.fresh(me).prepare(c.prepare(d, me)))
	cur = must(t)(cur.commit(quorum.Commit{RackID: rack, Epoch: 1}))
	cur = must(t)(cur.reconfigure(reconfigureRequest(2, ptr(uint64(1)), boards(3)...)))
	if _, err := cur.status(&progress{}); code(err) != wire.Busy {
		t.Errorf("not dealt: %v", err)
	}
	prior, err := cur.priorSecrets(d.Secret)
	if err != nil {
		t.Fatal(err)
	}
	cur = must(t)(cur.deal(newZeros(), prior))
	status, err := cur.status(&progress{acked: []wire.Baseboard{me}})
	if err != nil || status.Config.Epoch != 2 || len(status.AckedPrepares) != 1 || status.Config.EncryptedRackSecrets == nil {
		t.Errorf("dealt: %+v, %v", status, err)
	}
	if again := must(t)(cur.deal(newZeros(), prior)); again != cur {
		t.Error("an epoch was dealt twice")
	}
}
