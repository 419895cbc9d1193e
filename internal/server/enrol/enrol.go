package enrol

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/ctxtime"
	"muster/internal/exit"
	"muster/internal/network"
	"muster/internal/server/pki"
	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/runtime/backoff"
)

// Enrol redeems a token and saves the user in the context file. name is the hive's name, if the
// token leaves it open. While the cluster is unavailable, Enrol passes each failure to waiting and
// retries until ctx ends. Its errors carry exit codes.
//
// The key is saved before it is enrolled, so a second run after a crash needs no second token.
func Enrol(ctx context.Context, file string, token users.Token, name string, waiting func(error)) (*Identity, error) {
	key, err := LoadKey(file)
	for failures := 0; err == nil; failures++ {
		reply, attemptErr := request(ctx, token, key, name)
		switch {
		case attemptErr == nil:
			id := &Identity{File: file, TokenID: token.ID(), Cluster: reply.Cluster}
			if id.Role, err = role.Parse(reply.Role); err != nil {
				return nil, fmt.Errorf("enrol as %q: %w", reply.Role, err)
			}
			return id, id.SaveWithCA([]byte(reply.CA))
		case errors.Is(attemptErr, pki.ErrWrongPin):
			return nil, exit.With(exit.Refused, fmt.Errorf("enrol at %s: %w; the token is for another cluster, or the connection is intercepted", token.URL(), pki.ErrWrongPin))
		case users.AsRefusal(attemptErr).Reason == users.KeyUsed:
			key, err = ReplaceKey(file)
			continue
		case users.AsRefusal(attemptErr).Reason == users.Unavailable:
			waiting(attemptErr)
			delay := backoff.After(failures, 200*time.Millisecond, 10*time.Second)
			if ctxtime.Sleep(ctx, delay/2+rand.N(delay/2)) {
				continue
			} else if errors.Is(ctx.Err(), context.Canceled) {
				return nil, exit.With(exit.Interrupted, errors.New("interrupted; run the same command again to finish enrolling"))
			}
			attemptErr = fmt.Errorf("%w; check that a majority of the nodes is up and reachable, and run the same command again", attemptErr)
		}
		return nil, exit.With(ExitCode(attemptErr), fmt.Errorf("enrol at %s: %w", token.URL(), attemptErr))
	}
	return nil, exit.With(exit.Usage, fmt.Errorf("prepare the user's key: %w", err))
}

// request makes one attempt. It sends the token's secret only to a server that matches the pin.
func request(ctx context.Context, token users.Token, key Key, name string) (users.Enrolled, error) {
	nc, err := network.ConnectNATS(token.URL(), nats.Name(users.EnrolConnection), nats.Secure(token.Pin.ClientTLS()),
		nats.Nkey(key.Public, key.Sign), nats.CustomInboxPrefix(users.EnrolInbox(key.Public)), nats.NoReconnect(),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})) // the default handler prints
	if err != nil {
		return users.Enrolled{}, err
	}
	defer nc.Close()
	return users.Request[users.Enrolled](ctx, nc, users.Subject(users.OpEnrol, key.Public), users.EnrolRequest{Secret: token.Secret[:], Name: name})
}

// ExitCode returns a command's exit code for an error from a node.
func ExitCode(err error) int {
	reason := users.AsRefusal(err).Reason
	if reason == users.Unavailable {
		return exit.Unavailable
	}
	if reason == users.Exists {
		return exit.Conflict
	}
	return exit.Refused
}
