package acceptance

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// fourthNode is a storedNode that also holds what the fourth release added.
type fourthNode struct {
	*storedNode
	courier       *courier
	bearer        string
	revokedBearer string
	reminders     []wire.FunctionTimer // due tomorrow
	auditLines    []string
}

// pendingKey is the courier's key whose work the release leaves unfinished.
const pendingKey = "parcel"

func startFourthNode(t *testing.T) *fourthNode {
	t.Helper()

	n := &fourthNode{storedNode: startStoredNode(t, fourthRelease)}
	old := n.old

	setSecret(t, n.nc, "site-key", siteKey)
	n.shipSite(old, "v1")
	n.checkSite(old, "h1", "v1")

	// Sends wait only for a function that has run before.
	terminate(n.startBank())

	n.courier = startCourier(n.mixedFleet)
	n.courier.deploy(old, 2)
	n.courier.checkCount(n.nc, 1, 2)
	n.courier.call(n.nc, "remind", "later", "later")
	n.reminders = n.courier.timers("later")

	n.bearer = old.asAdmin("user", "add", "caller:courier:shop", "--bearer")
	n.revokedBearer = old.asAdmin("user", "add", "caller:courier:gone", "--bearer")
	old.asAdmin("user", "revoke", "caller:courier:gone")

	waitSealed(secretsBucket(t, old.connect(old.admin(0))), 5)
	n.recordReplies("secret.list", "file.list", "app.status.site", "declare.view.h1", "declare.history.h1", "courier.view.calls")
	n.recordAudit()
	return n
}

// startBank starts the release's build of the function that the courier sends to.
func (n *fourthNode) startBank() *program {
	n.t.Helper()

	return startFunction(n.t, releasedBank(n.t, fourthRelease), "--context", n.function)
}

// recordAudit saves the release's audit. It waits for entries of each kind, because some are written in
// the background.
func (n *fourthNode) recordAudit() {
	n.t.Helper()

	n.old.checkRejected(0, n.revoked)

	kinds := []string{"function.courier.changed", "app.run", "user.revoke", "secret.fetch", "refused"}
	natstest.Eventually(n.t, clusterLimit, fmt.Sprintf("the audit has %q", kinds), func() bool {
		text := n.old.asAdmin("user", "audit", "-o", "json")
		n.auditLines = strings.Split(text, "\n")

		isMissing := func(kind string) bool { return !strings.Contains(text, kind) }
		return !slices.ContainsFunc(kinds, isMissing)
	})
}

// checkAudit checks that the audit still has each of the release's entries.
func (n *fourthNode) checkAudit() {
	n.t.Helper()

	lines := strings.Split(n.current.asAdmin("user", "audit", "-o", "json"), "\n")
	for _, want := range n.auditLines {
		matches := func(line string) bool { return containsJSON([]byte(line), []byte(want), nil) == nil }
		if !slices.ContainsFunc(lines, matches) {
			n.t.Errorf("the audit has lost %s", want)
		}
	}
}

// unblockPending lets the pending work succeed.
func (n *fourthNode) unblockPending() {
	n.t.Helper()

	n.courier.api.open()
	n.courier.call(n.nc, "open", pendingKey, pendingKey)
	n.startBank()
}

// checkCourier checks the hosted function's idempotency records, versions, later timer and HTTP tokens.
func (n *fourthNode) checkCourier() {
	t := n.t
	t.Helper()

	n.courier.checkCount(n.nc, 1, 2) // repeats the request that the release has answered
	n.command(n.current, "function", "rollback", "courier")
	n.courier.checkCount(n.nc, 2, 1)

	reminders := n.courier.timers("later")
	if len(reminders) != 1 || !slices.Equal(reminders, n.reminders) {
		t.Errorf("the timers were %+v, and are %+v", n.reminders, reminders)
	}

	url := n.current.nodes[0].ingressURL() + "/courier/count/http"
	expectHTTP(t, http.StatusOK, http.MethodPost, url, "{}", "Authorization", "Bearer "+n.bearer)
	expectHTTP(t, http.StatusUnauthorized, http.MethodPost, url, "{}", "Authorization", "Bearer "+n.revokedBearer)
}

// checkNewHive checks that a hive without a cache gets the stored directory and the sealed secret.
func (n *fourthNode) checkNewHive() {
	n.t.Helper()

	n.addHive(n.current, "h2")
	waitApp(n.t, n.nc, "site", appIs(wire.AppHealthy, 1, 2))
	n.checkSite(n.current, "h2", "v1")
	n.checkMigrations("v1")
}

// checkStillSealed stops the node, and checks that its store has no secret in clear.
func (n *fourthNode) checkStillSealed() {
	n.t.Helper()

	n.current.stop(0, syscall.SIGTERM)
	files := filesUnder(n.t, n.current.store(0))
	for _, value := range []string{storedValue, siteKey, courierAPIKey} {
		checkNowhere(n.t, value, files)
	}
}

func TestReleased_FourthStore(t *testing.T) {
	tier.Slow(t)
	t.Parallel()

	n := startFourthNode(t)
	n.courier.queuePending(pendingKey)

	n.old.stop(0, syscall.SIGTERM)
	n.current.start(0, "--ingress", "127.0.0.1:0").waitReady()

	n.unblockPending()
	n.checkStored()
	n.checkHealthy("web")
	n.checkAudit()
	n.courier.checkAppliedOnce(pendingKey)

	n.checkCourier()
	n.checkEnrolment()
	n.checkNewHive()
	n.checkStillSealed()
}

func TestReleased_FourthBackup(t *testing.T) {
	tier.Slow(t)
	t.Parallel()

	n := startFourthNode(t)
	c := n.current
	n.courier.queuePending(pendingKey)

	n.old.asAdmin("backup", c.path("backup"))
	n.restore(c.path("backup"), "--ingress", "127.0.0.1:0")
	if notice := c.nodes[0].out.String(); strings.Contains(notice, "not authenticated") {
		t.Errorf("the restore has not verified the backup:\n%s", notice)
	}

	n.unblockPending()
	n.checkStored("state", "message", "warning", "changes", "revision", "config_hash") // a restore changes these
	n.checkAudit()

	// A restore turns pending sends and fetches into dead letters, because they may have run since.
	c.asAdmin("dead", "replay", "--all")
	n.courier.checkAppliedOnce(pendingKey)

	n.checkCourier()
	c.refused(3, "a restore voids all tokens", "login", n.unused, "--out", c.path("bob.json"))

	n.command(c, "app", "resume", "site")
	n.checkNewHive()
	n.checkStillSealed()
}
