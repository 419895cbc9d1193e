package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"muster/wire"
)

// TestMain lets the test binary also run as a client process.
func TestMain(m *testing.M) {
	if config := os.Getenv(clientEnv); config != "" {
		exit(serveClient(config))
	}
	os.Exit(m.Run())
}

func TestTable_ShowsMediansRatiosAndFailures(t *testing.T) {
	table := table{title: "here", systems: []system{{name: "a"}, {name: "b"}}, workloads: []workload{ownRecords, oneRecord, reads, fsyncs}, results: map[cell]*result{}}
	for _, rate := range []float64{3000, 1000, 1234567} {
		table.add(cell{"a", "own records"}, rate, nil)
	}
	table.add(cell{"b", "own records"}, 900, nil)
	table.add(cell{"b", "own records"}, 2100, nil)
	table.add(cell{"a", "one record"}, 10, nil)
	table.add(cell{"b", "one record"}, 10, nil)
	table.add(cell{"a", fsyncs.name}, 0.254, nil)
	if table.failed() {
		t.Error("the table reports a failure before any was added")
	}
	table.add(cell{"b", "one record"}, 10, errors.New("lost"))
	const want = `| here | own records | one record | reads | fsyncs per change |
| --- | ---: | ---: | ---: | ---: |
| a | 3,000 | 10 | – | 0.25 |
| b | 1,500 (0.50) | failed | – | – |
`
	if diff := cmp.Diff(want, table.markdown()); diff != "" || !table.failed() {
		t.Errorf("failed %v, want true; (-want +got)\n%s", table.failed(), diff)
	}
}

// lossyStore acknowledges changes but stores nothing.
type lossyStore struct{}

func (lossyStore) change(_ context.Context, _, _ string, state wire.State) (bool, error) {
	return state == wire.Up, nil
}
func (lossyStore) read(context.Context, string) (map[string]wire.Agent, error) { return nil, nil }
func (lossyStore) rewrite(context.Context, string) error                       { return nil }

func TestCaller_DetectsALostAcknowledgedChange(t *testing.T) {
	c := &caller{store: lossyStore{}, acked: map[agent]wire.State{}}
	if err := c.changeShared(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := c.checkAll(t.Context()); err == nil {
		t.Error("reading: the lost change was not detected")
	}
	if err := c.changeShared(t.Context()); err == nil {
		t.Error("changing it again: the lost change was not detected")
	}
}

func TestCounterClient_DetectsLostAndRepeatedIncrements(t *testing.T) {
	for stored, wantErr := range map[int]bool{0: true, 1: false, 2: true} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"value":%d}`, stored)
		}))
		defer server.Close()
		c := newCounterClient(access{Ingress: server.URL})
		if err := c.increment(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		if err := c.check(t.Context()); (err != nil) != wantErr {
			t.Errorf("the counter is %d after one increment: error %v, want one: %v", stored, err, wantErr)
		}
	}
}

func TestCPUTime_IncludesRunningChildren(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /proc")
	}
	self := []int{os.Getpid()}
	child := exec.CommandContext(t.Context(), "sh", "-c", "while :; do :; done")
	before := cpuTime(self)
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { child.Wait() }) //nolint:errcheck // the process is killed, so Wait always fails
	const want = 100 * time.Millisecond
	if err := retry(func() error {
		if used := cpuTime([]int{child.Process.Pid}); used < want {
			return fmt.Errorf("a busy process has used only %v", used)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if got := cpuTime(self) - before; got < want {
		t.Errorf("the parent has used %v, want at least the %v of its child", got, want)
	}
}

// TestBench_EverySystemRunsEveryWorkload runs every workload against real servers. With -short it skips
// etcd, which takes a minute to build on two cores, and workerd, which needs npm.
func TestBench_EverySystemRunsEveryWorkload(t *testing.T) {
	kinds := []kind{kindMuster, kindLoop, kindEtcd, kindWorkerd}
	if testing.Short() {
		kinds = kinds[:2]
	} else if !canInstallWorkerd() {
		t.Log("workerd is left out, because installing it needs npm on linux/amd64")
		kinds = kinds[:3]
	}
	var out, failures bytes.Buffer
	b := bench{kinds: kinds, setups: availableSetups(), only: regexp.MustCompile(""), rounds: 1, time: 100 * time.Millisecond, warmUp: 20 * time.Millisecond, stderr: &failures}
	if testing.Short() { // these take long, and differ from the others only in the servers' settings
		b.setups = slices.DeleteFunc(b.setups, func(s setup) bool {
			return s.name == "slow" || s.name == "disk" || s.name == "node" || s.name == "cluster"
		})
	}
	if err := b.run(t.Context(), &out); err != nil {
		t.Fatalf("%v\n%s%s", err, &failures, &out)
	}
	want := 0
	for _, setup := range b.setups {
		want += len(slices.DeleteFunc(systems(setup, "", "", []string{"muster"}), func(s system) bool { return !slices.Contains(kinds, s.kind) }))
	}
	figures := regexp.MustCompile(`(?m)^\| (Muster|etcd|workerd|plain loop)[^|]*\| [1-9]`).FindAllString(out.String(), -1)
	if len(figures) != want || want < 3 {
		t.Errorf("%d rows with figures, want %d:\n%s", len(figures), want, &out)
	}
}
