package acceptance

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// The members and the network of a rack change after a backup. After the restore, the operator does
// only what muster status advises.
func TestServer_RackAfterARestore(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	all, sleds := serials(4), map[string]*program{}
	enrol := func(serial string) {
		hook := "echo $MUSTER_GENERATION >>" + c.path(serial+".generations")
		sleds[serial] = launch(t, "sled", "--store", c.path(serial), "--on-network", hook, "--token", c.asAdmin("user", "add", "sled:913-0000019:"+serial))
	}
	for _, serial := range all[:3] {
		enrol(serial)
	}
	operator := c.login("operator")
	muster := func(args ...string) string { return c.must(append(args, "--context", operator)...) }
	peers := func(third string) string {
		return "913-0000019:" + strings.Join([]string{all[0], all[1], third}, ",913-0000019:")
	}
	fingerprint := func(serial string) string {
		return unlockedLine.FindString(c.must("sled", "unlock", "--store", c.path(serial)))
	}
	status := func(text string) (out string) {
		t.Helper()
		natstest.Eventually(t, clusterLimit, "muster status shows "+text, func() bool {
			out = c.run("status", "--context", operator).out.String()
			if strings.Contains(out, "secret is lost") {
				t.Fatalf("the secret is intact, but status shows:\n%s", out)
			}
			return strings.Contains(out, text)
		})
		return out
	}
	muster("join", "start", "r2", "-f", "../docs/rack.json")
	muster("join", "complete", "r2")
	c.asAdmin("backup", c.path("backup"))

	enrol(all[3])
	muster("join", "members", "r2", "--trust-quorum-peers", peers(all[3]))
	muster("watch", "rack", "r2")
	muster("join", "configure", "r2", "-f", "../docs/rack.toml", "--confirm-within", "0s")
	muster("watch", "rack", "r2")
	before, network := fingerprint(all[0]), muster("join", "network", "r2")

	c.restoreBackup()
	advice := commandAdvisedIn(t, status("the record is behind the sleds"), "join adopt")
	for _, args := range [][]string{
		{"members", "r2", "--trust-quorum-peers", peers(all[2])}, {"configure", "r2", "-f", "../docs/rack.toml"}, {"reset", "r2", "--confirm", "r2"},
	} {
		p := c.run(append(append([]string{"join"}, args...), "--context", operator)...)
		if p.exitCode != 4 || !strings.Contains(p.out.String(), "muster join adopt r2") {
			t.Errorf("%v: exit %d: %s", p, p.exitCode, p.out)
		}
	}
	// The second sled may still be reconnecting.
	natstest.Eventually(t, clusterLimit, "the rack is adopted", func() bool { return c.run(append(advice, "--context", operator)...).exitCode == 0 })

	status(all[3] + ": does not respond; start its muster sled, with a new --token")
	sleds[all[3]].signal(syscall.SIGTERM)
	sleds[all[3]].waitExit(startLimit)
	enrol(all[3])
	muster(commandAdvisedIn(t, status("the record is behind the sleds"), "join adopt")...)
	status("All is well")

	if got := muster("join", "network", "r2"); got != network {
		t.Errorf("the network config was\n%s\nand is\n%s", network, got)
	}
	for serial, generations := range map[string]string{all[0]: "1\n2\n", all[1]: "1\n2\n", all[3]: "1\n2\n"} {
		if after := fingerprint(serial); after != before || before == "" {
			t.Errorf("sled %s: %q before the restore, %q after it", serial, before, after)
		}
		if got, _ := os.ReadFile(c.path(serial + ".generations")); string(got) != generations {
			t.Errorf("sled %s has applied the generations %q", serial, got)
		}
	}
	natstest.Eventually(t, startLimit, "the removed sled is no longer listed", func() bool { return !strings.Contains(muster("join", "status", "r2"), "expunged") })
}
