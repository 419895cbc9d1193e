package acceptance

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// Every metric and state in the alert rules and the dashboard exists in /metrics.
func TestAlerts_UseExportedMetrics(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		p := serveProcess(t, s.URL())
		waitMetric := func(begin string, there bool) {
			t.Helper()
			natstest.Eventually(t, startLimit, "/metrics to gain or lose "+begin, func() bool {
				_, metrics := p.get("/metrics")
				return strings.Contains(metrics, "\n"+begin) == there
			})
		}
		selector := regexp.MustCompile(`(muster_\w+)(?:\{[^}]*state[=!~]+\\?"([\w|]+))?`)
		for _, file := range []string{"../deploy/prometheus/alerts.yml", "../deploy/grafana/muster.json"} {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range selector.FindAllStringSubmatch(string(text), -1) {
				if strings.HasPrefix(m[1], "muster_disk_") {
					continue // only muster server has a disk; TestServerDisk checks these
				}
				if m[1] == "muster_finished_work_total" {
					continue // only a custom function has it; the tests of package fn check it
				}
				for state := range strings.SplitSeq(m[2], "|") {
					if state != "" {
						state = `{state="` + state + `"}`
					}
					waitMetric(m[1]+state, true)
				}
			}
		}
		waitMetric("muster_ready 1", true)
		waitMetric("muster_dead_triggers 0", true)
		if _, err := natstest.Connect(t, s.URL()).Request("muster.trigger.declare.set.h1.web", []byte("no event"), startLimit); err != nil {
			t.Fatal(err)
		}
		waitMetric("muster_dead_triggers 1", true)
		s.Stop()
		waitMetric("muster_ready 0", true)
		waitMetric("muster_dead_triggers", false)
		waitMetric("muster_hives", false)
	})
}
