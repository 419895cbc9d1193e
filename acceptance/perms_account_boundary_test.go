package acceptance

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"muster/internal/health"
	"muster/internal/server/builtin"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// configureWithRoots writes a server's configuration file, with users for the functions and for the
// outside roles. Each account also gets an unrestricted root user.
func configureWithRoots(t *testing.T, format string) (*authServer, string) {
	t.Helper()
	s := &authServer{t: t, dir: filepath.Join(t.TempDir(), "users")}
	s.generateUsers(format, append(outsiders, "function:all")...)
	for _, account := range []string{"MUSTER", "MUSTER_OUTSIDE"} {
		s.makeRoot(format, account)
	}
	file := filepath.Join(s.dir, "server.conf")
	if err := os.WriteFile(file, []byte("jetstream: {}\ninclude accounts.conf\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return s, file
}

// startAuthServersWithRoots starts one or more servers with the users of configureWithRoots.
func startAuthServersWithRoots(t *testing.T, format string, servers int) *authServer {
	t.Helper()
	s, file := configureWithRoots(t, format)
	if servers == 1 {
		s.Node = natstest.StartConfig(t, file)
		return s
	}
	s.cluster = natstest.StartCluster(t, servers, natstest.With(func(o *server.Options) {
		read, err := server.ProcessConfigFile(file)
		if err != nil {
			t.Errorf("read %s: %v", file, err)
			return
		}
		*o = *read
	}))
	s.Node = s.cluster.Node(0)
	return s
}

// makeRoot adds an unrestricted user to an account, either in the generated configuration or by
// signing it with the account's key.
func (s *authServer) makeRoot(format, account string) {
	s.t.Helper()
	key, err := nkeys.CreateUser()
	if err != nil {
		s.t.Fatal(err)
	}
	public, err := key.PublicKey()
	if err != nil {
		s.t.Fatal(err)
	}
	seed, err := key.Seed()
	if err != nil {
		s.t.Fatal(err)
	}
	if format == "conf" {
		file := filepath.Join(s.dir, "accounts.conf")
		text, err := os.ReadFile(file)
		if err != nil {
			s.t.Fatal(err)
		}
		head, tail, found := strings.Cut(string(text), "  "+account+" {\n")
		if !found {
			s.t.Fatalf("no account %s in %s", account, file)
		}
		tail = strings.Replace(tail, "users: [", "users: [\n{nkey: "+public+"}", 1)
		s.write("accounts.conf", head+"  "+account+" {\n"+tail)
		s.write("root."+account+".nk", string(seed))
		return
	}
	signer, err := os.ReadFile(filepath.Join(s.dir, "keys", map[string]string{"MUSTER": "account", "MUSTER_OUTSIDE": "outside"}[account]+".nk"))
	if err != nil {
		s.t.Fatal(err)
	}
	by, err := nkeys.FromSeed([]byte(strings.TrimSpace(string(signer))))
	if err != nil {
		s.t.Fatal(err)
	}
	token, err := jwt.NewUserClaims(public).Encode(by)
	if err != nil {
		s.t.Fatal(err)
	}
	creds, err := jwt.FormatUserConfig(token, seed)
	if err != nil {
		s.t.Fatal(err)
	}
	s.write("root."+account+".creds", string(creds))
}

func (s *authServer) write(name, text string) {
	s.t.Helper()
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

// root connects to an account as its unrestricted user.
func (s *authServer) root(account string) *nats.Conn {
	s.t.Helper()
	return s.connect("root." + account)
}

// servers returns the address of each server.
func (s *authServer) servers() []string {
	if s.cluster != nil {
		return s.cluster.URLs()
	}
	return []string{s.URL()}
}

// forbiddenReplySubjects are subjects on which a reply must never take effect: bucket keys, stream
// subjects and requests.
var forbiddenReplySubjects = []string{
	"$KV.muster_wanted.astray", "$KV.muster_reported.astray", "$KV.muster_racks.astray", "$KV.muster_networks.astray.", "$KV.muster_sleds.P.astray",
	"$KV.muster_services.astray", "$KV.muster_backends.astray.", "$KV.muster_resolved.astray", "muster.trigger.declare.set.astray.",
	"muster.dead.declare.set.astray.", "muster.declare.set.astray.", "muster.sled.P.two.astray", "muster.event.hive.astray",
	"$JS.API.CONSUMER.CREATE.KV_muster_wanted.c.$KV.muster_wanted.astray", "$SRV.PING.astray", "_INBOX.function.all.astray",
	"$JS.API.CONSUMER.MSG.NEXT.MUSTER_EVENTS.astray",
}

// acceptedReplySubjects returns those of forbiddenReplySubjects that the server accepts in a request.
// From 2.15.3 on, it refuses JetStream's subjects itself, which this function checks.
func (s *authServer) acceptedReplySubjects() (accepted []string) {
	s.t.Helper()
	if s.oldURL != "" {
		return forbiddenReplySubjects
	}

	root := s.connectRestricted(s.t, "root.MUSTER_OUTSIDE")
	for _, reply := range forbiddenReplySubjects {
		if !strings.HasPrefix(reply, "$JS.") {
			accepted = append(accepted, reply)
			continue
		}
		if err := errors.Join(root.PublishRequest("nobody", reply, nil), root.Flush()); err != nil {
			s.t.Fatal(err)
		}
		if refusal := root.LastError(); !strings.Contains(fmt.Sprint(refusal), reply) {
			s.t.Fatalf("the server did not refuse the reply subject %s: %v", reply, refusal)
		}
	}
	return accepted
}

// consumerSubjects matches a listener's pulls and acks, whose consumer does not exist in this test.
var consumerSubjects = regexp.MustCompile(`^\$JS\.(ACK|API\.CONSUMER\.MSG\.NEXT)\.`)

// Every user outside the functions' account sends each request that it may send, with a reply subject
// that is a key, a stream or another request. The replies must arrive only in the outside account,
// which has no streams.
func TestPerms_RepliesStayOutside(t *testing.T) {
	tier.Slow(t)
	forEachFormat(t, func(t *testing.T, format string) { checkRepliesStayOutside(t, startAuthServersWithRoots(t, format, 1)) })
}

func checkRepliesStayOutside(t *testing.T, s *authServer) {
	asks := &authServer{t: t, dir: filepath.Join(t.TempDir(), "users")}
	asks.generateUsers("conf", outsiders...)
	servers := len(s.servers())
	replies := s.acceptedReplySubjects()
	launch(t, s.argsAs("function.all", "serve", "--replicas", strconv.Itoa(servers), "--http", "127.0.0.1:0")...).waitReady()
	inside, outside := s.root("MUSTER"), s.root("MUSTER_OUTSIDE")
	if _, err := inside.Request("muster.dead.declare.set.h1.a", []byte("kept"), startLimit); err != nil {
		t.Fatal(err)
	}
	s.requestFromSled(t)
	taken, arrived := s.countMisdirected("MUSTER"), s.countMisdirected("MUSTER_OUTSIDE")
	sent, report := 0, healthSubject(t, inside)
	for user, may := range asks.userPermissions() {
		conn := s.connectTo(s.servers()[sent%servers], user, nats.IgnoreDiscoveredServers(), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
		for _, subject := range may.publish {
			forCustom := strings.HasPrefix(subject, "muster.*.") // the tests of package fn cover these
			if forCustom || onlyOnNodes.MatchString(subject) || strings.HasPrefix(subject, "muster.sled.") || strings.HasPrefix(subject, "_") || consumerSubjects.MatchString(subject) ||
				wire.IsDiscovery(subject) && strings.HasSuffix(subject, ".*") {
				continue // this subject has no responder
			}
			if subject == wire.ReplicaHealth("*") {
				subject = report
			}
			subject = strings.NewReplacer("*", "x", ">", "x").Replace(subject)
			for _, reply := range replies {
				sent++
				if err := conn.PublishRequest(subject, reply+strconv.Itoa(sent), []byte("{}")); err != nil {
					t.Fatal(err)
				}
			}
			if err := conn.PublishRequest(subject, "$JS.API.STREAM.MSG.DELETE.MUSTER_DEAD", []byte("{}")); err != nil {
				t.Fatal(err)
			}
		}
		if err := conn.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	if sent < 60*len(replies) {
		t.Fatalf("only %d were tried", sent)
	}
	natstest.Eventually(t, startLimit, "all answers arrive outside", func() bool {
		return len(arrived.all()) == sent || len(taken.all()) > 0
	})
	if err := errors.Join(inside.Flush(), outside.Flush()); err != nil {
		t.Fatal(err)
	}
	if all := taken.all(); len(all) > 0 {
		t.Fatalf("%d arrived inside: %v", len(all), all)
	}
	for subject, times := range arrived.all() {
		if times != 1 {
			t.Fatalf("%d answers arrived at %s", times, subject)
		}
	}
	// Every function answers a discovery request that names no service.
	reader := s.connect("reader.reader")
	for _, reply := range replies {
		if sent++; reader.PublishRequest("$SRV.INFO", reply+strconv.Itoa(sent), nil) != nil {
			t.Fatal("cannot publish")
		}
		natstest.Eventually(t, startLimit, "all functions answer outside", func() bool {
			return arrived.all()[reply+strconv.Itoa(sent)] == len(builtin.Names())
		})
	}
	if all := taken.all(); len(all) > 0 {
		t.Fatalf("discovery replies arrived inside: %v", all)
	}
	if keys := subjectsOf(t, inside, "MUSTER_DEAD"); !slices.Contains(keys, "muster.dead.declare.set.h1.a") {
		t.Errorf("a reply was executed as a request: the remaining dead letters are %v", keys)
	}
	for _, stream := range []string{
		"KV_muster_wanted", "KV_muster_reported", "KV_muster_racks", "KV_muster_networks", "KV_muster_sleds", "KV_muster_services",
		"KV_muster_backends", "KV_muster_resolved", "MUSTER_EVENTS", "MUSTER_TRIGGERS", "MUSTER_DEAD",
	} {
		if keys := subjectsOf(t, inside, stream); strings.Contains(strings.Join(keys, " "), "astray") {
			t.Errorf("%s holds %v", stream, keys)
		}
	}
}

// healthSubject is where some replica answers requests for its health report.
func healthSubject(t *testing.T, nc *nats.Conn) string {
	t.Helper()
	var ping struct{ Metadata map[string]string }
	natstest.Eventually(t, startLimit, "a replica to answer a ping", func() bool {
		m, err := nc.Request(wire.Ping(wire.Declare), nil, time.Second)
		return err == nil && json.Unmarshal(m.Data, &ping) == nil
	})
	return wire.ReplicaHealth(ping.Metadata[health.ReplicaKey])
}

// requestFromSled makes the functions on each server send a request to a sled.
func (s *authServer) requestFromSled(t *testing.T) {
	t.Helper()
	sled := s.connect("sled.P.two")
	_, err := sled.QueueSubscribe("muster.sled.P.two.identity", "sled", func(m *nats.Msg) { _ = m.Respond([]byte("two")) })
	if err := errors.Join(err, sled.Flush()); err != nil {
		t.Fatal(err)
	}
	for _, url := range s.servers() {
		function := s.connectTo(url, "function.all", nats.IgnoreDiscoveredServers())
		natstest.Eventually(t, startLimit, "a function asks a sled, from "+url, func() bool { // once the subscription has propagated
			m, err := function.Request("muster.sled.P.two.identity", nil, time.Second)
			return err == nil && string(m.Data) == "two"
		})
	}
}

// subjectCounter counts the misdirected messages in an account, by subject.
type subjectCounter struct {
	mu       sync.Mutex
	subjects map[string]int
}

// countMisdirected counts the messages on forbiddenReplySubjects in an account. It returns when
// every server has the subscriptions, because earlier messages would be missed.
func (s *authServer) countMisdirected(account string) *subjectCounter {
	s.t.Helper()
	e, probed := &subjectCounter{subjects: map[string]int{}}, make(chan string, 64)
	nc := s.root(account)
	_, err := nc.Subscribe(">", func(m *nats.Msg) {
		if strings.HasPrefix(m.Subject, "probe.") {
			probed <- m.Subject
		}
		if strings.Contains(m.Subject, "astray") {
			e.mu.Lock()
			defer e.mu.Unlock()
			e.subjects[m.Subject]++
		}
	})
	if err := errors.Join(err, nc.Flush()); err != nil {
		s.t.Fatal(err)
	}
	for i, url := range s.servers() {
		conn, probe := s.connectTo(url, "root."+account, nats.IgnoreDiscoveredServers()), "probe."+strconv.Itoa(i)
		natstest.Eventually(s.t, startLimit, "a server has the subscriptions", func() bool {
			if err := conn.Publish(probe, nil); err != nil {
				s.t.Fatal(err)
			}
			select {
			case received := <-probed:
				return received == probe
			case <-time.After(100 * time.Millisecond):
				return false
			}
		})
	}
	return e
}

func (e *subjectCounter) all() map[string]int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return maps.Clone(e.subjects)
}

func subjectsOf(t *testing.T, nc *nats.Conn, stream string) (all []string) {
	t.Helper()
	m, err := nc.Request("$JS.API.STREAM.INFO."+stream, []byte(`{"subjects_filter":">"}`), startLimit)
	if err != nil {
		t.Fatal(err)
	}
	var info struct {
		State struct{ Subjects map[string]int }
		Error any
	}
	if err := json.Unmarshal(m.Data, &info); err != nil || info.Error != nil {
		t.Fatalf("info of %s: %v, %s", stream, err, m.Data)
	}
	for s := range info.State.Subjects {
		all = append(all, s)
	}
	return all
}

// A hostile sled or hive cannot extend its permissions by sending requests to itself, or with
// headers.
func TestPerms_NoPrivilegeEscalation(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s, root := startPermsFixture(t)
		sled, hive := s.connectRestricted(t, "sled.P.one"), s.connect("hive.h1")
		// A user that may reply to any subject could publish to any subject.
		asked, err := sled.QueueSubscribeSync("muster.sled.P.one.identity", "sled")
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{"$KV.muster_wanted.h2", "$KV.muster_sleds.P.two", "$KV.muster_reported.h2", "muster.declare.set.h2.a", "muster.trigger.declare.set.h2.a"} {
			if err := sled.PublishRequest("muster.sled.P.one.identity", key, nil); err != nil {
				t.Fatal(err)
			}
			if m, err := asked.NextMsg(startLimit); err != nil || m.Reply != key {
				t.Fatalf("a sled's request to itself: %v", err)
			}
			sled.checkDenied([]string{key}, nil)
		}
		// A rollup header would delete the earlier messages of all keys.
		for _, key := range []string{"$KV.muster_reported.h2", "$KV.muster_sleds.P.two"} {
			if _, err := root.Request(key, []byte("{}"), startLimit); err != nil {
				t.Fatal(err)
			}
		}
		all := nats.Header{"Nats-Rollup": {"all"}}
		for subject, conn := range map[string]*nats.Conn{"$KV.muster_reported.h1": hive, "$KV.muster_sleds.P.one": sled.Conn} {
			if _, err := conn.RequestMsg(&nats.Msg{Subject: subject, Header: all, Data: []byte("{}")}, startLimit); err != nil {
				t.Fatal(err)
			}
		}
		if keys := subjectsOf(t, root, "KV_muster_reported"); !slices.Contains(keys, "$KV.muster_reported.h2") {
			t.Errorf("after a hive's rollup, the reports are %v", keys)
		}
		if keys := subjectsOf(t, root, "KV_muster_sleds"); !slices.Contains(keys, "$KV.muster_sleds.P.two") {
			t.Errorf("after a sled's rollup, the announcements are %v", keys)
		}
	})
}
