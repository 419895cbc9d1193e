package kv

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"muster/runtime/index"
	"muster/runtime/server"
	"muster/wire"
)

var _ index.Source = (*Bucket)(nil)

const (
	scanPatience = 1400 * time.Millisecond // for one answer; the contract wants Unavailable within 2 s
	scanSlow     = 5 * time.Second         // for what takes the server time for each key
	scanBatch    = 500                     // revisions that are on their way at once,
	scanBytes    = 2 << 20                 // and about how large they are together
	scanBarred   = time.Minute             // until a scan that was refused is tried again
)

// insist asks until there is an answer, or one that is final, or time is up.
func (k *Bucket) insist(ctx context.Context, limit time.Duration, subject string, ask func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, limit+4*k.Delay())
	defer cancel()
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		if err := k.Usable(); err != nil {
			return err
		}
		attempt, cancel := context.WithTimeout(ctx, limit/2+2*k.Delay())
		err := ask(attempt)
		cancel()
		if _, final := errors.AsType[*wire.Error](err); err == nil || final {
			return err
		}
		if ctx.Err() != nil {
			return k.gaveUp(err, subject, began)
		}
	}
}

// Extent implements [index.Source].
func (k *Bucket) Extent(ctx context.Context, count bool) (e index.Extent, err error) {
	subject, limit := wire.APIStreamInfo(k.stream), scanPatience
	var body []byte
	if count { // a page behind the last has no names, and says how many there are
		body, limit = fmt.Appendf(nil, `{"subjects_filter":%q,"offset":%d}`, k.spec.Records(), math.MaxInt32), scanSlow
	}
	err = k.insist(ctx, limit, subject, func(ctx context.Context) error {
		e.Era, e.Asked = k.era(k.state.Load()), time.Now()
		msg, err := k.account.link.NC.RequestWithContext(ctx, subject, body)
		if err != nil {
			return k.failed(err, subject, e.Asked)
		}
		var info struct {
			Error   *jetstream.APIError   `json:"error"`
			Created time.Time             `json:"created"`
			State   jetstream.StreamState `json:"state"`
			Total   int                   `json:"total"`
			Cluster *struct {
				Leader string `json:"leader"`
			} `json:"cluster"`
		}
		switch err := json.Unmarshal(msg.Data, &info); {
		case err != nil:
			return fmt.Errorf("decode stream info: %w", err)
		case info.Error != nil:
			return k.failed(info.Error, subject, e.Asked)
		case k.state.Load().copies > 1 && (info.Cluster == nil || info.Cluster.Leader == ""): // then any copy answers
			return fmt.Errorf("bucket %s has no leader", k.spec.Name)
		}
		s := info.State
		e.Era.Made, e.Last, e.Messages, e.Bytes, e.Subjects, e.Keys = info.Created.UnixNano(), s.LastSeq, s.Msgs, s.Bytes, int(s.NumSubjects), info.Total
		return k.led()
	})
	return e, err
}

// LastExtent implements [index.Source].
func (k *Bucket) LastExtent() (index.Extent, error) {
	s := k.state.Load()
	return index.Extent{Era: k.era(s), Last: s.Last, Asked: s.Asked}, k.Usable()
}

func (k *Bucket) era(s *bucketState) index.Era {
	return index.Era{Made: s.Created.UnixNano(), Links: k.account.link.Changes.Load(), Past: s.past}
}

// Next implements [index.Source].
func (k *Bucket) Next(ctx context.Context, after uint64) (r wire.Revision, err error) {
	err = k.insist(ctx, scanPatience, wire.APIMessageGet(k.stream), func(ctx context.Context) (err error) {
		r, err = k.get(ctx, server.Get{NextFor: k.spec.Records(), Seq: after + 1})
		return err
	})
	return r, err
}

// Scan implements [index.Source], by a consumer that is there for this once.
func (k *Bucket) Scan(ctx context.Context, after uint64, of index.Extent, take func([]wire.Revision)) error {
	if time.Since(time.Unix(0, k.scanRefused.Load())) < scanBarred {
		return errors.New("this user may not scan")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l, ended := k.account.link, make(chan error)
	defer l.Tries(k.spec.Records(), func() {
		k.scanRefused.Store(time.Now().UnixNano())
		cancel()
	})()
	begun := l.Hear(func(feeding context.Context) {
		defer context.AfterFunc(feeding, cancel)()
		ended <- k.scan(ctx, after, of, take)
	})
	if !begun {
		return errors.New("this process is stopping")
	}
	return <-ended
}

func (k *Bucket) scan(ctx context.Context, after uint64, of index.Extent, take func([]wire.Revision)) error {
	l := k.account.link
	config := jetstream.ConsumerConfig{
		Name: "scan-" + nuid.Next(), FilterSubject: k.spec.Records(), DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy,
		AckPolicy: jetstream.AckNonePolicy, InactiveThreshold: 2 * scanSlow, MemoryStorage: true, Replicas: 1,
	}
	if after > 0 {
		config.DeliverPolicy, config.OptStartSeq = jetstream.DeliverByStartSequencePolicy, after+1
	}
	sub, err := l.NC.SubscribeSync(l.NC.NewInbox())
	if err != nil {
		return fmt.Errorf("scan %s: %w", k.stream, err)
	}
	defer sub.Unsubscribe() //nolint:errcheck // the connection is gone then, and the subscription with it
	// A cluster may give the consumer to a server that is down. A small bucket is read without it sooner than that is waited for.
	limit := min(scanPatience/2+time.Duration(of.Subjects)*50*time.Microsecond, scanSlow)
	making, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if _, err := l.JS.CreateConsumer(making, k.stream, config); err != nil {
		return fmt.Errorf("scan %s: %w", k.stream, err)
	}
	defer l.Requests.Send(&nats.Msg{Subject: wire.APIConsumerDelete(k.stream, config.Name)}, func(*nats.Msg, error) {}) // else it expires
	// The batch is not limited by bytes: of the last revisions, nats-server skips one that did not fit.
	p := puller{
		bucket: k, sub: sub, subject: wire.APIConsumerNext(k.stream, config.Name), last: of.Last, limit: limit,
		batch: make([]wire.Revision, 0, min(1+scanBytes*of.Messages/(of.Bytes+1), scanBatch)),
	}
	err = p.ask()
	for more := true; more && err == nil; {
		if more, err = p.pull(ctx); more {
			err = p.ask() // the server reads the next batch while this one is taken
		}
		take(p.batch)
	}
	return err
}

// puller takes batches from the consumer of a scan.
type puller struct {
	bucket    *Bucket
	sub       *nats.Subscription
	subject   string
	limit     time.Duration // for a batch
	last      uint64        // revision of the bucket when the scan began
	delivered uint64
	batch     []wire.Revision
}

func (p *puller) ask() error {
	body := fmt.Appendf(nil, `{"batch":%d,"no_wait":true}`, cap(p.batch))
	if err := p.bucket.account.link.NC.PublishRequest(p.subject, p.sub.Subject, body); err != nil {
		return fmt.Errorf("ask %s: %w", p.subject, err)
	}
	runtime.Gosched() // on one core the request would not leave until this goroutine waits
	return nil
}

// pull fills the batch that was asked for, and tells whether there may be more.
func (p *puller) pull(ctx context.Context) (more bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, p.limit)
	defer cancel()
	p.batch = p.batch[:0]
	for len(p.batch) < cap(p.batch) {
		m, err := p.sub.NextMsgWithContext(ctx)
		if err != nil {
			return false, fmt.Errorf("ask %s: %w", p.subject, err)
		}
		switch status := server.StatusOf(m); status {
		case "":
		case "404", "408": // no more for now
			return len(p.batch) > 0 && p.batch[len(p.batch)-1].Revision < p.last, nil
		default:
			return false, fmt.Errorf("ask %s: status %s", p.subject, status)
		}
		d, err := m.Metadata()
		if p.delivered++; err != nil || d.Sequence.Consumer != p.delivered {
			return false, fmt.Errorf("ask %s: a revision was lost on its way", p.subject)
		}
		r := server.Revision(p.bucket.spec.Name, m, d)
		r.Key = strings.Clone(r.Key) // it is kept, and the subject is not
		p.batch = append(p.batch, r)
	}
	return true, nil
}
