package registry

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nuid"

	"muster/internal/custom"
	"muster/internal/scan"
	"muster/runtime"
	"muster/runtime/server"
	"muster/wire"
)

// This file lists a function's timers and ticks. The bucket is not ordered by due time, so a request
// reads all of them, and keeps only the soonest.

const (
	// pullAfter is the number of keys from which a consumer is cheaper than one request for each.
	pullAfter = 64
	// maxTicks and maxTickBytes limit the schedules that are read. A longer tick counts as corrupt.
	maxTicks, maxTickBytes = 1024, 4096
)

func (r *registry) waitingTimers(ctx context.Context, req *runtime.Request[wire.FunctionTimersQuery]) (any, error) {
	function, query := req.IDs[0], req.Body
	token, limit, err := checkQuery(function, query.Key, query.Limit)
	if err != nil {
		return nil, err
	}
	bucket := custom.Bucket(function)
	info, err := r.bus.Account().Info(ctx, wire.BucketStream(bucket))
	if err != nil {
		return nil, err
	} else if info == nil {
		return nil, errNoFunction(function)
	}
	found := soonest{limit: limit}
	if err := r.addTicks(ctx, function, query.Key, &found); err != nil {
		return nil, err
	}
	complete, err := r.scanTimers(ctx, bucket, token, info.State.LastSeq, func(m wire.Revision) {
		switch timer := timerOf(wire.SubjectKey(bucket, m.Key), m.Value); {
		case strings.HasPrefix(timer.Timer, "_"): // one of Muster's own
		case len(m.Value) == 0:
			found.remove(timer)
		default:
			found.add(timer)
		}
	})
	return wire.FunctionTimers{Function: function, Waiting: found.count, Complete: complete, Timers: found.timers}, err
}

// scanTimers visits the timers of the keys that token matches, up to the revision last. Muster keeps
// only one revision of a timer, so none is visited twice. scanTimers gives up before ctx ends.
func (r *registry) scanTimers(ctx context.Context, bucket, token string, last uint64, visit func(wire.Revision)) (complete bool, err error) {
	stream, filter := wire.BucketStream(bucket), wire.KeySubject(bucket, custom.TimerPrefix+token+".*")
	deadline, hasDeadline := ctx.Deadline()
	giveUp := time.Now().Add(time.Until(deadline) * 3 / 4)
	hasTime := func() bool { return !hasDeadline || time.Now().Before(giveUp) }
	var after uint64
	next := func(m wire.Revision) bool {
		if after = m.Revision; after <= last {
			visit(m)
		}
		return after < last && hasTime()
	}
	for reads := 1; after < last; reads++ {
		if !hasTime() {
			return false, nil
		}
		m, err := r.nextMessage(ctx, stream, filter, after) // unlike a consumer, the leader knows the end
		if err != nil || m.Revision == 0 {
			return err == nil, err
		}
		if next(m) && reads >= pullAfter {
			if err := scan.Pull(ctx, r.bus.Account().Link().JS, stream, "timers-"+nuid.Next(), filter, after, next); err != nil {
				return false, server.AsUnavailable("stream "+stream, err)
			}
		}
	}
	return true, nil
}

// timerOf decodes the value of a timer's key.
func timerOf(bucketKey string, value []byte) (t wire.FunctionTimer) {
	token, name, _ := strings.Cut(strings.TrimPrefix(bucketKey, custom.TimerPrefix), ".")
	var stored struct {
		Due time.Time `json:"due"`
		Op  string    `json:"op"`
	}
	if t.Key, t.Timer = keyOf(token), label(name); json.Unmarshal(value, &stored) != nil {
		t.Error = wire.CorruptRecord
	} else {
		t.Due, t.Op = stored.Due, label(stored.Op)
	}
	return t
}

// addTicks adds the next tick of each schedule for key, or for any key if key is "".
func (r *registry) addTicks(ctx context.Context, function, key string, found *soonest) error {
	bucket := custom.Bucket(function)
	latest := map[string][]byte{} // by subject
	for after, reads := uint64(0), 0; reads < maxTicks; reads++ {
		m, err := r.nextMessage(ctx, wire.BucketStream(bucket), wire.KeySubject(bucket, custom.ScheduleKeys), after)
		if err != nil {
			return err
		} else if m.Revision == 0 {
			break
		}
		latest[m.Key], after = bytes.Clone(m.Value[:min(len(m.Value), maxTickBytes)]), m.Revision
	}
	for _, value := range latest {
		var tick custom.Tick
		switch err := json.Unmarshal(value, &tick); {
		case len(value) == 0: // the schedule was removed
		case err != nil && key == "":
			found.add(wire.FunctionTimer{Schedule: "unknown", Error: wire.CorruptRecord})
		case err == nil && (key == "" || key == tick.Key):
			found.add(wire.FunctionTimer{Due: tick.Due, Key: label(tick.Key), Op: label(tick.Op), Schedule: label(tick.When)})
		}
	}
	return nil
}

// soonest counts timers, and keeps up to limit of them in order of their due times.
type soonest struct {
	limit, count int
	timers       []wire.FunctionTimer
}

// remove drops a timer that was deleted by hand, which leaves its earlier revision in the bucket.
func (s *soonest) remove(t wire.FunctionTimer) {
	if i := slices.IndexFunc(s.timers, func(o wire.FunctionTimer) bool { return o.Key == t.Key && o.Timer == t.Timer }); i >= 0 {
		s.timers, s.count = slices.Delete(s.timers, i, i+1), s.count-1
	}
}

func (s *soonest) add(t wire.FunctionTimer) {
	s.count++
	i, _ := slices.BinarySearchFunc(s.timers, t, func(a, b wire.FunctionTimer) int {
		return cmp.Or(a.Due.Compare(b.Due), cmp.Compare(a.Key, b.Key), cmp.Compare(a.Timer, b.Timer), cmp.Compare(a.Schedule, b.Schedule), cmp.Compare(a.Op, b.Op))
	})
	if i < s.limit {
		s.timers = slices.Insert(s.timers[:min(len(s.timers), s.limit-1)], i, t)
	}
}
