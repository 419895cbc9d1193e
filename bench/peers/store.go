package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	clientv3 "go.etcd.io/etcd/client/v3"

	"muster/client"
	"muster/wire"
)

// store is a system as a caller sees it.
type store interface {
	// change sets an agent of a record, and tells whether that changed it.
	change(ctx context.Context, record, agent string, state wire.State) (changed bool, err error)
	// read returns the agents of a record.
	read(ctx context.Context, record string) (map[string]wire.Agent, error)
}

// dial opens a connection to a system.
func dial(ctx context.Context, k kind, url string, seen *sync.Map) (store, error) {
	if k == kindEtcd || k == kindTuned {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{url}})
		return etcdStore{c, k == kindTuned, seen}, err
	}
	nc, err := nats.Connect(url)
	if err != nil || k == kindMuster {
		return musterStore{client.Declare(nc)}, err
	}
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, err
	}
	kv, err := js.KeyValue(ctx, loopBucket)
	return loopStore{kv}, err
}

const loopBucket = "hives"

// makeLoopBucket is done before there are callers: of several who make and update a bucket at once, one may get no answer.
func makeLoopBucket(ctx context.Context, url string) error {
	nc, err := nats.Connect(url)
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	_, err = js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: loopBucket})
	return err
}

type musterStore struct{ declare client.DeclareCalls }

func (s musterStore) change(ctx context.Context, record, agent string, state wire.State) (bool, error) {
	d, err := s.declare.Set(ctx, record, agent, wire.Set{State: state, Reply: wire.ReplyBrief})
	return err == nil && d.Changed, err
}

func (s musterStore) read(ctx context.Context, record string) (map[string]wire.Agent, error) {
	d, err := s.declare.View(ctx, record)
	if err != nil {
		return nil, err
	}
	return d.Agents, nil
}

// loopStore is what one would write first: read, change, write, and again if somebody else was faster.
type loopStore struct{ kv jetstream.KeyValue }

func (s loopStore) change(ctx context.Context, record, agent string, state wire.State) (bool, error) {
	for {
		var value []byte
		var revision uint64
		e, err := s.kv.Get(ctx, record)
		if err == nil {
			value, revision = e.Value(), e.Revision()
		} else if !errors.Is(err, jetstream.ErrKeyNotFound) {
			return false, err
		}
		next, changed, err := set(value, agent, state)
		if err != nil || !changed {
			return false, err
		}
		_, err = s.kv.Update(ctx, record, next, revision)
		if !errors.Is(err, jetstream.ErrKeyRevisionMismatch) {
			return err == nil, err
		}
	}
}

func (s loopStore) read(ctx context.Context, record string) (map[string]wire.Agent, error) {
	e, err := s.kv.Get(ctx, record)
	if err != nil {
		return nil, err
	}
	return agents(e.Value())
}

// etcdStore reads a record and writes it in a transaction that compares its revision. Tuned, it begins with what its process saw last of the
// record, so a change that nobody races for takes the transaction alone. And after one that was refused it waits for a random time, which on a
// record that all change brings several times as many through.
type etcdStore struct {
	c     *clientv3.Client
	tuned bool
	seen  *sync.Map // the last known seenValue of a record
}

type seenValue struct {
	value    []byte
	revision int64
}

// How long a caller waits at most after the first refusal. That doubles with each, up to the second.
const (
	firstWait = 8 * time.Millisecond
	lastWait  = 128 * time.Millisecond
)

func (s etcdStore) change(ctx context.Context, record, agent string, state wire.State) (bool, error) {
	last, _ := s.seen.Load(record)
	seen, _ := last.(seenValue)
	current := false // seen was read for this change
	if !s.tuned {
		var err error
		if seen, err = s.get(ctx, record); err != nil {
			return false, err
		}
		current = true
	}
	for wait := firstWait; ; wait = min(2*wait, lastWait) {
		next, changed, err := set(seen.value, agent, state)
		if err != nil || !changed && current {
			return false, err
		}
		if changed {
			reply, err := s.c.Txn(ctx).
				If(clientv3.Compare(clientv3.ModRevision(record), "=", seen.revision)).
				Then(clientv3.OpPut(record, string(next))).Commit()
			if err != nil {
				return false, err
			}
			if reply.Succeeded {
				s.seen.Store(record, seenValue{next, reply.Header.Revision})
				return true, nil
			}
			if s.tuned {
				time.Sleep(rand.N(wait))
			}
		}
		if seen, err = s.get(ctx, record); err != nil {
			return false, err
		}
		current = true
	}
}

func (s etcdStore) get(ctx context.Context, record string) (seen seenValue, err error) {
	reply, err := s.c.Get(ctx, record)
	if err != nil {
		return seen, err
	}
	for _, kv := range reply.Kvs {
		seen = seenValue{kv.Value, kv.ModRevision}
	}
	return seen, nil
}

func (s etcdStore) read(ctx context.Context, record string) (map[string]wire.Agent, error) {
	seen, err := s.get(ctx, record)
	if err != nil {
		return nil, err
	}
	return agents(seen.value)
}

// set sets an agent in a record as the plain loop and etcd store it. An empty value is a record that is not there yet.
func set(value []byte, agent string, state wire.State) (next []byte, changed bool, err error) {
	all := map[string]wire.Agent{}
	if len(value) > 0 {
		if all, err = agents(value); err != nil {
			return nil, false, err
		}
	}
	if all[agent].State == state {
		return value, false, nil
	}
	all[agent] = wire.Agent{State: state}
	next, err = json.Marshal(all, json.Deterministic(true))
	return next, true, err
}

func agents(value []byte) (all map[string]wire.Agent, err error) {
	if err := json.Unmarshal(value, &all); err != nil {
		return nil, fmt.Errorf("read a record: %w", err)
	}
	return all, nil
}
