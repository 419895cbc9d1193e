// Package declare keeps what each hive should run. A hive's record is the map of every agent on it, in one key of one
// bucket, so that a hive reads one consistent document.
//
// The rules are pure and stand in wanted.go and reversal.go; the record's form in document.go; what the bus sees in this file. What
// always holds: the stored map holds every agent that was ever declared there and not removed or pruned, whoever wrote at the same time; only
// create moves an agent off destroyed, and it changes nothing about any other; a record that cannot be read is an error
// and is never written over.
package declare

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Version is the version of the function on the bus.
const Version = "1.0.0"

// Deps are what the function needs to run. A Function made of none tells what it is but cannot serve.
type Deps struct {
	Wanted   store.Log // bucket of record [spec.Wanted]
	Reported store.Log // bucket [spec.Reported]
	Now      func() time.Time
	Labels   store.Log // bucket [spec.Labels]; without it no hive has any
	Rollouts store.Log // bucket [spec.Rollouts]; without it nothing can be pruned
}

type function struct {
	wanted   *store.Store[*document]
	records  store.Log // of wanted
	reported store.Log
	labels   *store.Store[*labelRecord] // nil without their bucket
	labelLog store.Log
	rollouts store.Log // may be nil
	now      func() time.Time
}

// New makes the function.
func New(deps Deps) spec.Function {
	f := &function{records: deps.Wanted, reported: deps.Reported, rollouts: deps.Rollouts, now: deps.Now}
	if deps.Wanted != nil {
		f.wanted = store.New(deps.Wanted, codec, store.Config{EventType: spec.Wanted.EventType, Now: deps.Now})
	}
	if deps.Labels != nil {
		f.labels, f.labelLog = store.New(deps.Labels, labelCodec, store.Config{Now: deps.Now}), deps.Labels
	}
	all := newOverview(deps)
	hive, agent := []string{"hive"}, []string{"hive", "agent"}
	changing := func(own ...wire.Code) []wire.Code {
		return append(own, wire.RequestIDReused, wire.CorruptRecord, wire.Contended)
	}
	writes := changing(wire.AgentDestroyed, wire.HiveNotDeclared, wire.AgentNotDeclared, wire.RevisionMismatch)
	reads := []wire.Code{wire.HiveNotDeclared, wire.CorruptRecord}
	return spec.Function{
		Name: wire.Declare, Version: Version, Description: "what each hive should run",
		Buckets: []spec.Use{
			{Bucket: spec.Wanted, Writes: true, Views: true},
			{Bucket: spec.Reported},
			{Bucket: spec.Wanted, Index: true, Added: true},
			{Bucket: spec.Reported, Writes: true, Index: true, Added: true}, // a report goes with its hive
			{Bucket: spec.Labels, Writes: true, Index: true, Added: true},
			{Bucket: spec.Rollouts, Added: true}, // prune keeps what they name
		},
		Tasks:  []func(context.Context){all.run},
		Gauges: []spec.Gauge{all.gauge(), all.noticeGauge()},
		Glance: glance,
		Ops: []spec.Op{
			spec.NewHotOp[wire.Set, wire.Declaration](spec.Op{
				Name: "set", IDs: agent, Changes: true, Codes: writes, Command: setCommand,
				Description: "adds or changes one agent; every other stays",
			}, f.set),
			spec.NewHotOp[wire.Set, wire.Declaration](spec.Op{
				Name: "create", IDs: agent, Changes: true, Codes: writes, Command: createCommand,
				Description: "declares a newly made agent; one that is there and not destroyed is left as it is",
			}, f.create),
			spec.NewHotOp[wire.Apply, wire.Declaration](spec.Op{
				Name: "apply", IDs: hive, Changes: true, Codes: writes, Command: applyCommand,
				Description: "sets many agents in one revision, or nothing at all",
			}, f.apply),
			spec.NewHotOp[struct{}, wire.Declaration](spec.Op{
				Name: "view", IDs: hive, Codes: reads, Command: viewCommand,
				Description: "the declaration of a hive",
			}, f.view),
			spec.NewOp[wire.HiveQuery, wire.Hives](spec.Op{
				Name: "list", Command: listCommand,
				Description: "all hives, in pages",
			}, all.list),
			spec.NewOp[wire.HiveQuery, wire.Fleet](spec.Op{
				Name: "fleet", Added: true, Command: fleetCommand,
				Description: "how many hives are in sync, off and silent, and which are worst",
			}, all.fleet),
			spec.NewOp[struct{}, wire.HiveStatus](spec.Op{
				Name: "status", IDs: hive, Codes: reads,
				Description: "what a hive should run beside what it says it runs",
			}, f.status),
			spec.NewOp[wire.HistoryQuery, wire.History](spec.Op{
				Name: "history", IDs: hive, Added: true, Codes: []wire.Code{wire.HiveNotDeclared}, Command: historyCommand,
				Description: "who changed what of a hive, newest first",
			}, f.history),
			spec.NewOp[wire.Undo, wire.Undone](spec.Op{
				Name: "undo", IDs: hive, Changes: true, Added: true, Command: undoCommand,
				Codes:       changing(wire.RevisionNotFound, wire.Overtaken, wire.AgentDestroyed, wire.RevisionMismatch),
				Description: "takes back what one revision changed and leaves newer changes, or brings the hive back to a revision",
			}, f.undo),
			spec.NewOp[wire.RemoveHive, wire.HiveRemoved](spec.Op{
				Name: "remove", IDs: hive, Changes: true, Added: true, Codes: changing(wire.HiveNotDeclared, wire.AgentsNotDestroyed), Command: removeCommand,
				Description: "takes out a hive that is gone, with its report and its labels",
			}, f.remove),
			spec.NewOp[wire.Label, wire.Labelled](spec.Op{
				Name: "label", IDs: hive, Changes: true, Added: true, Codes: changing(), Command: labelCommand,
				Description: "sets and removes labels, by which hives are selected",
			}, f.label),
			spec.NewOp[wire.Prune, wire.Pruned](spec.Op{
				Name: "prune", IDs: hive, Changes: true, Added: true, Codes: changing(wire.HiveNotDeclared), Command: pruneCommand,
				Description: "removes the entries of agents whose destruction the hive has confirmed",
			}, f.prune),
		},
	}
}

func (f *function) set(ctx context.Context, r *spec.Request[wire.Set], answer func(any, error)) {
	f.one(ctx, r, false, answer)
}

func (f *function) create(ctx context.Context, r *spec.Request[wire.Set], answer func(any, error)) {
	f.one(ctx, r, true, answer)
}

func (f *function) one(ctx context.Context, r *spec.Request[wire.Set], fresh bool, answer func(any, error)) {
	c, err := parseChange(r.IDs[1], "", wire.Agent{State: r.Body.State, Config: r.Body.Config, Patch: r.Body.Patch})
	if err == nil && fresh {
		c.fresh, err = true, checkCreate(r.Body)
	}
	if err = cmp.Or(err, checkReply(r.Body.Reply)); err != nil {
		answer(nil, err)
		return
	}
	f.update(ctx, r.IDs[0], r.Origin, wish{[]change{c}, r.Body.Existing, r.Body.IfRevision}, r.Body.Reply, answer)
}

func checkCreate(body wire.Set) error {
	switch {
	case body.Existing:
		return wire.Invalid("existing", "existing is for set; create is for agents that are new")
	case body.Patch != "":
		return wire.Invalid("patch", "a new agent has no config to patch; give config, or use set")
	}
	return checkState("state", body.State)
}

func (f *function) apply(ctx context.Context, r *spec.Request[wire.Apply], answer func(any, error)) {
	changes, err := applied(r.Body)
	if err != nil {
		answer(nil, err)
		return
	}
	hive, wanted := r.IDs[0], wish{changes, r.Body.Existing, r.Body.IfRevision}
	if !r.Body.DryRun {
		f.update(ctx, hive, r.Origin, wanted, r.Body.Reply, answer)
		return
	}
	f.try(ctx, hive, wanted, r.Body.Reply, answer)
}

// try answers what a change would make of a hive, and stores nothing.
func (f *function) try(ctx context.Context, hive string, wanted wish, form string, answer func(any, error)) {
	f.wanted.ViewThen(ctx, hive, func(base store.Result[*document], err error) {
		if err != nil {
			answer(nil, err)
			return
		}
		doc := codec.Clone(base.Doc)
		var note []byte
		changed, err := f.changer(wanted, hive, &note)(doc, base.Revision)
		if err != nil {
			answer(nil, err)
			return
		}
		doc.encode()
		answer(f.reply(hive, store.Result[*document]{Revision: base.Revision, Changed: changed, Doc: doc, Note: note}, form), nil)
	})
}

// applied checks the body of an apply, and lists what it wants in the order of the agents' names.
func applied(body wire.Apply) ([]change, error) {
	if body.Agents == nil {
		return nil, wire.Invalid("agents", "agents is required")
	}
	if err := checkReply(body.Reply); err != nil {
		return nil, err
	}
	changes := make([]change, 0, len(body.Agents))
	for name, agent := range body.Agents {
		if !wire.ValidName(name) {
			return nil, wire.Invalid("agents."+name, "a member of agents is not a name: it must match %s", wire.NamePattern)
		}
		field := "agents." + name
		if agent == nil {
			return nil, wire.Invalid(field, "%s must be an object", field)
		}
		c, err := parseChange(name, field+".", *agent)
		if err != nil {
			return nil, err
		}
		changes = append(changes, c)
	}
	slices.SortFunc(changes, func(a, b change) int { return strings.Compare(a.agent, b.agent) })
	return changes, nil
}

// wish is what a request wants of a hive.
type wish struct {
	changes    []change
	existing   bool // only if all are declared
	ifRevision *uint64
}

func (f *function) update(ctx context.Context, hive string, from store.Origin, wanted wish, form string, answer func(any, error)) {
	from.Note = new([]byte)
	f.wanted.UpdateThen(ctx, hive, from, f.changer(wanted, hive, from.Note), func(r store.Result[*document], err error) {
		switch {
		case errors.Is(err, errOvertaken):
			f.update(ctx, hive, from, wanted, form, answer)
		case err != nil:
			answer(nil, err)
		default:
			answer(f.reply(hive, r, form), nil)
		}
	})
}

// errOvertaken says that a request with if_revision found its revision, but in a group whose earlier requests change it.
// It is judged again on what becomes of them.
var errOvertaken = errors.New("an earlier request of the same write changes the record")

// changer makes the change of one request, which notes what it added.
func (f *function) changer(wanted wish, hive string, note *[]byte) store.Change[*document] {
	ifRevision := wanted.ifRevision
	return func(d *document, revision uint64) (bool, error) {
		if ifRevision != nil && *ifRevision != revision {
			return false, mismatch(hive, revision)
		}
		if ifRevision != nil && d.json == nil {
			return false, errOvertaken
		}
		added := missing(d, wanted.changes)
		if len(added) > 0 {
			if err := checkAdded(hive, d, revision, wanted); err != nil {
				return false, err
			}
		}
		changed, err := redeclare(d, revision, wanted.changes, f.wanted.MaxValue())
		*note = noteAdded(added)
		return changed, inRecord(err, hive, revision)
	}
}

func mismatch(hive string, revision uint64) error {
	return wire.Errorf(wire.RevisionMismatch, "hive %s is at revision %d", hive, revision).With("revision", revision)
}

// inRecord says where it stands, of what cannot be read.
func inRecord(err error, hive string, revision uint64) error {
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.CorruptRecord {
		return e.With("bucket", wire.BucketWanted).With("key", hive).With("revision", cmp.Or[any](e.Details["revision"], revision))
	}
	return err
}

func (f *function) reply(hive string, r store.Result[*document], form string) declaration {
	d := declaration{hive: hive, revision: r.Revision, changed: r.Changed, note: r.Note}
	if form != wire.ReplyBrief && !r.Partial {
		d.agents = r.Doc.shown
	}
	if d.note != nil && len(d.agents)+len(d.note)+envelope > f.wanted.MaxValue() { // the change is stored, so the answer must get there
		d.note = nil
	}
	return d
}

func (f *function) view(ctx context.Context, r *spec.Request[struct{}], answer func(any, error)) {
	hive := r.IDs[0]
	f.wanted.ViewThen(ctx, hive, func(doc store.Result[*document], err error) {
		if err = known(hive, doc, err); err != nil {
			answer(nil, err)
			return
		}
		answer(f.reply(hive, doc, ""), nil)
	})
}

// known turns a view of a hive that holds nothing into HiveNotDeclared.
func known(hive string, r store.Result[*document], err error) error {
	if err == nil && r.Revision == 0 {
		return wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared; create or set an agent on it", hive)
	}
	return err
}

func checkState(field string, s wire.State) error {
	if s == "" {
		return wire.Invalid(field, "%s is required: one of up, offline, paused, destroyed", field)
	}
	if !s.Valid() {
		return wire.Invalid(field, "%s must be one of up, offline, paused, destroyed", field)
	}
	return nil
}

// compact is a config as it is stored: without its spaces, and otherwise as it was sent.
func compact(field string, config wire.Config) ([]byte, error) {
	value := jsontext.Value(config)
	if err := value.Compact(); err != nil {
		return nil, wire.Invalid(field, "%s must be %s", field, config.JSONKind())
	}
	if len(value) > wire.ConfigMax {
		return nil, store.TooLarge(field, len(value), wire.ConfigMax).With("field", field)
	}
	return value, nil
}

func checkReply(reply string) error {
	if reply != "" && reply != wire.ReplyBrief {
		return wire.Invalid("reply", "reply must be brief, or be left out")
	}
	return nil
}
