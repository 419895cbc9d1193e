package bench

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/edge/sled"
	"muster/functions/join"
	"muster/runtime"
	"muster/wire"
)

// This file measures rack joins, up to the state in which a rack waits for an operator to complete
// the join. The sleds run in this process, each with its own NATS connection and store.

// joinWorkload is one row of the join table: a number of racks that join concurrently.
type joinWorkload struct {
	name         string
	racks, sleds int // sleds is per rack
}

// smallRackSleds is the number of sleds per rack in the workload with many racks.
const smallRackSleds = 8

const (
	joinTimeout = 30 * time.Second // limits one join, and the wait for the sleds to start
	maxJoinRuns = 20               // per workload
)

func (b *benchmark) joins() []joinWorkload {
	return []joinWorkload{
		{fmt.Sprintf("join, %d sleds", b.Sleds), 1, b.Sleds},
		{fmt.Sprintf("join, %d racks of %d at once", b.Racks, smallRackSleds), b.Racks, smallRackSleds},
	}
}

// joinResult accumulates the measurements of a joinWorkload.
type joinResult struct {
	durations []time.Duration // per successful run, until the last rack awaits completion
	revisions int             // highest number of writes to one rack's record in one run
	failed    int             // number of failed runs
}

// measureJoins starts the sleds, runs each workload, and prints the join table. A workload runs at
// least once, and repeats until it has used up --time or has run maxJoinRuns times.
func (b *benchmark) measureJoins(ctx context.Context, workloads []joinWorkload) error {
	if len(workloads) == 0 {
		return nil
	}
	maxSleds := 0
	for _, w := range workloads {
		maxSleds = max(maxSleds, w.racks*w.sleds)
	}
	stop, err := b.startSleds(ctx, maxSleds)
	if err != nil {
		return err
	}
	defer stop()
	fmt.Fprintln(b.std.Out)
	table := tabwriter.NewWriter(b.std.Out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "line\truns\tp50\tslowest\trevisions\tfailed")
	for _, w := range workloads {
		var result joinResult
		for end := time.Now().Add(b.Time); len(result.durations)+result.failed < maxJoinRuns && (len(result.durations)+result.failed == 0 || time.Now().Before(end)); {
			if err := b.joinOnce(ctx, w, &result); err != nil {
				if ctx.Err() != nil {
					return ctx.Err()
				}
				if result.failed++; result.failed == 1 {
					fmt.Fprintf(b.std.Err, "%s: first failure: %v\n", w.name, err)
				}
			}
		}
		slices.Sort(result.durations)
		s := sample{latencies: result.durations}
		fmt.Fprintf(table, "%s\t%d\t%v\t%v\t%d\t%d\n", w.name, len(result.durations)+result.failed,
			s.quantile(0.5).Round(time.Millisecond), s.quantile(1).Round(time.Millisecond), result.revisions, result.failed)
	}
	return table.Flush()
}

// baseboard returns the identity of the benchmark's i-th sled.
func (b *benchmark) baseboard(i int) wire.Baseboard {
	return wire.Baseboard{PartNumber: b.prefix, SerialNumber: strconv.Itoa(i)}
}

// startSleds starts n sleds and waits until each has announced itself in the sleds bucket. The
// returned function stops them.
func (b *benchmark) startSleds(ctx context.Context, n int) (_ func(), err error) {
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return nil, fmt.Errorf("create a directory for the sleds: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	stop := sync.OnceFunc(func() {
		cancel()
		running.Wait()
		os.RemoveAll(dir) //nolint:errcheck // best effort; the directory is temporary
	})
	defer func() {
		if err != nil {
			stop()
		}
	}()
	log := slog.New(slog.DiscardHandler)
	for i := range n {
		bus, err := runtime.Connect(runtime.Options{Name: "muster bench sled", Dial: b.Dial, Log: log})
		if err != nil {
			return nil, connection.DialFailed(err)
		}
		running.Go(func() {
			c := sled.Config{Baseboard: b.baseboard(i), Dir: filepath.Join(dir, strconv.Itoa(i)), Bus: bus, Log: log, Output: io.Discard}
			err := sled.Run(ctx, c)
			if err = errors.Join(err, connection.CloseBus(bus, 2*time.Second)); err != nil && ctx.Err() == nil {
				fmt.Fprintf(b.std.Err, "sled %v: %v\n", c.Baseboard, err)
			}
		})
	}
	announced := map[string]bool{}
	// A sled's key in the bucket is <part number>.<serial number>.
	return stop, b.watchKeys(ctx, wire.BucketSleds, []string{b.prefix + ".*"}, func() {}, func(e jetstream.KeyValueEntry) bool {
		announced[e.Key()] = true
		return len(announced) == n
	})
}

// watchKeys watches keys in bucket. It calls onStart once the watch is established, and then
// onEntry for each current value and each update. It returns when onEntry returns true, or fails
// after joinTimeout.
func (b *benchmark) watchKeys(ctx context.Context, bucket string, keys []string, onStart func(), onEntry func(jetstream.KeyValueEntry) (done bool)) error {
	kv, err := b.js.KeyValue(ctx, bucket)
	if err != nil {
		return cli.Exit(cli.Unavailable, fmt.Errorf("open bucket %s (is muster serve running?): %w", bucket, err))
	}
	w, err := kv.WatchFiltered(ctx, slices.Clone(keys)) // WatchFiltered modifies the slice
	if err != nil {
		return fmt.Errorf("watch bucket %s: %w", bucket, err)
	}
	defer w.Stop() //nolint:errcheck // the watcher is no longer needed
	onStart()
	timeout := time.After(joinTimeout)
	for {
		select {
		case e, ok := <-w.Updates():
			if !ok {
				return fmt.Errorf("watch bucket %s: the watcher closed unexpectedly", bucket)
			}
			if e != nil && onEntry(e) { // nil marks the end of the initial values
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		case <-timeout:
			return fmt.Errorf("bucket %s: not all keys reached the expected state within %v", bucket, joinTimeout)
		}
	}
}

// joinOnce starts a join for each rack, waits until all of them await completion, and adds the
// measurements to result. It always resets the racks afterwards, so that the sleds can join again.
func (b *benchmark) joinOnce(ctx context.Context, w joinWorkload, result *joinResult) (err error) {
	racks := make([]string, w.racks)
	for i := range racks {
		racks[i] = b.rack(i)
	}
	defer func() { err = errors.Join(err, b.resetAll(racks)) }()
	start := func() error {
		return b.forEachRack(racks, func(i int) error {
			body, err := b.joinRequest(b.subnet(i), i*w.sleds, w.sleds)
			if err == nil {
				_, err = b.request(i, wire.Subject(wire.Join, "start", racks[i]), body) // i selects the connection
			}
			return err
		})
	}
	var began time.Time
	var starts errgroup.Group
	begin := func() {
		began = time.Now()
		starts.Go(start)
	}
	revisions, awaiting := map[string]int{}, map[string]bool{}
	watchErr := b.watchKeys(ctx, wire.BucketRacks, racks, begin, func(e jetstream.KeyValueEntry) bool {
		var r struct {
			State join.State `json:"state"`
		}
		if e.Operation() != jetstream.KeyValuePut || json.Unmarshal(e.Value(), &r) != nil {
			return false
		}
		revisions[e.Key()]++
		if r.State == join.AwaitingCompletion {
			awaiting[e.Key()] = true
		}
		return len(awaiting) == len(racks)
	})
	took := time.Since(began)
	if err := errors.Join(starts.Wait(), watchErr); err != nil {
		return err
	}
	result.durations = append(result.durations, took)
	for _, n := range revisions {
		result.revisions = max(result.revisions, n)
	}
	return nil
}

func (b *benchmark) rack(i int) string { return b.prefix + "-rack" + strconv.Itoa(i) }

// subnet returns the i-th rack's subnet, an IPv6 unique local /56. It is a hash of the rack's name,
// which includes b.prefix, so it is very unlikely to collide with another rack's.
func (b *benchmark) subnet(i int) string {
	sum := sha256.Sum256([]byte(b.rack(i)))
	sum[0] = 0xfd
	return netip.PrefixFrom(netip.AddrFrom16([16]byte(sum[:])), 56).Masked().String()
}

// forEachRack calls do concurrently with the index of each rack, and joins the errors.
func (b *benchmark) forEachRack(racks []string, do func(i int) error) error {
	errs := make([]error, len(racks))
	var wg sync.WaitGroup
	for i := range racks {
		wg.Go(func() { errs[i] = do(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// resetAll discards the joins of the racks, which frees their sleds.
func (b *benchmark) resetAll(racks []string) error {
	return b.forEachRack(racks, func(i int) error {
		_, err := b.request(i, wire.Subject(wire.Join, "reset", racks[i]), []byte(`{"confirm":"`+racks[i]+`"}`))
		return err
	})
}

// joinRequest returns the body of a request to join a rack of n sleds, numbered from first. All of
// them become trust quorum peers.
func (b *benchmark) joinRequest(subnet string, first, n int) ([]byte, error) {
	r := wire.JoinRequest{}
	config := `{"rack_subnet":"` + subnet + `","infra_ip_first":"192.0.2.1","infra_ip_last":"192.0.2.9","ports":[{"port":"qsfp0",
		"switch":"switch0","addresses":[],"routes":[],"bgp_peers":[],"uplink_port_speed":"speed100_g"}]}`
	if err := json.Unmarshal([]byte(config), &r.RackNetworkConfig); err != nil {
		return nil, fmt.Errorf("parse the benchmark's network config: %w", err)
	}
	for i := range n {
		r.TrustQuorumPeers = append(r.TrustQuorumPeers, b.baseboard(first+i))
	}
	return json.Marshal(r)
}

// removeRacks purges the benchmark's racks, sleds and network configs, including those left by an
// interrupted join.
func (b *benchmark) removeRacks(ctx context.Context) error {
	keys := map[string][]string{wire.BucketSleds: {b.prefix + ".*"}}
	for i := range b.Racks {
		keys[wire.BucketRacks] = append(keys[wire.BucketRacks], b.rack(i), wire.SubnetKey(b.subnet(i)))
		keys[wire.BucketNetworks] = append(keys[wire.BucketNetworks], b.rack(i)+".*")
	}
	for bucket, bucketKeys := range keys {
		s, err := b.js.Stream(ctx, wire.BucketStream(bucket))
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			continue // the join function is not deployed
		}
		for _, key := range bucketKeys {
			if err == nil {
				err = s.Purge(ctx, jetstream.WithPurgeSubject(wire.KeySubject(bucket, key)))
			}
		}
		if err != nil {
			return fmt.Errorf("remove the benchmark's racks: %w", err)
		}
	}
	return nil
}
