package node

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/deployment"
	"muster/internal/server/enrol"
	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/runtime/disk"
)

// This file gives hosted functions their users, and lets the nodes ask each other about them. It implements
// the Cluster of package hosting.

// hostedFile keeps the argument of [Node.Host]. Publishers connect before a starting node can read the
// deployments, and their messages would be lost without the mappings.
const hostedFile = "hosted.json"

func functionRole(name string, g custom.Grants) role.Role {
	return role.Role{Kind: role.Function, Names: []string{name}, Grants: g}
}

// Host lets callers and publishers reach the given functions, and no longer passes messages to any others.
func (n *Node) Host(functions map[string]custom.Grants) {
	if !n.auth.setHosted(functions) {
		return
	}
	text, err := json.Marshal(functions)
	if err == nil {
		err = disk.Replace(filepath.Join(n.store.path(dataDir), hostedFile), text)
	}
	if err != nil {
		n.Log.Warn("cannot save the subjects of hosted functions", "cause", err)
	}
}

// loadHosted restores the last call of Host. Without the file, the next call does that.
func (n *Node) loadHosted() {
	var functions map[string]custom.Grants
	if text, err := os.ReadFile(filepath.Join(n.store.path(dataDir), hostedFile)); err == nil && json.Unmarshal(text, &functions) == nil {
		n.auth.setHosted(functions)
	}
}

func (a *authenticator) setHosted(functions map[string]custom.Grants) (changed bool) {
	var current []role.Role
	for _, name := range slices.Sorted(maps.Keys(functions)) {
		current = append(current, functionRole(name, functions[name]))
	}
	a.importsMu.Lock()
	defer a.importsMu.Unlock()
	old := a.hosted
	if a.hosted = current; reflect.DeepEqual(old, current) {
		return false
	}
	a.mapSubjects(old, append(a.grantees(), current...))
	a.importRoles(current)
	return true
}

// grantees returns the roles of the users that are granted subjects.
func (a *authenticator) grantees() (all []role.Role) {
	a.read(func(d *users.Directory) {
		for _, u := range d.Users {
			if len(u.Access.Sources) > 0 {
				all = append(all, u.Grantee())
			}
		}
	})
	return all
}

// checkOverlap returns an error if a subject of r is granted to one of the other functions.
func checkOverlap(r role.Role, others []role.Role) error {
	for _, other := range others {
		if err := r.CheckOverlap(other); err != nil {
			return err
		}
	}
	return nil
}

// CheckSubjects returns an error if a function that has a user of its own takes one of the subjects.
func (n *Node) CheckSubjects(function string, g custom.Grants) error {
	return checkOverlap(functionRole(function, g), n.auth.grantees())
}

// checkNotHosted refuses to grant a user the subjects of another, hosted function.
func (a *authenticator) checkNotHosted(name string, g custom.Grants) error {
	a.importsMu.Lock()
	defer a.importsMu.Unlock()
	if err := checkOverlap(users.User{Role: name, Access: g}.Grantee(), a.hosted); err != nil {
		return &users.Refusal{Reason: users.Exists, Message: err.Error()}
	}
	return nil
}

// Login returns a function that connects within the process, as the user function:NAME with the given
// grants, until logout is called.
func (n *Node) Login(function string, g custom.Grants) (dial func(...nats.Option) (*nats.Conn, error), logout func(), err error) {
	key, err := enrol.NewKey()
	if err != nil {
		return nil, nil, err
	}
	r := functionRole(function, g)
	n.auth.own.Store(key.Public, loginOf(r))
	return func(options ...nats.Option) (*nats.Conn, error) {
		return n.dial(key, append(options, nats.CustomInboxPrefix(r.Inbox()))...)
	}, func() { n.auth.own.Delete(key.Public) }, nil
}

// LocalStreams returns the node's own copies of the functions' streams.
func (n *Node) LocalStreams(withConsumers bool) (*server.JSInfo, error) {
	return n.srv.Jsz(&server.JSzOptions{Account: role.AccountInside, Streams: true, Consumer: withConsumers})
}

// Name returns the name under which the node appears in status.
func (n *Node) Name() string { return n.self().name() }

const (
	opHosting      = "hosting" // the body is a deployment.Query
	hostingTimeout = time.Second
)

// ServeQueries answers the queries of all nodes. It also keeps asking the others, so that [Node.Ask] can
// tell since when one has been silent.
func (n *Node) ServeQueries(answer func(deployment.Query) deployment.Answer) error {
	if len(n.All) > 1 {
		n.tasks.Go(func() {
			for ctxtime.Sleep(n.running, custom.ReportInterval) {
				n.Ask(n.running, deployment.Query{})
			}
		})
	}
	return handle(n, n.usersConn, peerSubject(opHosting, n.Self), func(_ context.Context, _ string, q deployment.Query) (deployment.Answer, error) {
		return answer(q), nil
	})
}

// Ask sends a query to every node.
func (n *Node) Ask(ctx context.Context, q deployment.Query) []deployment.Answer {
	ctx, cancel := context.WithTimeout(ctx, hostingTimeout)
	defer cancel()
	answers := make([]deployment.Answer, len(n.All))
	var requests sync.WaitGroup
	for i, address := range n.All {
		requests.Go(func() {
			a, err := users.Request[deployment.Answer](ctx, n.usersConn, peerSubject(opHosting, i), q)
			if a.Node, a.Unreachable = address.name(), err != nil; err == nil {
				n.answeredAt.Store(i, time.Now().UTC())
			} else if at, hasAnswered := n.answeredAt.Load(i); hasAnswered {
				a.Since, _ = at.(time.Time)
			}
			answers[i] = a
		})
	}
	requests.Wait()
	return answers
}
