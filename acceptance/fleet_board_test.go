package acceptance

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// The board works with a replica's own user.
func TestBoard_PagesRunOnGeneratedPermissions(t *testing.T) {
	tier.Slow(t)
	forEachFormat(t, func(t *testing.T, format string) {
		s := startAuthServer(t, format, "", "function:all", "operator")
		p := launch(t, s.argsAs("function.all", "serve", "--http", "127.0.0.1:0", "--board", "127.0.0.1:0")...)
		p.waitReady()
		checkBoardPages(t, p, s.connect("operator.operator"))
	})
}

func TestBoard_ConnectsWithItsOwnContext(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := startAuthServer(t, "conf", "", "function:all", "admin", "reader")
		reader := filepath.Join(s.dir, "reader.reader.json")
		p := launch(t, s.argsAs("function.all", "serve", "--http", "127.0.0.1:0", "--board", "127.0.0.1:0", "--board-context", reader)...)
		p.waitReady()
		admin := s.connect("admin.admin", nats.CustomInboxPrefix("_INBOX.function.admin.admin"))
		checkBoardUser(t, p, admin, s.userPermissions()["reader.reader"].nkey)
		checkBoardPages(t, p, admin)
	})
}

// checkBoardUser checks that NATS names user as the sender of a request of the board.
func checkBoardUser(t *testing.T, p *program, admin *nats.Conn, user string) {
	t.Helper()
	requests, err := admin.SubscribeSync("muster.declare.status.nosuch")
	if err := errors.Join(err, admin.Flush()); err != nil {
		t.Fatal(err)
	}
	fetch(t, p.boardURL()+"/hives/nosuch")
	if m, err := requests.NextMsg(startLimit); err != nil || user == "" || !strings.Contains(m.Header.Get("Nats-Request-Info"), user) {
		t.Errorf("the board's request is not from %q: %+v, %v", user, m, err)
	}
}

// checkBoardPages opens each kind of page. A denied request would show as an unknown status.
func checkBoardPages(t *testing.T, p *program, operator *nats.Conn) {
	t.Helper()
	rack, err := os.ReadFile("../docs/rack.json")
	if err != nil {
		t.Fatal(err)
	}
	for _, request := range [][2]string{
		{"declare.set.h1.db", `{"state":"up","config":{"command":["postgres"]}}`},
		{"declare.label.h1", `{"labels":{"role":"db"}}`},
		{"declare.label.h10", `{"labels":{"role":"web"}}`},
		{"rollout.start.stop", `{"hives":["h1"],"agents":{"db":{"state":"offline"}}}`},
		{"app.apply.web", `{"select":{"role":"none"},"config":{"command":["httpd"]}}`},
		{"resolve.define.api", `{"static":{"a":"127.0.0.1:80"}}`},
		{"join.start.r1", string(rack)},
	} {
		mustRequest(t, operator, "muster."+request[0], request[1]).mustSucceed(t)
	}
	for path, text := range map[string]string{
		"hives": "2 in total", "hives?label=role%3Dweb": "1 found", "hives/h1": "postgres", "hives/h10": "role=web",
		"rollouts": "rollouts/stop", "rollouts/stop": "0 of 1", "racks": "racks/r1", "racks/r1": "2FAKE001",
		"apps": "apps/web", "apps/web": "httpd", "services": "services/api", "services/api": "127.0.0.1:80",
	} {
		natstest.Eventually(t, startLimit, fmt.Sprintf("/%s is complete and shows %q", path, text), func() bool {
			status, page := fetch(t, p.boardURL()+"/"+path)
			return status == http.StatusOK && strings.Contains(page, text) && !strings.Contains(page, "Status unknown")
		})
	}
	for _, kind := range []string{"apps", "hives", "rollouts", "racks", "services"} {
		if status, page := fetch(t, p.boardURL()+"/"+kind+"/h"); status != http.StatusNotFound {
			t.Errorf("/%s/h: status %d, want 404:\n%s", kind, status, page)
		}
	}
}
