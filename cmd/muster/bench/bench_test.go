package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/cmd/muster/call"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/cmd/muster/serve"
	"muster/internal/server/builtin"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// leftBehind lists the streams, events and keys that the benchmark has not removed. The hive "mine"
// belongs to the test.
func leftBehind(t *testing.T, js jetstream.JetStream) (left []string) {
	t.Helper()
	for s := range js.ListStreams(t.Context()).Info() {
		if name := s.Config.Name; name == wire.BucketStream(plainBucket) || !strings.HasPrefix(name, "KV_muster_") && !strings.HasPrefix(name, "MUSTER_") {
			left = append(left, "stream "+name)
		}
	}
	events, err := js.Stream(t.Context(), wire.StreamEvents)
	if err != nil {
		t.Fatal(err)
	}
	eventsInfo, err := events.Info(t.Context(), jetstream.WithSubjectFilter(wire.EventSubject("hive", "*")))
	if err != nil {
		t.Fatal(err)
	}
	for subject := range eventsInfo.State.Subjects {
		if subject != wire.EventSubject("hive", "mine") {
			left = append(left, "event "+subject)
		}
	}
	for _, bucket := range []string{wire.BucketWanted, wire.BucketRacks, wire.BucketNetworks, wire.BucketSleds} {
		s, err := js.Stream(t.Context(), wire.BucketStream(bucket))
		if err != nil {
			t.Fatal(err)
		}
		info, err := s.Info(t.Context(), jetstream.WithSubjectFilter(">"))
		if err != nil {
			t.Fatal(err)
		}
		for subject := range info.State.Subjects {
			if key := wire.SubjectKey(bucket, subject); key != "mine" && !strings.HasPrefix(key, "_req.set.mine.") {
				left = append(left, "key "+key+" of "+bucket)
			}
		}
	}
	return left
}

// The bench measures real time and starts a child process, so its tests run in real time.

// waitLimit bounds every wait. It is generous because the machine may be busy.
const waitLimit = time.Minute

// startMuster starts NATS and muster serve, and declares the hive "mine". It returns the flag with
// which a command connects. The server requires a password, so the benchmark must pass its context
// on to the echo process.
func startMuster(t *testing.T) (connect string, js jetstream.JetStream) {
	t.Helper()
	url := natstest.Start(t, natstest.With(func(o *server.Options) { o.Username, o.Password = "anna", "secret" })).URL()
	connect = "--context=" + clitest.Write(t, filepath.Join(t.TempDir(), "fleet.json"), `{"url":"`+url+`","user":"anna","password":"secret"}`)
	muster.Start(t, "serve", connect, "--http", "127.0.0.1:0").Ready(t)
	mustCall(t, connect, "declare.set.mine.atlas", `{"state":"up"}`)
	js, err := jetstream.New(natstest.Connect(t, url, nats.UserInfo("anna", "secret")), jetstream.WithDefaultTimeout(waitLimit))
	if err != nil {
		t.Fatal(err)
	}
	return connect, js
}

// mustCall runs muster call, and repeats it while a busy machine makes it time out.
func mustCall(t *testing.T, args ...string) (reply string) {
	t.Helper()
	var r clitest.Result
	natstest.Eventually(t, waitLimit, "a reply", func() bool {
		r = muster.Run(append([]string{"call", "--timeout=30s"}, args...)...)
		return r.Code != cli.Unavailable
	})
	if r.Code != cli.OK {
		t.Fatalf("call %q: %+v", args, r)
	}
	return r.Out
}

// overloaded matches the line in which the bench reports a failure that a busy machine explains.
var overloaded = regexp.MustCompile(`(?m)^(.*): first failure: .*"error_code":"(?:Busy|DeadlineExceeded)"`)

// checkOutput returns an error that lists everything wrong with the benchmark's exit code and
// output.
func checkOutput(r clitest.Result) (problems error) {
	addProblem := func(format string, args ...any) { problems = errors.Join(problems, fmt.Errorf(format, args...)) }
	excused := map[string]bool{}
	for _, m := range overloaded.FindAllStringSubmatch(r.Err, -1) {
		excused[m[1]] = true
	}
	if r.Code != cli.OK {
		addProblem("exit %d", r.Code)
	}
	if !regexp.MustCompile(`^\w+, \d+ cores, go\S+; NATS server \S+; 4 callers on 4 connections, 16ms a line in 8 rounds\n\nline +callers +requests/s +p50 +p99 +failed +compared\n`).MatchString(r.Out) {
		addProblem("the head is not as expected:\n%s", r.Out)
	}
	for name, compared := range map[string]string{
		"echo": "", "KV update, own keys": "", "KV update, followed": "", "KV update followed, one caller": "", "echo, one caller": "", "KV update, one caller": "", "declare.set, large hive": "",
		"declare.set, own hives":  ` +\d+\.\d\d of echo and update in series, \d+\.\d\d followed`,
		"declare.set, one hive":   ` +\d+\.\d\d of echo`,
		"declare.view, one hive":  ` +\d+\.\d\d of echo`,
		"declare.view, own hives": ` +\d+\.\d\d of echo`,
		"declare.set, one caller": ` +p50 \d+\.\d\d of echo plus update, \d+\.\d\d followed`,
		"trigger, own hives":      ` +\d+\.\d\d of declare.set`,
		"event at 5,000/s":        "",
	} {
		line := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(name) + `  +(?:1|4|32)  +[1-9]\d*  +\S+s  +\S+s  +0` + compared + ` *$`)
		if !line.MatchString(r.Out) && !excused[name] {
			addProblem("no line of %q with figures and no failure", name)
		}
	}
	for _, name := range []string{"join, 4 sleds", "join, 2 racks of 8 at once"} {
		if !regexp.MustCompile(`(?m)^`+name+` +[1-9]\d*  +\d\S*s  +\d\S*s  +([5-9]|[1-9]\d+)  +0$`).MatchString(r.Out) && !excused[name] {
			addProblem("no line of %q with figures, at least 5 revisions and no failure", name)
		}
	}
	if problems != nil {
		addProblem("it printed:\n%s%s", r.Out, r.Err)
	}
	return problems
}

func TestBench(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	connect, js := startMuster(t)
	if r := muster.Run("bench", connect, "--only", "frob", "--callers", "1"); r.Code != cli.Usage || r.Err != "muster: no line has \"frob\" in its name\n" {
		t.Errorf("an unknown line: %+v", r)
	}
	if err := checkOutput(muster.Run("bench", connect, "--time", "16ms", "--callers", "4", "--agents", "1500", "--sleds", "4", "--racks", "2")); err != nil {
		t.Error(err)
	}
	if left := leftBehind(t, js); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	if list := mustCall(t, connect, "declare.list"); !strings.Contains(list, `"hives":[{"hive":"mine",`) || strings.Count(list, `"hive":`) != 1 {
		t.Errorf("hives afterwards: %s", list)
	}
}

func TestBench_Interrupted(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"declare.set, own hives", "join, 3 sleds"} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			connect, js := startMuster(t)
			r := muster.Start(t, "bench", connect, "--time", "1m", "--callers", "4", "--sleds", "3", "--only", line)
			natstest.Eventually(t, waitLimit, "the benchmark's data", func() bool { return len(leftBehind(t, js)) > 4 })
			if code := r.Stop(t); code == cli.OK {
				t.Errorf("exit %d, although the benchmark was interrupted", code)
			}
			if left := leftBehind(t, js); len(left) > 0 {
				t.Errorf("left behind: %v", left)
			}
		})
	}
}

func TestBench_FailsWithoutReplicas(t *testing.T) {
	t.Parallel()
	node := natstest.Start(t)
	r := muster.Run("bench", "--nats", node.URL(), "--time", "100ms")
	if r.Code != cli.Unavailable || !strings.Contains(r.Err, "is muster serve running?") {
		t.Errorf("got %+v, want exit %d and the cause", r, cli.Unavailable)
	}
	js, err := jetstream.New(natstest.Connect(t, node.URL()))
	if err != nil {
		t.Fatal(err)
	}
	for name := range js.StreamNames(t.Context()).Name() {
		t.Errorf("left behind: %s", name)
	}
}

// muster runs a program that has only the commands these tests need.
var muster = clitest.Of[struct {
	Serve serve.Command `cmd:""`
	Call  call.Command  `cmd:""`
	Bench Command       `cmd:""`
}](kong.Vars(builtin.Vars()))

// TestMain lets the test binary act as muster, because the benchmark re-executes itself for the
// echo service.
func TestMain(m *testing.M) {
	minTime = time.Millisecond
	clitest.Main(m, func() {
		os.Exit(muster(context.Background(), os.Args[1:], cli.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}))
	})
}
