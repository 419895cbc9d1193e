package acceptance

import (
	"os"
	"strings"
	"testing"
	"time"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// slowApp passes its check once the file "ready" exists, which it creates after 3 s unless the file
// "broken" exists two levels up, in the hive's store.
const slowApp = `app: web
select: {role: web}
config:
  command: [sh, -c, 'sleep 3; test -e ../../broken || touch ready; exec sleep 600']
  check: {command: [test, -e, ready]}
rollout: {healthy_for: 1s, deadline: 2m}
`

// apply and watch app wait for an app that is starting on a hive which apply has just labelled, and
// fail only after the app's deadline.
func TestCommands_AppStartsOnANewHive(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startAppCluster(t)
	for _, hive := range []string{"h2", "h3"} {
		c.startHive(hive, "--token", c.asAdmin("user", "add", "hive:"+hive))
		natstest.Eventually(t, clusterLimit, hive+" reports", func() bool {
			found, err := client.Declare(c.nc).Search(t.Context(), wire.HiveSearch{Name: hive})
			return err == nil && found.Total == 1
		})
	}
	c.asOperator("apply", "-f", c.writeFile("web.yaml", slowApp))

	apply := launch(t, "apply", "-f", c.writeFile("web.yaml", slowApp+"---\nhive: h2\nlabels: {role: web}\n"), "--context", c.operator)
	waitApp(t, c.nc, "web", func(s *wire.AppStatus) bool { return s.Hives == 2 })
	watch := launch(t, "watch", "app", "web", "--context", c.operator)
	for _, p := range []*program{apply, watch} {
		code := p.waitExit(clusterLimit)
		if _, err := os.Stat(c.path("h2/agents/web/ready")); code != 0 || err != nil {
			t.Fatalf("%v: exit %d, and the app on h2: %v\n%s%s", p, code, err, p.out, p.err)
		}
	}

	c.writeFile("h3/broken", "")
	began := time.Now()
	c.refused(4, "h3 is unhealthy", "apply", "--context", c.operator,
		"-f", c.writeFile("web.yaml", strings.Replace(slowApp, "2m", "6s", 1)+"---\nhive: h3\nlabels: {role: web}\n"))
	if took := time.Since(began); took < 6*time.Second {
		t.Errorf("apply failed after %v, before the deadline", took)
	}
}
