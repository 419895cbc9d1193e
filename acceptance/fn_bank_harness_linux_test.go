package acceptance

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/testing/logs"
	"muster/wire"
)

//go:embed testdata/bank.js
var bankSource string

var bankFunctions = []string{"bank", "branch"}

// burstTime is the time over which the transfers of a burst are spread.
const burstTime = time.Second

// hostedBank is testdata/bank.js on a cluster. Only the test's goroutine draws random numbers, so a
// seed fixes all transfers and faults.
type hostedBank struct {
	t       *testing.T
	cluster *serverCluster
	random  *rand.Rand
	house   *clearingHouse
	origin  string
	version int

	// Each node has an admin's connection, so that transfers keep arriving while one is frozen.
	conns []jetstream.JetStream

	transfers  []bankTransfer
	submitting sync.WaitGroup
}

// startHostedBank starts nodes of a binary, or of the current one for "", and deploys the bank.
func startHostedBank(t *testing.T, nodes int, binary string) *hostedBank {
	t.Helper()

	house := &clearingHouse{keys: map[int]string{}, charged: map[string]bool{}}
	origin := httptest.NewServer(house)
	t.Cleanup(origin.Close)

	c := newServerCluster(t, nodes, nodePorts(t))
	c.binary = binary
	for i := range nodes {
		c.start(i)
	}

	b := &hostedBank{t: t, cluster: c, house: house, origin: origin.URL, random: rand.New(rand.NewPCG(observerSeed(t), 0))}
	b.waitNodes()

	reconnect := func(o *nats.Options) error {
		o.AllowReconnect = true
		o.MaxReconnect = -1
		return nil
	}
	for i := range nodes {
		js, err := jetstream.New(c.connect(c.admin(i), c.onlyNode(i), reconnect))
		if err != nil {
			t.Fatal(err)
		}
		b.conns = append(b.conns, js)
	}
	t.Cleanup(b.submitting.Wait)

	c.asAdmin("function", "grant", "bank", "--origins", origin.URL, "--sends", "branch.credit", "--subjects", "transfers.*")
	c.asAdmin("function", "grant", "branch", "--events", "bank")
	b.deploy()
	return b
}

// note logs a step with its time, for comparison with the nodes' logs.
func (b *hostedBank) note(format string, args ...any) {
	b.t.Helper()
	b.t.Log(time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

func (b *hostedBank) waitNodes() {
	b.t.Helper()

	b.cluster.waitReady()
	if len(b.cluster.nodes) > 1 {
		b.cluster.waitReplicated(b.cluster.admin(0))
	}
}

// deploy deploys a new version of both functions.
func (b *hostedBank) deploy() {
	b.t.Helper()

	b.version++
	b.note("deploy version %d", b.version)
	for _, name := range bankFunctions {
		source := fmt.Sprintf("const name = %q, origin = %q, version = %d; %s", name, b.origin, b.version, bankSource)
		b.cluster.asAdmin("function", "deploy", b.cluster.writeFile(name+".js", source))
	}
}

// burst starts three transfers of each kind, and returns them without waiting.
func (b *hostedBank) burst(kinds []string, held bool) []bankTransfer {
	b.t.Helper()

	first := len(b.transfers)

	for _, kind := range slices.Repeat(kinds, 3) {
		transfer := randomTransfer(b.random, len(b.transfers), kind)
		transfer.Held = held
		b.transfers = append(b.transfers, transfer)

		delay := b.randomTime(burstTime)
		b.submitting.Go(func() {
			ctxtime.Sleep(b.t.Context(), delay)
			if err := b.submit(transfer); err != nil && b.t.Context().Err() == nil {
				b.t.Errorf("transfer %+v was not accepted: %v", transfer, err)
			}
		})
	}

	b.note("start the transfers %d to %d", first, len(b.transfers)-1)
	return b.transfers[first:]
}

// submit sends a transfer to the nodes in turn until it is acknowledged. It sends every fourth one
// again after that, like a caller that has missed the acknowledgement.
func (b *hostedBank) submit(transfer bankTransfer) error {
	ctx, cancel := context.WithTimeout(b.t.Context(), 2*clusterLimit)
	defer cancel()

	wanted := 1
	if transfer.ID%4 == 0 {
		wanted = 2
	}

	for node := transfer.ID; wanted > 0; node++ {
		err := offerTransfer(ctx, b.conns[node%len(b.conns)], transfer)
		if err == nil {
			wanted--
			continue
		}

		failure, isReply := errors.AsType[*wire.Error](err)
		if isReply && !failure.Retryable() || !ctxtime.Sleep(ctx, 200*time.Millisecond) {
			return err
		}
	}
	return nil
}

// offerTransfer makes one attempt. All attempts of a transfer have the same id.
func offerTransfer(ctx context.Context, js jetstream.JetStream, transfer bankTransfer) error {
	ctx, cancel := context.WithTimeout(ctx, 8*time.Second)
	defer cancel()

	id := fmt.Sprint("t", transfer.ID)
	data, err := json.Marshal(transfer)
	if err != nil {
		return err
	}
	event := fmt.Appendf(nil, `{"specversion":"1.0","source":"/test","type":"transfer","id":%q,"data":%s}`, id, data)

	switch transfer.Kind {
	case "trigger":
		_, err = js.Publish(ctx, wire.TriggerSubject("bank", "transfer", transfer.From), event)
	case "message":
		_, err = js.Publish(ctx, "transfers."+transfer.From, event)
	default:
		_, err = client.Call[struct{}](client.WithRequestID(ctx, id), js.Conn(), "bank", "transfer", transfer.From, transfer)
	}
	return err
}

// waitAccepted waits until every transfer is acknowledged.
func (b *hostedBank) waitAccepted() {
	b.t.Helper()

	b.submitting.Wait()
	if b.t.Failed() {
		b.fail("the bank has refused a transfer")
	}
}

// callAccounts requests an idempotent op on every account, and returns the records in the replies.
func (b *hostedBank) callAccounts(op string) map[string]bankAccount {
	b.t.Helper()

	type view struct {
		Record bankAccount `json:"record"`
	}

	names := []string{clockAccount}
	for i := range bankAccounts {
		names = append(names, fmt.Sprint("bank.a", i), fmt.Sprint("branch.a", i))
	}

	books := map[string]bankAccount{}
	for _, name := range names {
		function, key, _ := strings.Cut(name, ".")
		books[name] = retry(b.t, op+" "+name, func(ctx context.Context) (*view, error) {
			reply, err := client.Call[view](ctx, b.conns[0].Conn(), function, op, key, struct{}{})
			if err != nil && wire.AsError(err).Code == wire.RecordNotFound {
				return &view{}, nil
			}
			return reply, err
		}).Record
	}
	return books
}

// audit fails the test if anything is wrong for good, and otherwise describes the unfinished transfers.
func (b *hostedBank) audit() []string {
	b.t.Helper()

	books := b.callAccounts("view")
	books[houseAccount] = b.house.statement()
	unfinished, wrong := auditBank(b.transfers, books)

	wrong = append(wrong, retry(b.t, "read the dead letters", b.deadLetters)...)
	if len(wrong) > 0 {
		b.fail(wrong...)
	}
	return unfinished
}

func (b *hostedBank) deadLetters(ctx context.Context) ([]string, error) {
	registry := client.Registry(b.conns[0].Conn())
	page, err := registry.Letters(ctx, wire.Page{})
	if err != nil {
		return nil, err
	}

	var letters []string
	for _, line := range page.Letters {
		letter, err := registry.Letter(ctx, fmt.Sprint(line.Number))
		if err != nil {
			return nil, err
		}
		letters = append(letters, fmt.Sprintf("dead letter %+v", *letter))
	}
	return letters, nil
}

// countStored returns the number of a stream's messages on the subjects of a filter.
func (b *hostedBank) countStored(name, filter string) (n uint64) {
	b.t.Helper()

	info := retry(b.t, "read "+name, func(ctx context.Context) (*jetstream.StreamInfo, error) {
		stream, err := b.conns[0].Stream(ctx, name)
		if err != nil {
			return nil, err
		}
		return stream.Info(ctx, jetstream.WithSubjectFilter(filter))
	})
	for _, count := range info.State.Subjects {
		n += count
	}
	return n
}

func (b *hostedBank) countOutbox(function string) uint64 {
	b.t.Helper()

	bucket := custom.Bucket(function)
	return b.countStored(wire.BucketStream(bucket), "$KV."+bucket+"._out.*")
}

// leftovers describes the stored work, which could still repeat a step.
func (b *hostedBank) leftovers() (found []string) {
	b.t.Helper()

	registry := client.Registry(b.conns[0].Conn())
	for _, function := range bankFunctions {
		if n := b.countOutbox(function); n > 0 {
			found = append(found, fmt.Sprintf("%s has %d entries in its outbox", function, n))
		}

		status := retry(b.t, "status of "+function, func(ctx context.Context) (*wire.FunctionStatus, error) {
			return registry.Status(ctx, function)
		})
		if status.WaitingTriggers+status.WaitingEffects > 0 {
			found = append(found, fmt.Sprintf("%s has waiting work: %+v", function, *status))
		}
	}

	timers := retry(b.t, "list the timers", func(ctx context.Context) (*wire.FunctionTimers, error) {
		return registry.Timers(ctx, "bank", wire.FunctionTimersQuery{})
	})
	for _, timer := range timers.Timers {
		if timer.Op != "tick" {
			found = append(found, fmt.Sprintf("bank has the timer %+v", timer))
		}
	}
	return found
}

// checkExact waits until no work is left, and checks that every step of every transfer was applied once.
func (b *hostedBank) checkExact() {
	b.t.Helper()

	b.waitAccepted()
	for deadline := time.Now().Add(clusterLimit); ; <-time.After(500 * time.Millisecond) {
		// The audit comes second, so that it sees the effect of the last work.
		open := append(b.leftovers(), b.audit()...)
		if len(open) == 0 {
			b.note("%d transfers are exact", len(b.transfers))
			return
		}
		if time.Now().After(deadline) {
			b.fail(open...)
		}
	}
}

// fail ends the test, and keeps the functions' status and logs with those of the nodes.
func (b *hostedBank) fail(problems ...string) {
	b.t.Helper()

	b.t.Error(strings.Join(problems, "\n"))
	for _, function := range bankFunctions {
		for _, command := range []string{"status", "logs"} {
			out, err := runQuietly("function", command, function, "--context", b.cluster.admin(0))
			logs.Keep(b.t, fmt.Sprintf("%s of %s (error: %v)", command, function, err), out)
		}
	}
	b.t.FailNow()
}
