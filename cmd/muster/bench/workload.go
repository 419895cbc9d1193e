package bench

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// workload is one row of the results table of `muster bench`: a request that concurrent callers
// repeat. Each workload is measured in several timed rounds.
type workload struct {
	name    string
	callers int
	pace    time.Duration                                     // interval between one caller's requests; 0 means no delay
	prepare func() error                                      // optional; runs once, before the first round
	begin   func(ctx context.Context) (end func(), err error) // optional; runs before each round, and end runs after it
	do      func(caller, n int) (*nats.Msg, error)            // sends a caller's n-th request of the round
	compare func() string                                     // optional; formats the ratios to other workloads
}

// warmUp is how long a workload runs unmeasured at the start of each round. If the round's
// measuring time is shorter, the warm-up lasts only that long.
const warmUp = 200 * time.Millisecond

// sample accumulates a workload's measurements over all rounds.
type sample struct {
	latencies []time.Duration // of successful requests
	measured  time.Duration   // total measuring time
	failed    int             // number of failed requests, including during warm-up
}

// measure runs one round of a workload and adds the results to its sample. Only requests sent after
// the warm-up count. If none of those has finished when the time is up, the round is extended until
// one has, so that a slow machine still produces figures.
func (b *benchmark) measure(ctx context.Context, w workload, duration time.Duration) error {
	s := b.samples[w.name]
	if s == nil {
		s = &sample{}
		b.samples[w.name] = s
	}
	if w.prepare != nil && s.measured == 0 {
		if err := w.prepare(); err != nil {
			return err
		}
	}
	if w.begin != nil {
		end, err := w.begin(ctx)
		if err != nil {
			return err
		}
		defer end()
	}
	var failed, finished atomic.Int64 // finished counts only requests sent after the warm-up
	var extended atomic.Bool          // the round ran past its planned end
	var firstErr atomic.Pointer[error]
	var wg sync.WaitGroup
	measureFrom := time.Now().Add(min(warmUp, duration))
	measureUntil := measureFrom.Add(duration)
	latencies := make([][]time.Duration, w.callers)
	for i := range w.callers {
		wg.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				if w.pace > 0 {
					// Stagger the callers evenly over the interval.
					time.Sleep(time.Until(measureFrom.Add(w.pace*time.Duration(i)/time.Duration(w.callers) + time.Duration(n)*w.pace)))
				}
				sent := time.Now()
				if sent.After(measureUntil) {
					if finished.Load() > 0 {
						return
					}
					extended.Store(true)
				}
				_, err := w.do(i, n)
				if err != nil {
					failed.Add(1)
					firstErr.CompareAndSwap(nil, &err)
				}
				if sent.After(measureFrom) {
					finished.Add(1)
					if err == nil {
						latencies[i] = append(latencies[i], time.Since(sent))
					}
				}
			}
		})
	}
	wg.Wait()
	if err := firstErr.Load(); err != nil && s.failed == 0 {
		fmt.Fprintf(b.std.Err, "%s: first failure: %v\n", w.name, *err)
	}
	s.latencies = append(s.latencies, slices.Concat(latencies...)...)
	if extended.Load() {
		duration = time.Since(measureFrom)
	}
	s.measured += duration
	s.failed += int(failed.Load())
	return ctx.Err()
}

// report prints the results table.
func (b *benchmark) report(workloads []workload) error {
	if len(workloads) == 0 {
		return nil
	}
	fmt.Fprintln(b.std.Out)
	table := tabwriter.NewWriter(b.std.Out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "line\tcallers\trequests/s\tp50\tp99\tfailed\tcompared")
	for _, w := range workloads {
		s := b.samples[w.name]
		slices.Sort(s.latencies)
		if len(s.latencies) == 0 {
			fmt.Fprintf(table, "%s\t%d\t0\t\t\t%d\t\n", w.name, w.callers, s.failed)
			continue
		}
		compared := ""
		if w.compare != nil && b.Only == "" {
			compared = w.compare()
		}
		fmt.Fprintf(table, "%s\t%d\t%.0f\t%v\t%v\t%d\t%s\n", w.name, w.callers, s.rate(),
			s.quantile(0.5).Round(time.Microsecond), s.quantile(0.99).Round(time.Microsecond), s.failed, compared)
	}
	return table.Flush()
}

// rate returns the number of successful requests per second.
func (s *sample) rate() float64 { return float64(len(s.latencies)) / s.measured.Seconds() }

// quantile returns the q-quantile of s.latencies, which must be sorted.
func (s *sample) quantile(q float64) time.Duration {
	if len(s.latencies) == 0 {
		return 0
	}
	return s.latencies[int(q*float64(len(s.latencies)-1))]
}

// request sends a request on one of the NATS connections that the callers share, chosen by the
// caller's index. It converts an error reply into an error.
func (b *benchmark) request(caller int, subject string, body []byte) (*nats.Msg, error) {
	reply, err := b.conns[caller%numConns].Request(subject, body, 10*time.Second)
	if err != nil {
		return nil, err
	}
	if reply.Header.Get(wire.HeaderErrorCode) != "" {
		return nil, fmt.Errorf("%s", reply.Data)
	}
	return reply, nil
}
