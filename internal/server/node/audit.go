package node

import (
	"context"
	"regexp"
	"strconv"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/server/audit"
	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/runtime/spec"
	"muster/wire"
)

// This file passes what happens on the node to package audit.

// Observe records a request that one of the node's functions has handled; see [runtime.Options].
func (n *Node) Observe(ctx context.Context, function string, op *spec.Op, in *spec.Inbound, reply any, failure *wire.Error) {
	switch class, e := audit.OfRequest(function, op, in, reply, failure); {
	case e.Result == audit.Unknown: // in an outage, a caller retries many times
		n.auth.record(ctx, class, e, in.RequestID)
	case e.Action != "": // some ops ignore the id, so reusing one must not hide a change
		n.auth.record(ctx, class, e, "")
	}
}

// record stores an entry. It drops the refusals of a node that has not joined its cluster yet.
func (a *authenticator) record(ctx context.Context, class audit.Class, e audit.Entry, id string) {
	if r := a.audit.Load(); r != nil {
		r.Record(ctx, class, e, id)
	}
}

// userName returns the name under which a key's user appears in the audit, or "" if there is none.
func (a *authenticator) userName(key string) string {
	a.mu.RLock()
	defer a.mu.RUnlock()
	user, _ := a.directory.User(key)
	if r, err := role.Parse(user.Role); err == nil {
		return r.User()
	}
	return ""
}

// recordUsersOp records the outcome of a request by the given key. Its retries have the same id.
func (n *Node) recordUsersOp(ctx context.Context, key, action, target, id string, err error) {
	class, e := audit.Change, audit.Entry{User: n.auth.userName(key), Action: action, Target: target, Result: audit.OK}
	if err != nil {
		if reason := users.AsRefusal(err).Reason; reason == users.Unavailable {
			e.Result = audit.Unknown
		} else {
			class, e.Result, id = audit.Refusal, audit.Refused+": "+string(reason), ""
			if _, err := role.Parse(target); err != nil {
				e.Target = "" // it may be a whole token that was given in place of its ID
			}
		}
	}
	n.auth.record(ctx, class, e, id)
}

// violation matches the message with which nats-server logs a denied subject. It has no other way to
// report one. The client's own text comes after its id.
var violation = regexp.MustCompile(`^\S+ - cid:(\d+) - .*(Publish|Subscription) Violation - (?:Subject|Reply) "([^"]*)`)

// recordViolation records a message of the NATS server if it is about a denied subject.
func (a *authenticator) recordViolation(message string) {
	match := violation.FindStringSubmatch(message)
	if match == nil {
		return
	}
	id, _ := strconv.ParseUint(match[1], 10, 64) // 0 is no connection
	a.mu.RLock()
	key := a.connections[id]
	a.mu.RUnlock()
	action := map[string]string{"Publish": "nats.publish", "Subscription": "nats.subscribe"}[match[2]]
	a.record(context.Background(), audit.Refusal, audit.Entry{User: a.userName(key), Action: action, Target: match[3], Result: audit.Refused + ": permission"}, "")
}

func (n *Node) readAudit(ctx context.Context, _ string, q audit.Query) (audit.Page, error) {
	events, err := jetstream.New(n.insideConn)
	if err != nil {
		return audit.Page{}, err
	}
	return audit.ReadPage(ctx, n.log.js, events, q)
}

// signBackup authenticates a backup that an admin has written.
func (n *Node) signBackup(ctx context.Context, key string, r users.SignRequest) ([]byte, error) {
	// The commit proves that the admin is not revoked.
	_, _, err := n.commitAs(ctx, key, func(*users.Directory, string) (users.Change, error) { return users.Change{}, nil })
	if n.recordUsersOp(ctx, key, "backup.write", r.ID, string(r.Digest), err); err != nil {
		return nil, err
	}
	return n.store.secret.SignBackup(r.Digest), nil
}
