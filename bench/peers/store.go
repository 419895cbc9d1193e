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
	"github.com/nats-io/nuid"
	clientv3 "go.etcd.io/etcd/client/v3"

	"muster/client"
	"muster/wire"
)

// store is the client interface to one of the benchmarked systems: Muster, etcd or plain NATS KV.
// Each stores records, which map agent names to their desired states.
type store interface {
	// change sets the state of an agent in a record, and reports whether the state was different
	// before.
	change(ctx context.Context, record, agent string, state wire.State) (changed bool, err error)
	// read returns the agents of a record.
	read(ctx context.Context, record string) (map[string]wire.Agent, error)
	// rewrite stores the same value under a new revision, as another writer would, bypassing any
	// cache.
	rewrite(ctx context.Context, record string) error
}

// openStore opens a connection to the server at url. cache is shared by all etcd connections of the
// process; see etcdStore.
func openStore(ctx context.Context, cfg clientConfig, url string, cache *sync.Map) (store, error) {
	if cfg.Kind == kindEtcd || cfg.Kind == kindTunedEtcd {
		trust, err := trusting(cfg.Access.CA)
		if err != nil {
			return nil, err
		}
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{url}, TLS: trust})
		return etcdStore{c, cfg.Kind == kindTunedEtcd, cache}, err
	}
	requests, nc, err := cfg.Access.connect(url)
	if err != nil {
		return nil, err
	}
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, err
	}
	if cfg.Kind == kindLoop {
		kv, err := js.KeyValue(ctx, loopBucket)
		return loopStore{kv}, err
	}
	kv, err := js.KeyValue(ctx, wire.BucketWanted)
	return musterStore{client.Declare(requests), cfg.IDs, nc, kv}, err
}

const loopBucket = "hives"

// createLoopBucket creates the bucket for loopStore. It runs once, before the callers start,
// because concurrent requests to create or update a bucket may go unanswered.
func createLoopBucket(ctx context.Context, url string) error {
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

// musterStore sends requests to Muster's declare function, which does the read-modify-write.
type musterStore struct {
	declare client.DeclareCalls
	ids     bool               // every change carries a request id
	nc      *nats.Conn         // may access JetStream
	kv      jetstream.KeyValue // the bucket behind declare
}

func (s musterStore) change(ctx context.Context, record, agent string, state wire.State) (bool, error) {
	if s.ids {
		ctx = client.WithRequestID(ctx, nuid.Next())
	}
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

func (s musterStore) rewrite(ctx context.Context, record string) error {
	return loopStore{s.kv}.rewrite(ctx, record)
}

// awaitEvents waits until every change has become an event, and returns how long that took. Without
// this, Muster could look faster than it is by leaving work for later. Events are in order, so it is
// enough to write one more record and wait for its event.
func (s musterStore) awaitEvents() (time.Duration, error) {
	const marker = "marker"
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	events, err := s.nc.SubscribeSync(wire.EventSubject("hive", marker))
	if err != nil {
		return 0, err
	}
	defer events.Unsubscribe() //nolint:errcheck // fails only if the connection is closed
	if _, err := s.kv.Put(ctx, marker, []byte(`{"agents":{}}`)); err != nil {
		return 0, fmt.Errorf("wait for events: %w", err)
	}
	began := time.Now()
	if _, err := events.NextMsgWithContext(ctx); err != nil {
		return 0, fmt.Errorf("wait for events: %w", err)
	}
	return time.Since(began), nil
}

// loopStore is the naive approach on NATS KV: read, modify, write with compare-and-set, and retry
// after a conflict.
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
		next, changed, err := setAgent(value, agent, state)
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
	return decodeAgents(e.Value())
}

func (s loopStore) rewrite(ctx context.Context, record string) error {
	e, err := s.kv.Get(ctx, record)
	if err == nil {
		_, err = s.kv.Put(ctx, record, e.Value())
	}
	return err
}

// etcdStore reads a record, then writes it in a transaction that compares its revision.
//
// If tuned is set, it starts from the value that this process last wrote, so an uncontended change
// needs only the transaction. It also backs off for a random time after a conflict, which raises
// the throughput on a contended record several times over.
type etcdStore struct {
	c     *clientv3.Client
	tuned bool
	cache *sync.Map // record name to the versionedValue that this process last wrote
}

type versionedValue struct {
	value    []byte
	revision int64
}

// The upper bound of the random backoff starts at initialBackoff and doubles with each conflict, up
// to maxBackoff.
const (
	initialBackoff = 8 * time.Millisecond
	maxBackoff     = 128 * time.Millisecond
)

func (s etcdStore) change(ctx context.Context, record, agent string, state wire.State) (bool, error) {
	cached, _ := s.cache.Load(record)
	base, _ := cached.(versionedValue)
	isFresh := false // base was read from etcd during this call, not from the cache
	if !s.tuned {
		var err error
		if base, err = s.get(ctx, record); err != nil {
			return false, err
		}
		isFresh = true
	}
	for wait := initialBackoff; ; wait = min(2*wait, maxBackoff) {
		next, changed, err := setAgent(base.value, agent, state)
		if err != nil || !changed && isFresh {
			return false, err
		}
		if changed {
			reply, err := s.c.Txn(ctx).
				If(clientv3.Compare(clientv3.ModRevision(record), "=", base.revision)).
				Then(clientv3.OpPut(record, string(next))).Commit()
			if err != nil {
				return false, err
			}
			if reply.Succeeded {
				s.cache.Store(record, versionedValue{next, reply.Header.Revision})
				return true, nil
			}
			if s.tuned {
				time.Sleep(rand.N(wait))
			}
		}
		if base, err = s.get(ctx, record); err != nil {
			return false, err
		}
		isFresh = true
	}
}

func (s etcdStore) get(ctx context.Context, record string) (stored versionedValue, err error) {
	reply, err := s.c.Get(ctx, record)
	if err != nil {
		return stored, err
	}
	for _, kv := range reply.Kvs {
		stored = versionedValue{kv.Value, kv.ModRevision}
	}
	return stored, nil
}

func (s etcdStore) read(ctx context.Context, record string) (map[string]wire.Agent, error) {
	stored, err := s.get(ctx, record)
	if err != nil {
		return nil, err
	}
	return decodeAgents(stored.value)
}

func (s etcdStore) rewrite(ctx context.Context, record string) error {
	stored, err := s.get(ctx, record)
	if err == nil {
		_, err = s.c.Put(ctx, record, string(stored.value))
	}
	return err
}

// setAgent sets an agent's state in a JSON-encoded record, as loopStore and etcdStore store it. An
// empty value stands for a record that does not exist yet.
func setAgent(value []byte, agent string, state wire.State) (next []byte, changed bool, err error) {
	all := map[string]wire.Agent{}
	if len(value) > 0 {
		if all, err = decodeAgents(value); err != nil {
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

func decodeAgents(value []byte) (all map[string]wire.Agent, err error) {
	if err := json.Unmarshal(value, &all); err != nil {
		return nil, fmt.Errorf("decode record: %w", err)
	}
	return all, nil
}
