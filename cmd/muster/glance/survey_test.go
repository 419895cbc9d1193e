package glance

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/health"
	"muster/runtime/link"
	"muster/runtime/natstest"
	"muster/runtime/spec"
	"muster/wire"
)

// healthySurvey returns a survey of three healthy NATS servers and one replica, with storage usage
// just below the warning threshold.
func healthySurvey() *survey {
	dead := &jetstream.StreamInfo{
		Config: jetstream.StreamConfig{Name: wire.StreamDead},
		Cluster: &jetstream.ClusterInfo{Name: "c", Leader: "n1", Replicas: []*jetstream.PeerInfo{
			{Name: "n2", Active: time.Second}, {Name: "n3", Active: time.Second},
		}},
	}
	return &survey{
		deadInfo: dead, functions: []functionReplicas{{function: "declare", versions: map[string]int{"1": 1}}},
		reports: []replicaReport{{Report: health.Report{Host: "host", Quotas: []health.Quota{{Scope: health.ScopeServer, Used: 79, Limit: 100}}}}},
	}
}

func TestSurvey_HealthyNeedsEvidence(t *testing.T) {
	const partly = "All is well, as far as it could be checked"
	kill := func(s *survey, peer int) { s.deadInfo.Cluster.Replicas[peer].Active = time.Minute }
	serverVersion := func(s *survey, v string) { s.deadInfo.Config.Metadata = map[string]string{health.VersionKey: v} }
	addApp := func(s *survey, denied bool) {
		s.functions = append(s.functions, functionReplicas{function: wire.App, optional: true, denied: denied})
	}
	olderUser := func(s *survey) { s.reports[0] = replicaReport{err: errReportUnsupported} }
	disks := func(change func(*survey, *health.Disk)) func(*survey) {
		return func(s *survey) {
			for _, node := range []string{"n1", "n2", "n3"} {
				s.reports = append(s.reports, replicaReport{Report: health.Report{Disk: &health.Disk{Node: node, Path: "/store", Size: 1 << 40, Free: 5 << 30}}})
			}
			change(s, s.reports[2].Disk)
		}
	}
	for _, c := range []struct {
		change          func(*survey)
		headline, shows string
	}{
		{func(*survey) {}, "All is well", "up (1 may fail)"},
		{func(s *survey) { kill(s, 0) }, "NATS servers need attention", "no more may fail"},
		{func(s *survey) { kill(s, 0); olderUser(s) }, "NATS servers need attention", "n2 missing"},
		{func(s *survey) { s.deadInfo.Cluster.Replicas[1].Lag = 1e6 }, "NATS servers need attention", "n3 lagging"},
		{func(s *survey) { kill(s, 0); kill(s, 1); s.functions[0].versions = nil }, "NATS has lost its quorum", "n3 missing"},
		{func(s *survey) {
			s.deadErr, s.reports[0].Streams = wire.ErrSilent, []health.Stream{{Name: "S", Error: "timeout"}}
		}, "JetStream is not responding", "S unavailable"},
		{func(s *survey) { s.reports[0].Failing = []string{"events: stalled"} }, "Replicas need attention", "events: stalled"},
		{func(s *survey) { s.reports[0] = replicaReport{err: wire.ErrSilent} }, "Replicas need attention", "no health report"},
		{func(s *survey) { s.reports[0].Quotas[0].Used = 80 }, "Storage needs attention", "80% of 100 B"},
		{func(s *survey) { s.reports[0].Quotas = nil }, "Cannot check storage", ""},
		{func(s *survey) { s.reports[0].Quotas[0].Limit = 0 }, partly, "--max-file-store"},
		{func(s *survey) { s.reports[0].Streams = []health.Stream{{Name: wire.StreamEvents, Leader: "n1"}} }, "All is well", "--max-bytes"},
		{func(s *survey) { serverVersion(s, "2.14.10") }, "All is well", "nats-server 2.14.10 slow"},
		{func(s *survey) { serverVersion(s, "2.15.0"); s.deadInfo.State.Consumers = 800 }, "NATS servers need attention", "--max-consumers"},
		{func(s *survey) { addApp(s, false) }, partly, "muster serve app"},
		{func(s *survey) { addApp(s, false); s.reports[0].InUse = []string{wire.BucketApps} }, "Replicas need attention", "app not served"},
		{func(s *survey) { addApp(s, true); s.reports[0].InUse = []string{wire.BucketApps} }, partly, "may not ping it"},
		{disks(func(*survey, *health.Disk) {}), "All is well", "disk with room 3"},
		{disks(func(_ *survey, d *health.Disk) { d.Free = 4 << 30 }), "Storage needs attention", "/store has 4 GiB of 1 TiB free"},
		{disks(func(_ *survey, d *health.Disk) { d.Size, d.Free = 10<<30, 1<<30 }), "All is well", ""},
		{disks(func(_ *survey, d *health.Disk) { d.Size, d.Free = 32<<20, 15<<20 }), "Storage needs attention", "n2 disk nearly full"},
		{disks(func(_ *survey, d *health.Disk) { d.Inodes, d.FreeInodes = 1e6, 7 }), "Storage needs attention", "and 7 inodes"},
		{disks(func(_ *survey, d *health.Disk) { d.Size = 0 }), partly, "unknown amount"},
		{disks(func(s *survey, d *health.Disk) { d.Failure, s.reports[0].Quotas = "I/O error", nil }), "Node n2 cannot write to its disk", "I/O error"},
		{disks(func(s *survey, _ *health.Disk) { s.reports[2].Disk = nil }), partly, "n2 not checked"},
		{olderUser, partly, "muster perms"},
		{func(s *survey) { s.reports, s.functions[0].older = nil, map[string]int{"a13c4cc": 1} }, partly, "1 of a13c4cc"},
	} {
		s := healthySurvey()
		c.change(s)
		section := func(title string, summarize func() (spec.Summary, error)) Section {
			sum, err := summarize()
			if err != nil {
				return Section{Title: title}.withFailure(Staleness{})
			}
			return Section{Title: title}.withSummary(sum, time.Now())
		}
		p := newSummary([]Section{section(serversTitle, s.servers), section(replicasTitle, s.replicas), section(storageTitle, s.storage)}, nil, time.Now())
		if p.Headline() != c.headline || p.Healthy() != strings.HasPrefix(c.headline, "All is well") || !strings.Contains(fmt.Sprint(p), c.shows) {
			t.Errorf("want %q with %q, got %q: %v", c.headline, c.shows, p.Headline(), p)
		}
	}
}

func TestPoll_ARetryDoesNotHideAFrozenReplica(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		poller, err := Open(link.URL(url), "test", []spec.Function{{Name: "own", Glance: &spec.StatusSection{
			Title: "things",
			Look: func(ctx context.Context, ask spec.AskOp) (spec.Summary, error) {
				return spec.Summary{}, ask(ctx, "list", nil, nil)
			},
		}}}, false)
		if err != nil {
			t.Fatal(err)
		}
		defer poller.Close()
		var requests atomic.Int64
		if _, err := poller.nc.Subscribe(wire.Subject("own", "list"), func(m *nats.Msg) {
			if requests.Add(1)%2 == 0 {
				_ = m.Respond([]byte("{}"))
			}
		}); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, time.Minute, "the timeout to be reported", func() bool {
			return strings.Contains(fmt.Sprint(poller.Poll(t.Context())), unresponsiveFinding.Detail)
		})
	})
}
