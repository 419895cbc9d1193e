package declare

import (
	"fmt"
	"strings"
	"testing"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// destroyedAndConfirmed is a script that destroys agent a and has the hive confirm it. It leaves
// hive h at revision 2.
const destroyedAndConfirmed = `set a up {"v":1}; set a destroyed; report "a":{"state":"destroyed"};`

// pruneAs prunes hive h with an optional request id, and returns a summary of the reply or the
// error code.
func (r *fixture) pruneAs(t testing.TB, id string, body wire.Prune) string {
	request := &spec.Request[wire.Prune]{IDs: []string{"h"}, Body: body}
	if id != "" {
		request.Origin = store.Origin{RequestID: id, MemoKey: wire.IdempotencyKey("prune", request.IDs, id), Digest: "0"}
	}
	reply, err := r.prune(t.Context(), request)
	if err != nil {
		return string(wire.AsError(err).Code)
	}
	p := reply.(wire.Pruned)
	return fmt.Sprint(p.Changed, p.Pruned, p.Kept)
}

func TestPrune(t *testing.T) {
	const pruned = destroyedAndConfirmed + "prune;"
	for _, c := range [][2]string{
		{`prune`, "HiveNotDeclared"},
		{`put [; prune`, "CorruptRecord"},
		{`set a up; report "a":{"state":"destroyed"}; prune`, "false [] []"},
		{destroyedAndConfirmed + `set b destroyed; prune`, "true [a] [{b unconfirmed }]"},
		{destroyedAndConfirmed + `set b destroyed; set c up; prune; set c up`, "false {b:{destroyed},c:{up}}"},
		{pruned + `prune`, "false [] []"},
		{pruned + `set a up`, "true {a:{up}}"},
		{pruned + `create a up; set a destroyed; prune`, "false [] [{a unconfirmed }]"},
		{pruned + `undo {"revision":3}`, "true {a:{destroyed,config:{v:1}}}"},
		{pruned + `undo {"revision":2}`, "Overtaken {a:{revision:3,by:}}"},
		{pruned + `undo {"to_revision":1,"if_revision":3}`, "false {} [a]"},
		{pruned + `create a up; undo {"revision":3}`, "Overtaken {a:{revision:4,by:bob}}"},
		{pruned + `create a up; undo {"to_revision":2,"if_revision":4}`, "true {a:{offline}}"},
	} {
		if got := newFixture().script(t, c[0]); got != c[1] {
			t.Errorf("%s: got %s, want %s", c[0], got, c[1])
		}
	}
}

func TestPrune_DryRunHistoryAndRetry(t *testing.T) {
	r := newFixture()
	r.script(t, `put {"a":{"state":"destroyed"},"b":{"state":"up","replaces":9}}; report "a":{"state":"destroyed"}`)
	expectLines(t, []string{r.pruneAs(t, "once", wire.Prune{DryRun: true}), r.pruneAs(t, "once", wire.Prune{})}, "true [a] []", "true [a] []")
	h, err := callBlocking[wire.History](t, r.history, wire.HistoryQuery{}, "h")
	if err != nil || len(h.Changes) != 2 || compactString(t, h.Changes[0].Agents) != "{a:{from:{destroyed},to:null}}" {
		t.Errorf("history: %+v, %v", h, err)
	}
	if got, _ := r.stored(t, "h"); got != `{"agents":{"b":{"state":"up"}}}` {
		t.Errorf("stored %s", got)
	}
	r.script(t, `set c destroyed; report "c":{"state":"destroyed"}`)
	expectLines(t, []string{r.pruneAs(t, "once", wire.Prune{}), r.runCommand(t, "prune")}, "true [a] []", "true [c] []")
}

func TestPrune_KeepsWhatUnfinishedRolloutsName(t *testing.T) {
	const kept, pruned = "false [] [{a rollout v2}]", "true [a] []"
	for _, c := range []struct{ state, agent, hive, cancelled, want string }{
		{`"running"`, "a", `"h"`, "", kept},
		{`"halted"`, "a", `"h"`, "", kept},
		{`"paused"`, "a", `[`, "", kept},
		{`"running"`, "b", `"h"`, "", pruned},
		{`"running"`, "a", `"other"`, "", pruned},
		{`"done"`, "a", `"h"`, "", pruned},
		{`"halted","actual":{"state":"cancelled"}`, "a", `"h"`, "", pruned},
		{`"odd"`, "b", `"h"`, "", "CorruptRecord"},
		{`[`, "a", `"h"`, "9", "CorruptRecord"},
		{`[`, "a", `"h"`, "1", pruned},
	} {
		r := newFixture()
		log := r.rolloutBucket.(*store.Memory)
		log.Put("v2", fmt.Appendf(nil, `{"state":%s,"plan":{"agents":{%q:{"state":"up"}}},"blocks":[1,1]}`, c.state, c.agent))
		log.Put(wire.RolloutBlockKey("v2", 0), []byte(`{"hives":[{"hive":"first"}]}`))
		log.Put(wire.RolloutBlockKey("v2", 1), []byte(`{"hives":[{"hive":`+c.hive+`}]}`))
		log.Put("_hives.v2.cancelled", []byte(c.cancelled))
		if got := r.script(t, destroyedAndConfirmed+"prune"); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

// Agents with new names are created and destroyed until their tombstones fill the record. Pruning
// frees the space.
func TestDestroyedAgents_UseNoConfigQuota(t *testing.T) {
	r := newFixture()
	r.declarations = store.New(smallValueLog{r.wantedLog, 2 * wire.ConfigsPerHive}, codec, store.Config{})
	create := wire.Set{State: wire.Up, Config: wire.Config(`{"a":"` + strings.Repeat("x", 482) + `"}`), Reply: wire.ReplyBrief}
	var reported []string
	for {
		name := fmt.Sprint("job", len(reported))
		if _, err := call(t, r.create, create, "h", name); err != nil {
			if len(reported) < 200 || err.Code != wire.TooLarge || !strings.Contains(err.Message, "muster declare prune") {
				t.Fatalf("create %s: %v", name, err)
			}
			break
		}
		if _, err := call(t, r.set, wire.Set{State: wire.Destroyed, Reply: wire.ReplyBrief}, "h", name); err != nil {
			t.Fatalf("destroy %s: %v", name, err)
		}
		reported = append(reported, `"`+name+`":{"state":"destroyed"}`)
	}
	if record, _ := r.stored(t, "h"); mustDecode(t, record).configBytes != 0 || strings.Count(record, string(create.Config)) != len(reported) {
		t.Error("destroyed agents must keep their configs, which must not count")
	}
	r.script(t, "report "+strings.Join(reported, ",")+"; prune")
	if _, err := call(t, r.create, create, "h", "next"); err != nil {
		t.Errorf("after pruning: %v", err)
	}
}
