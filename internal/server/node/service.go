package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/runtime/ask"
	"muster/wire"
)

// This file serves the requests of package users, and those that nodes send to each other.

// Operations between nodes. Their subjects end in the receiver's index instead of a key.
const (
	opHello  = "hello"  // answered with a hello
	opEntry  = "entry"  // the body is a sequence of the users log, answered with that entry if it is recent
	opReach  = "reach"  // the body is a sequence of the users log, which the receiver applies and saves
	opBehind = "behind" // the body is a sequence of the users log; see [Node.behind]
)

// confirmTimeout is how long a node waits for the others to apply a change.
const confirmTimeout = 1800 * time.Millisecond

// maxHandlers limits the concurrent requests of one operation. Further requests get a retryable error.
const maxHandlers = 64

func peerSubject(op string, index int) string { return users.Subject(op, fmt.Sprint(index)) }

// servePeers answers the other nodes.
func (n *Node) servePeers() error {
	return errors.Join(
		handle(n, n.usersConn, peerSubject(opHello, n.Self), n.hello),
		handle(n, n.usersConn, peerSubject(opEntry, n.Self), n.log.entry),
		handle(n, n.usersConn, peerSubject(opBehind, n.Self), n.behind),
		handle(n, n.usersConn, peerSubject(opReach, n.Self), func(ctx context.Context, _ string, seq uint64) (bool, error) {
			return true, n.log.reach(ctx, seq)
		}),
	)
}

// serveUsers answers admins and enrolling keys.
func (n *Node) serveUsers() error {
	return errors.Join(
		handle(n, n.usersConn, users.Subject(users.OpAdd, "*"), n.add),
		handle(n, n.usersConn, users.Subject(users.OpRevoke, "*"), n.revoke),
		handle(n, n.usersConn, users.Subject(users.OpAccess, "*"), n.setAccess),
		handle(n, n.usersConn, users.Subject(users.OpList, "*"), n.list),
		handle(n, n.usersConn, users.Subject(users.OpAudit, "*"), n.readAudit),
		handle(n, n.usersConn, users.Subject(users.OpSign, "*"), n.signBackup),
		handle(n, n.enrolConn, users.Subject(users.OpEnrol, "*"), n.enrol),
		n.usersConn.Flush(), n.enrolConn.Flush(),
	)
}

// handle serves subject with f, which gets the subject's last token as key.
func handle[In, Out any](n *Node, nc *nats.Conn, subject string, f func(ctx context.Context, key string, body In) (Out, error)) error {
	slots := make(chan struct{}, maxHandlers)
	respond := func(m *nats.Msg, result Out, err error) {
		reply := users.Reply[Out]{Result: result}
		if err != nil {
			reply = users.Reply[Out]{Error: users.AsRefusal(err)}
		}
		data, _ := json.Marshal(reply) // the types have no field that can fail
		_ = m.Respond(data)            // the client retries if the reply is lost
	}
	_, err := nc.QueueSubscribe(subject, "nodes", func(m *nats.Msg) {
		var body In
		var none Out
		key := m.Subject[strings.LastIndexByte(m.Subject, '.')+1:]
		// The reply is published with the node's permissions, so it must go to the sender's inbox.
		if !strings.HasPrefix(m.Reply, wire.InboxDefault+".") || nc == n.enrolConn && !strings.HasPrefix(m.Reply, users.EnrolInbox(key)+".") {
			return
		}
		if json.Unmarshal(m.Data, &body) != nil {
			respond(m, none, &users.Refusal{Reason: users.Invalid, Message: "the request is not valid JSON"})
			return
		}
		select {
		case slots <- struct{}{}:
		default:
			respond(m, none, errors.New("the node is busy"))
			return
		}
		go func() {
			defer func() { <-slots }()
			ctx, cancel := context.WithTimeout(n.running, users.HandlerTimeout)
			defer cancel()
			result, err := f(ctx, key, body)
			respond(m, result, err)
		}()
	})
	return err
}

func (n *Node) cluster() users.Cluster {
	return users.Cluster{Nodes: n.addresses(), Pin: n.store.ca.Pin()}
}

// commitAs commits a change for the admin with the given key. The check uses the current directory,
// because the admin may be connected to a node that has not seen its revocation yet.
func (n *Node) commitAs(ctx context.Context, key string, decide func(d *users.Directory, by string) (users.Change, error)) (by string, seq uint64, err error) {
	seq, err = n.log.commit(ctx, false, func(d *users.Directory) (users.Change, error) {
		admin, isKnown := d.User(key)
		if !isKnown || admin.Revoked != nil {
			return users.Change{}, &users.Refusal{Reason: users.Invalid, Message: "this admin was revoked"}
		}
		by = admin.Role
		return decide(d, by)
	})
	return by, seq, err
}

func (n *Node) add(ctx context.Context, key string, r users.AddRequest) (users.Cluster, error) {
	if err := n.auth.checkNotHosted(r.Role, r.Access); err != nil {
		return users.Cluster{}, err
	}
	by, _, err := n.commitAs(ctx, key, func(d *users.Directory, by string) (users.Change, error) { return d.Add(r, by, time.Now().UTC()) })
	if n.recordUsersOp(ctx, key, "user.add", strings.TrimSpace(r.Role+" "+r.Access.Flags()), r.Hash, err); err == nil {
		n.Log.Info("token created", "user", r.Role, "by", by)
	}
	return n.cluster(), err
}

func (n *Node) revoke(ctx context.Context, key string, r users.RevokeRequest) (users.Revoked, error) {
	by, seq, err := n.commitAs(ctx, key, func(d *users.Directory, by string) (users.Change, error) { return d.Revoke(r, by, time.Now().UTC()) })
	if n.recordUsersOp(ctx, key, "user.revoke", r.Name, r.ID, err); err != nil {
		return users.Revoked{}, err
	}
	n.Log.Info("revoked", "user", r.Name, "by", by)
	return n.propagateRevocation(ctx, seq), nil
}

func (n *Node) setAccess(ctx context.Context, key string, r users.AccessRequest) (users.Revoked, error) {
	if err := n.auth.checkNotHosted(r.Role, r.Access); err != nil {
		return users.Revoked{}, err
	}
	by, seq, err := n.commitAs(ctx, key, func(d *users.Directory, _ string) (users.Change, error) { return d.SetAccess(r) })
	if n.recordUsersOp(ctx, key, "user.grant", strings.TrimSpace(r.Role+" "+r.Access.Flags()), r.ID, err); err != nil {
		return users.Revoked{}, err
	}
	n.Log.Info("grants replaced", "user", r.Role, "grants", r.Access.Flags(), "by", by)
	return n.propagateRevocation(ctx, seq), nil
}

func (n *Node) list(ctx context.Context, _ string, r users.ListRequest) (p users.Page, err error) {
	if err := n.log.catchUp(ctx); err != nil {
		return p, err
	}
	n.auth.read(func(d *users.Directory) { p = d.Page(r.Offset) })
	p.Cluster = n.cluster()
	return p, nil
}

// propagate makes every node apply the log up to seq, and reports which ones have confirmed it.
func (n *Node) propagate(ctx context.Context, seq uint64) (r users.Revoked) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	errs := make([]error, len(n.All))
	var requests sync.WaitGroup
	for i := range n.All {
		requests.Go(func() { _, errs[i] = users.Request[bool](ctx, n.usersConn, peerSubject(opReach, i), seq) })
	}
	requests.Wait()
	for i, a := range n.All {
		if errs[i] == nil {
			r.Confirmed = append(r.Confirmed, a.name())
		} else {
			r.Unconfirmed = append(r.Unconfirmed, a.name())
		}
	}
	return r
}

// enrol redeems a token. It replies once the hive has its labels and the nodes know the key, so
// that the new user can connect to any of them.
func (n *Node) enrol(ctx context.Context, key string, r users.EnrolRequest) (reply users.Enrolled, err error) {
	hasRecords, err := n.hasRecords(ctx, r.Name)
	if err != nil {
		return reply, err
	}
	var user users.User
	decide := func(d *users.Directory) (c users.Change, err error) {
		user, c, err = d.Enrol(r, key, hasRecords, time.Now().UTC())
		return c, err
	}
	seq, err := n.log.commit(ctx, true, decide)
	// A leader of the log that is cut off answers reads for a while, without the newest tokens.
	if err != nil && users.AsRefusal(err).Reason == users.TokenUnknown {
		if !n.awaitCurrent() {
			return reply, fmt.Errorf("node %s has no contact with a majority of the nodes, so it cannot check a new token", n.self().name())
		}
		seq, err = n.log.commit(ctx, true, decide)
	}
	if err == nil {
		n.recordUsersOp(ctx, key, "user.enrol", users.TokenPrefix+user.Token, key, nil)
	} else if users.AsRefusal(err).Reason != users.Unavailable { // anyone can send this request
		n.recordUsersOp(ctx, key, "user.enrol", "", "", err)
	}
	if err == nil && user.PendingLabels != nil {
		err = n.label(ctx, user)
	}
	if err != nil {
		return reply, err
	}
	n.Log.Info("user enrolled", "user", user.Role, "token", user.Token)
	n.propagate(ctx, seq)
	return users.Enrolled{Role: user.Role, CA: string(n.store.ca.PEM()), Cluster: n.cluster()}, nil
}

// hasRecords reports whether a hive has, or once had, a declaration, labels or a report.
func (n *Node) hasRecords(ctx context.Context, hive string) (bool, error) {
	if !wire.ValidName(hive) {
		return false, nil
	}
	js, err := jetstream.New(n.insideConn)
	if err != nil {
		return false, err
	}
	for _, bucket := range []string{wire.BucketWanted, wire.BucketLabels, wire.BucketReported} {
		stream, err := js.Stream(ctx, wire.BucketStream(bucket))
		if err == nil {
			_, err = stream.GetLastMsgForSubject(ctx, wire.KeySubject(bucket, hive))
		}
		if err == nil {
			return true, nil
		} else if !errors.Is(err, jetstream.ErrMsgNotFound) {
			return false, fmt.Errorf("read bucket %s: %w", bucket, err)
		}
	}
	return false, nil
}

// label gives a user's hive the labels of its token, and records that, so that a later retry of
// the enrolment does not undo an operator's change to them.
func (n *Node) label(ctx context.Context, user users.User) error {
	r, err := role.Parse(user.Role)
	if err != nil {
		return err
	}
	header := map[string]string{wire.HeaderRequestID: user.Key}
	if err := ask.Send(ctx, n.insideConn, wire.Subject(wire.Declare, "label", r.HiveName()), header, wire.Label{Labels: user.PendingLabels}, nil); err != nil {
		if e, isReply := errors.AsType[*wire.Error](err); isReply && !e.Code.Retryable() {
			return &users.Refusal{Reason: users.Invalid, Message: fmt.Sprintf("cannot give hive %s the token's labels: %v", r.HiveName(), e)}
		}
		return fmt.Errorf("label hive %s: %w", r.HiveName(), err)
	}
	_, err = n.log.commit(ctx, true, func(d *users.Directory) (users.Change, error) { return d.Labelled(user.Key), nil })
	return err
}
