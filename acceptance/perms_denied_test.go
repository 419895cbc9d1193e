package acceptance

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/server/builtin"
	"muster/runtime/natstest"
	"muster/wire"
)

// restrictedClient is a client that attempts operations which its user is not permitted.
type restrictedClient struct {
	*nats.Conn
	t      *testing.T
	user   string
	mu     sync.Mutex
	denied []string
}

func (s *authServer) connectRestricted(t *testing.T, user string) *restrictedClient {
	t.Helper()
	p := &restrictedClient{t: t, user: user}
	p.Conn = s.connect(user, nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
		if errors.Is(err, nats.ErrPermissionViolation) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.denied = append(p.denied, err.Error())
		}
	}))
	return p
}

// checkDenied publishes and subscribes to the given subjects, and expects the server to deny each.
func (p *restrictedClient) checkDenied(publish, subscribe []string) {
	p.t.Helper()
	var expected []string
	for _, s := range publish {
		expected = append(expected, fmt.Sprintf("Publish to %q", s))
		if err := p.PublishRequest(s, p.NewInbox(), []byte("{}")); err != nil {
			p.t.Fatal(err)
		}
	}
	for _, s := range subscribe {
		subject, queue, _ := strings.Cut(s, " ")
		expected = append(expected, fmt.Sprintf("Subscription to %q", subject))
		if _, err := p.QueueSubscribe(subject, queue, func(*nats.Msg) {}); err != nil {
			p.t.Fatal(err)
		}
	}
	if err := p.Flush(); err != nil {
		p.t.Fatal(err)
	}
	for _, want := range expected {
		natstest.Eventually(p.t, startLimit, p.user+" is refused: "+want, func() bool {
			p.mu.Lock()
			defer p.mu.Unlock()
			return slices.ContainsFunc(p.denied, func(s string) bool { return strings.Contains(s, want) })
		})
	}
}

// outsiders are roles that are not in the functions' account.
var outsiders = []string{"operator", "reader", "trigger", "dead", "hive:h1", "hive:h2", "sled:P:one", "sled:P:two", "backend:web", "backend:web:w1", "listener:audit"}

// startPermsFixture starts an authServer and a replica, and declares two hives. root is an
// unrestricted connection in the functions' account.
func startPermsFixture(t *testing.T) (s *authServer, root *nats.Conn) {
	t.Helper()
	s = startAuthServersWithRoots(t, "conf", 1)
	launch(t, s.argsAs("function.all", "serve", "--http", "127.0.0.1:0")...).waitReady()
	root = s.root("MUSTER")
	mustRequest(t, root, "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t)
	mustRequest(t, root, "muster.declare.set.h2.a", stateBody("paused")).mustSucceed(t)
	return s, root
}

// privateSubjects are subjects that only functions may use.
var privateSubjects = []string{
	"$KV.muster_wanted.h1", "$KV.muster_wanted.h2", "$KV.muster_wanted._req.set.h1.a.x", "$KV.muster_racks.r1", "$KV.muster_networks.r1.1",
	"$JS.API.STREAM.INFO.KV_muster_wanted", "$JS.API.STREAM.MSG.GET.KV_muster_wanted", "$JS.API.DIRECT.GET.KV_muster_wanted",
	"$JS.API.DIRECT.GET.KV_muster_wanted.$KV.muster_wanted.h2", "$JS.API.DIRECT.GET.KV_muster_reported.$KV.muster_reported.h2",
	"$JS.API.STREAM.MSG.GET.KV_muster_networks", "$JS.API.STREAM.PURGE.KV_muster_wanted", "$JS.API.STREAM.DELETE.KV_muster_wanted",
	"$JS.API.STREAM.UPDATE.KV_muster_wanted", "$JS.API.STREAM.CREATE.MINE", "$JS.API.STREAM.SNAPSHOT.KV_muster_wanted",
	"$JS.API.STREAM.MSG.DELETE.KV_muster_wanted", "$JS.API.STREAM.NAMES", "$JS.API.STREAM.LIST", "$JS.API.INFO",
	"$JS.API.CONSUMER.CREATE.KV_muster_wanted", "$JS.API.CONSUMER.CREATE.KV_muster_wanted.c",
	"$JS.API.CONSUMER.CREATE.KV_muster_wanted.c.$KV.muster_wanted.h2", "$JS.API.CONSUMER.CREATE.KV_muster_wanted.c.$KV.muster_wanted.>",
	"$JS.API.CONSUMER.DURABLE.CREATE.KV_muster_wanted.c", "$JS.API.CONSUMER.CREATE.KV_muster_networks.c",
	"$JS.API.CONSUMER.MSG.NEXT.KV_muster_racks.muster-join", "$JS.API.CONSUMER.DELETE.KV_muster_racks.muster-join",
	"$SRV.INFO.muster-sled", "$SYS.REQ.SERVER.PING", "muster.sled.P.two.commit", "muster.sled.P.two.start", "muster.sled.P.two.reset",
	"_INBOX.operator.operator.x",
	"$KV.muster_secrets.db", "$JS.API.STREAM.MSG.GET.KV_muster_secrets", "$JS.API.DIRECT.GET.KV_muster_files", "$KV.muster_apps.web",
	"muster.secret.fetch.h2.db.v", "muster.file.fetch.h2.x.0", "muster.hive.h2.logs.web", "muster.hive.h1.run.web", "muster.trigger.secret.set.db",
}

var privateSubscriptions = []string{
	">", "*.>", "muster.>", "muster.declare.>", "muster.declare.set.> declare", "$KV.>", "$JS.>", "_INBOX.>", "_INBOX.hive.>", "_INBOX.hive.h2.>",
	"_INBOX.function.all.>", "_INBOX.sled.P.two.>", "muster.sled.P.two.identity sled", "muster.sled.P.two.prepare", "$JS.EVENT.ADVISORY.>",
	"muster.hive.h2.logs.*", "muster.hive.h2.run.*", "muster.secret.set.>", "_INBOX.function.hive.>",
}

// Every role attempts the operations of the other roles, and is denied.
func TestPerms_RolesAreIsolated(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s, root := startPermsFixture(t)
		var requests, changes, triggers []string
		for _, fn := range builtin.Values() {
			for _, op := range fn.Ops {
				subject := fn.Name + "." + op.Name + strings.Repeat(".x", len(op.IDs))
				requests = append(requests, "muster."+subject)
				if op.Changes || op.Restricted || op.Private {
					changes = append(changes, "muster."+subject)
					triggers = append(triggers, "muster.trigger."+subject)
				}
			}
		}
		everything := func(lists ...[]string) []string { return slices.Concat(lists...) }

		hive := s.connectRestricted(t, "hive.h1")
		notLookups := slices.DeleteFunc(slices.Clone(requests), func(s string) bool { return strings.HasPrefix(s, "muster.resolve.lookup.") })
		hive.checkDenied(everything(privateSubjects, notLookups, triggers, []string{"_INBOX.function.hive.h2.x", "_INBOX.function.all.x", "_SRV.PING", "$SRV.INFO.muster-declare", "$KV.muster_reported.h2", "$KV.muster_sleds.P.one", "muster.sled.P.two.identity"}), privateSubscriptions)
		sled := s.connectRestricted(t, "sled.P.one")
		sled.checkDenied(everything(privateSubjects, requests, triggers, []string{"$KV.muster_sleds.P.two", "$KV.muster_reported.h1"}),
			everything(privateSubscriptions, []string{"muster.sled.*.*.identity sled", "muster.sled.P.one.> sled", "muster.sled.P.one.prepare"}))
		s.connectRestricted(t, "operator.operator").checkDenied(without(privateSubjects, "_INBOX.operator.operator.x"), privateSubscriptions)
		s.connectRestricted(t, "reader.reader").checkDenied(everything(privateSubjects, changes, triggers), privateSubscriptions)
		s.connectRestricted(t, "trigger.trigger").checkDenied(everything(privateSubjects, requests, []string{"$JS.API.DIRECT.GET.MUSTER_DEAD"}), privateSubscriptions)
		s.connectRestricted(t, "dead.dead").checkDenied(everything(without(privateSubjects, "muster.trigger.secret.set.db"), requests, []string{"$JS.API.STREAM.MSG.DELETE.MUSTER_EVENTS"}), privateSubscriptions)
		s.connectRestricted(t, "function.all").checkDenied([]string{
			"$JS.API.STREAM.DELETE.KV_muster_wanted", "$JS.API.STREAM.UPDATE.KV_muster_wanted", "$JS.API.STREAM.PURGE.KV_muster_wanted",
			"$KV.muster_sleds.P.one", "muster.sled.P.one.prepare", "muster.sled.P.one.share",
			"muster.secret.fetch.h1.db.v", "muster.secret.set.db", "muster.event.hive.h1",
		}, []string{">", "_INBOX.>", "_INBOX.operator.operator.>", "muster.sled.P.one.prepare sled", "muster.declare.set.>"})

		if d := mustRequest(t, root, "muster.declare.view.h1", "").mustSucceed(t); d.Revision != 1 {
			t.Errorf("h1 is at revision %d after the denied requests", d.Revision)
		}
		// The subject that creates a consumer names its key, and the body cannot override that.
		for _, body := range []string{
			`"filter_subject":"$KV.muster_wanted.h2"`, `"filter_subjects":["$KV.muster_wanted.h2"]`, `"filter_subject":"$KV.muster_wanted.>"`,
			`"filter_subject":""`, `"filter_subjects":["$KV.muster_wanted.h1","$KV.muster_wanted.h2"]`,
		} {
			m, err := hive.Request("$JS.API.CONSUMER.CREATE.KV_muster_wanted.c.$KV.muster_wanted.h1",
				[]byte(`{"stream_name":"KV_muster_wanted","config":{"name":"c","ack_policy":"none","deliver_subject":"_INBOX.hive.h1.c",`+body+`}}`), startLimit)
			if err != nil || !strings.Contains(string(m.Data), `"error"`) {
				t.Errorf("a consumer with %s: %v, %s", body, err, m.Data)
			}
		}
	})
}

// A caller chooses the subject of a reply, which is sent with the responder's permissions, and the
// creator of a consumer chooses where it delivers. Functions therefore reply only to inboxes, and
// never treat a consumer's delivery as a request.
func TestPerms_ConsumersCannotForgeRequests(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s, root := startPermsFixture(t)
		operator, hive := s.connect("operator.operator"), s.connect("hive.h1")
		for _, reply := range []string{"$KV.muster_wanted.h2", "$KV.muster_racks.r1", "muster.declare.set.h2.a", "muster.trigger.declare.set.h2.a"} {
			if err := operator.PublishRequest("muster.declare.set.h3.a", reply, []byte(stateBody("up"))); err != nil {
				t.Fatal(err)
			}
		}
		create := func(name, deliver string) {
			m, err := hive.Request("$JS.API.CONSUMER.CREATE.KV_muster_wanted."+name+".$KV.muster_wanted.h1", []byte(`{"stream_name":"KV_muster_wanted","config":
			{"name":"`+name+`","ack_policy":"none","deliver_policy":"last","filter_subject":"$KV.muster_wanted.h1","deliver_subject":"`+deliver+`"}}`), startLimit)
			if err != nil || strings.Contains(string(m.Data), `"error"`) {
				t.Fatalf("create consumer: %v, %s", err, m.Data)
			}
		}
		create("c0", "$KV.muster_reported.h2") // a stream
		create("c1", "muster.declare.apply.h2")
		create("c2", "muster.join.reset.r1")
		witness, err := root.SubscribeSync("_INBOX.seen")
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(operator.Flush(), hive.Flush(), root.Flush()); err != nil {
			t.Fatal(err)
		}
		create("c3", "_INBOX.seen") // created last: once it has delivered, so have the others
		if _, err := witness.NextMsg(startLimit); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, startLimit, "h3 is declared", func() bool { return mustRequest(t, root, "muster.declare.view.h3", "").failure == nil })
		<-time.After(time.Second) // in fake time, every earlier request has then been served
		if m, err := root.Request("$JS.API.STREAM.MSG.GET.KV_muster_reported", []byte(`{"last_by_subj":"$KV.>"}`), startLimit); err != nil || !strings.Contains(string(m.Data), "10037") {
			t.Errorf("a stream stored what a consumer delivered: %v, %s", err, m.Data)
		}
		if d := mustRequest(t, root, "muster.declare.view.h3", "").mustSucceed(t); d.Revision != 3 { // only the operator's permitted changes were applied
			t.Errorf("h3 is %+v", d)
		}
		if d := mustRequest(t, root, "muster.declare.view.h2", "").mustSucceed(t); d.Revision != 2 || d.Agents["a"].State != wire.Paused {
			t.Errorf("h2 is %+v", d)
		}
	})
}
