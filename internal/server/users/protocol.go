package users

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/wire"
)

// This file defines the requests that nodes serve. They use two NATS accounts of their own, which
// export nothing and contain no function. A client chooses one by the name of its connection.
const (
	// AdminConnection puts an admin into the account that holds the log. Other users stay in their
	// usual account, where they may not publish to these subjects.
	AdminConnection = "muster users"
	// EnrolConnection admits any key for a few seconds, with permission only to enrol itself. NATS
	// cannot say why it rejects a connection, whereas a reply can.
	EnrolConnection = "muster enrol"

	// These names are for commands that need no more than the other roles can reach. They put an admin into
	// the callers' account, because NATS names the sender only of a request that crosses between accounts.
	CallConnection       = "muster call"
	WatchConnection      = "muster watch"
	StatusConnection     = "muster status"
	CompletionConnection = "muster completion"
)

// Operations. All are idempotent.
const (
	OpAdd    = "add"    // AddRequest, answered with a Cluster
	OpRevoke = "revoke" // RevokeRequest, answered with Revoked
	OpAccess = "access" // AccessRequest, answered with Revoked
	OpList   = "list"   // ListRequest, answered with a Page
	OpAudit  = "audit"  // audit.Query, answered with an audit.Page
	OpSign   = "sign"   // SignRequest, answered with the backup's MAC
	OpEnrol  = "enrol"  // EnrolRequest, answered with Enrolled
)

// AdminOps lists the operations that admins may request.
var AdminOps = []string{OpAdd, OpRevoke, OpAccess, OpList, OpAudit, OpSign}

// Subject returns the subject of an operation. Permissions restrict each client to the subjects
// that end in its own public key, which tells the node who is asking.
func Subject(op, key string) string { return "_users." + op + "." + key }

// EnrolInbox returns the inbox prefix of a key that is enrolling.
func EnrolInbox(key string) string { return "_INBOX." + key }

// AddRequest creates a token. The client generates the secret, and sends only its hash.
type AddRequest struct {
	Role            string            `json:"role"`
	Hash            string            `json:"hash"`
	Uses            int               `json:"uses"`
	LifetimeSeconds int64             `json:"lifetime_seconds"`
	Labels          map[string]string `json:"labels,omitempty"`
	Access          custom.Grants     `json:"access,omitzero"`
}

// RevokeRequest revokes a user or a token.
type RevokeRequest struct {
	Name string `json:"name"` // a role, or token:ID
	ID   string `json:"id"`   // random, and the same in retries
}

// AccessRequest replaces the access of a custom function's user.
type AccessRequest struct {
	Role   string        `json:"role"`
	Access custom.Grants `json:"access"`
	ID     string        `json:"id"` // random, and the same in retries
}

// Revoked says where a stored revocation, or a change of access, has taken effect.
type Revoked struct {
	Confirmed   []string `json:"confirmed"`   // nodes that have saved it and closed the user's connections
	Unconfirmed []string `json:"unconfirmed"` // the other nodes, which apply it when they catch up
	// Connected lists the unconfirmed nodes that can still pass on the user's messages.
	Connected []string `json:"connected,omitempty"`
}

// Lease is how long a node trusts its users after a peer has confirmed them.
const Lease = 3 * time.Second

// SignRequest asks a node to authenticate a backup.
type SignRequest struct {
	ID     string `json:"id"`
	Digest []byte `json:"digest"`
}

// ListRequest requests one page of the directory.
type ListRequest struct {
	Offset int `json:"offset"`
}

// Page is a part of the directory.
type Page struct {
	Users  []User  `json:"users"`
	Grants []Grant `json:"grants"`
	Next   int     `json:"next,omitzero"` // the next request's Offset; 0 on the last page
	Cluster
}

// EnrolRequest redeems a token for the key in the request's subject.
type EnrolRequest struct {
	Secret []byte `json:"secret"`
	Name   string `json:"name,omitzero"` // the hive's name, if the token's role is AnyHive
}

// Enrolled holds what a new user saves besides its key.
type Enrolled struct {
	Role string `json:"role"`
	CA   string `json:"ca"` // in PEM format
	Cluster
}

// Reason classifies a [Refusal].
type Reason string

// Reasons for a refusal. Only Unavailable is temporary.
const (
	Invalid      Reason = "invalid"
	NotFound     Reason = "not_found"
	Exists       Reason = "exists"
	TokenUnknown Reason = "token_unknown"
	TokenExpired Reason = "token_expired"
	TokenUsed    Reason = "token_used"
	TokenRevoked Reason = "token_revoked"
	KeyUsed      Reason = "key_used" // the client must generate another key
	Unavailable  Reason = "unavailable"
)

// Refusal is the error of a request.
type Refusal struct {
	Reason  Reason `json:"reason"`
	Message string `json:"message"`
}

func (r *Refusal) Error() string { return r.Message }

func refuse(reason Reason, format string, args ...any) error {
	return &Refusal{reason, fmt.Sprintf(format, args...)}
}

// AsRefusal returns the Refusal in err. Any other error counts as Unavailable.
func AsRefusal(err error) *Refusal {
	if r, ok := errors.AsType[*Refusal](err); ok {
		return r
	}
	return &Refusal{Unavailable, err.Error()}
}

// Reply is the body of every reply.
type Reply[T any] struct {
	Result T        `json:"result,omitzero"`
	Error  *Refusal `json:"error,omitempty"`
}

// A node replies within HandlerTimeout, and a client waits for attemptTimeout before it sends its
// request again.
const (
	HandlerTimeout = 4 * time.Second
	attemptTimeout = HandlerTimeout + time.Second
)

// Request sends one request. The error is a [*Refusal] if a node replied with one.
func Request[Out, In any](ctx context.Context, nc *nats.Conn, subject string, body In) (Out, error) {
	var reply Reply[Out]
	data, err := json.Marshal(body)
	if err != nil {
		return reply.Result, err
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	msg, err := nc.RequestWithContext(ctx, subject, data)
	if err == nil {
		err = json.Unmarshal(msg.Data, &reply)
	}
	if err == nil && reply.Error != nil {
		err = reply.Error
	}
	return reply.Result, err
}

// ErrUnmanaged means that a connection is not to `muster server`.
var ErrUnmanaged error = &Refusal{Invalid, "these NATS servers are not run by muster server; manage their users with muster perms"}

// Account is the NATS account that holds the log. Write access to the log amounts to admin rights,
// so the log is out of the functions' reach.
const Account = "MUSTER_USERS"

// Ops returns the operations that the node permits on nc, which is named AdminConnection. A node of an
// earlier release knows fewer. The error is ErrUnmanaged unless nc is in Account.
func Ops(ctx context.Context, nc *nats.Conn) (ops []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	m, err := nc.RequestWithContext(ctx, wire.APIUserInfo, nil)
	var info struct {
		Data struct {
			Account     string `json:"account"`
			Permissions struct {
				Publish struct {
					Allow []string `json:"allow"`
				} `json:"publish"`
			} `json:"permissions"`
		} `json:"data"`
	}
	if err == nil {
		err = json.Unmarshal(m.Data, &info)
	}
	if errors.Is(err, nats.ErrNoResponders) || err == nil && info.Data.Account != Account {
		return nil, ErrUnmanaged
	}
	return slices.DeleteFunc(slices.Clone(AdminOps), func(op string) bool {
		return !slices.Contains(info.Data.Permissions.Publish.Allow, Subject(op, nc.Opts.Nkey))
	}), err
}

// Call sends an admin's request on a connection named AdminConnection. While the cluster is
// unavailable, it retries until ctx ends.
func Call[Out, In any](ctx context.Context, nc *nats.Conn, op string, body In) (out Out, err error) {
	for {
		out, attemptErr := Request[Out](ctx, nc, Subject(op, nc.Opts.Nkey), body)
		if attemptErr == nil || AsRefusal(attemptErr).Reason != Unavailable {
			return out, attemptErr
		}
		if err == nil || ctx.Err() == nil { // prefer a node's explanation to the final timeout
			err = attemptErr
		}
		if !ctxtime.Sleep(ctx, 200*time.Millisecond) {
			return out, err
		}
	}
}

// List returns the whole directory. Each page may take pageTimeout.
func List(ctx context.Context, nc *nats.Conn, pageTimeout time.Duration) (all Page, err error) {
	for {
		pageCtx, cancel := context.WithTimeout(ctx, pageTimeout)
		page, err := Call[Page](pageCtx, nc, OpList, ListRequest{all.Next})
		cancel()
		if err != nil {
			return all, err
		}
		all = Page{append(all.Users, page.Users...), append(all.Grants, page.Grants...), page.Next, page.Cluster}
		if all.Next == 0 {
			return all, nil
		}
	}
}
