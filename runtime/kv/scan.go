package kv

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/index"
	"muster/runtime/internal/reader"
	"muster/runtime/server"
	"muster/wire"
)

// This file implements index.Source on a Bucket: the ordered reads with which an index catches up
// on a KV bucket's changes without keeping a watch open. The reads cover only the bucket's records,
// not its internal keys.

var _ index.Source = (*Bucket)(nil)

const (
	// for one request with its retries; Muster's clients must get an error within 2 s of an outage
	scanTimeout     = 1400 * time.Millisecond
	scanSlowTimeout = 5 * time.Second // for a request whose cost grows with the number of keys
	scanBatchSize   = 500             // maximum revisions per pull request
	scanBatchBytes  = 2 << 20         // approximate maximum bytes per pull request
	scanDeniedPause = time.Minute     // how long Scan fails immediately after permission was denied
)

// retry calls request until it succeeds, it returns a final error (a [*wire.Error]), the bucket is
// not Usable, or timeout has passed. The timeout is extended under overload, in proportion to the
// server's reply delay (k.Delay). subject is the API subject that request uses.
func (k *Bucket) retry(ctx context.Context, timeout time.Duration, subject string, request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout+4*k.Delay())
	defer cancel()
	for start := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		if err := k.Usable(); err != nil {
			return err
		}
		attempt, cancel := context.WithTimeout(ctx, timeout/2+2*k.Delay())
		err := request(attempt)
		cancel()
		if _, final := errors.AsType[*wire.Error](err); err == nil || final {
			return err
		}
		if ctx.Err() != nil {
			return k.errExhausted(err, subject, start)
		}
	}
}

// Extent requests the position and size of the bucket from its stream leader. If count is true, it
// also counts the keys. It implements [index.Source].
func (k *Bucket) Extent(ctx context.Context, count bool) (e index.Extent, err error) {
	subject, timeout := wire.APIStreamInfo(k.stream), scanTimeout
	var body []byte
	if count { // with an offset past the last subject, the reply has the total but no names
		body, timeout = fmt.Appendf(nil, `{"subjects_filter":%q,"offset":%d}`, k.spec.Records(), math.MaxInt32), scanSlowTimeout
	}
	err = k.retry(ctx, timeout, subject, func(ctx context.Context) error {
		e.Era, e.Asked = k.era(k.state.Load()), time.Now()
		msg, err := k.account.link.NC.RequestWithContext(ctx, subject, body)
		if err != nil {
			return k.requestError(err, subject, e.Asked)
		}
		var info struct {
			Error   *jetstream.APIError   `json:"error"`
			Created time.Time             `json:"created"`
			State   jetstream.StreamState `json:"state"`
			Total   int                   `json:"total"`
			Cluster struct {
				Leader string `json:"leader"`
			} `json:"cluster"`
		}
		switch err := json.Unmarshal(msg.Data, &info); {
		case err != nil:
			return fmt.Errorf("decode stream info: %w", err)
		case info.Error != nil:
			return k.requestError(info.Error, subject, e.Asked)
		case k.state.Load().replicas > 1 && info.Cluster.Leader == "": // without a leader, any replica may reply
			return fmt.Errorf("bucket %s has no leader", k.spec.Name)
		}
		s := info.State
		e.Era.Made, e.Last, e.Messages, e.Bytes, e.Subjects, e.Keys = info.Created.UnixNano(), s.LastSeq, s.Msgs, s.Bytes, int(s.NumSubjects), info.Total
		return k.checkLeader() // fails if the leader that replied may be partitioned from its cluster
	})
	return e, err
}

// LastExtent returns the bucket's last sequence as of the latest background poll, without sending a
// request. It implements [index.Source].
func (k *Bucket) LastExtent() (index.Extent, error) {
	s := k.state.Load()
	return index.Extent{Era: k.era(s), Last: s.Last, Asked: s.Asked}, k.Usable()
}

// era returns a value that changes whenever the bucket may have been recreated or lost revisions.
// It combines the stream's creation time, the number of NATS connects and disconnects, and the
// number of detected recreations or truncations.
func (k *Bucket) era(s *bucketState) index.Era {
	return index.Era{Made: s.Created.UnixNano(), Links: k.account.link.Changes.Load(), Past: s.resets}
}

// Next reads from the leader the first revision of any record with a sequence above after. It
// implements [index.Source].
func (k *Bucket) Next(ctx context.Context, after uint64) (r wire.Revision, err error) {
	err = k.retry(ctx, scanTimeout, wire.APIMessageGet(k.stream), func(ctx context.Context) (err error) {
		r, err = k.get(ctx, server.GetRequest{NextFor: k.spec.Records(), Seq: after + 1})
		return err
	})
	return r, err
}

// Scan passes the revisions with a sequence above after to handle, in batches, through a temporary
// pull consumer. If after is 0, it reads the last revision of each key. extent is a recent result of
// Extent. The batch slice is reused between calls. Scan implements [index.Source].
func (k *Bucket) Scan(ctx context.Context, after uint64, extent index.Extent, handle func([]wire.Revision)) error {
	if time.Since(time.Unix(0, k.scanDeniedAt.Load())) < scanDeniedPause {
		return reader.ErrNotPermitted
	}
	batch := make([]wire.Revision, 0, min(1+scanBatchBytes*extent.Messages/(extent.Bytes+1), scanBatchSize))
	r := reader.Reader{
		Link: k.account.link, Name: "scan", Stream: k.stream, Filter: k.spec.Records(), Policy: jetstream.DeliverLastPerSubjectPolicy,
		Optional: true, // NATS users created by older releases lack permission to scan
		OnMessage: func(msg *nats.Msg, meta *nats.MsgMetadata) error {
			rev := server.Revision(k.spec.Name, msg, meta)
			rev.Key = strings.Clone(rev.Key) // the index retains the key, which must not pin the whole subject
			batch = append(batch, rev)
			return nil
		},
	}
	if after > 0 {
		r.Policy, r.StartSeq = jetstream.DeliverByStartSequencePolicy, after+1
	}
	// A cluster may place the consumer on a server that is down, and Scan then times out. The index
	// falls back to reading key by key, which is fast for a small bucket and slow for a large one,
	// so the timeout grows with the number of keys.
	timeout := min(scanTimeout/2+time.Duration(extent.Subjects)*50*time.Microsecond, scanSlowTimeout)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan error)
	// Shutdown cancels the scan and waits for it.
	started := k.account.link.StartFeed(func(running context.Context) {
		defer context.AfterFunc(running, cancel)()
		// CatchUp calls OnMessage for each message, and the function below after each batch.
		result <- r.CatchUp(ctx, extent.Last, cap(batch), timeout, func() {
			handle(batch)
			batch = batch[:0]
		})
	})
	if !started {
		return errors.New("this process is stopping")
	}
	err := <-result
	if errors.Is(err, reader.ErrNotPermitted) {
		k.scanDeniedAt.Store(time.Now().UnixNano())
	}
	return err
}
