package level

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"muster/internal/deployment"
	"muster/wire"
)

const (
	pingWait = 500 * time.Millisecond
	// settleTime is how long `muster serve` must see only current replicas. It has no list of them, and an
	// older one may be reconnecting or restarting.
	settleTime = 15 * time.Second
)

// survey returns what keeps the level from rising, or "".
func (k *keeper) survey(ctx context.Context) (obstacle string) {
	replicas, err := k.ping(ctx)

	var nodes []deployment.Answer
	if k.Nodes != nil {
		nodes = k.Nodes.Ask(ctx, deployment.Query{})
	}

	obstacle = obstacleAmong(nodes, replicas)
	if err != nil {
		obstacle = "the replicas cannot be listed: " + err.Error()
	}
	if obstacle != "" || k.Nodes != nil {
		k.clearSince = time.Time{}
		return obstacle
	}

	if link := k.Bus.Link(); k.clearSince.IsZero() || link != k.clearLink {
		k.clearSince, k.clearLink = time.Now(), link
	}
	if time.Since(k.clearSince) < settleTime {
		return fmt.Sprintf("it rises only once no older replica has been seen for %v", settleTime)
	}
	return ""
}

// ping returns the replicas of all built-in functions that answer within pingWait.
func (k *keeper) ping(ctx context.Context) (replicas []micro.Ping, err error) {
	var subjects []string
	for _, function := range k.Functions {
		subjects = append(subjects, wire.Ping(function))
	}

	nc := k.Bus.Conn()
	if err := checkPermitted(ctx, nc, subjects...); err != nil {
		return nil, err
	}

	replies, err := nc.SubscribeSync(nc.NewInbox())
	if err != nil {
		return nil, err
	}
	defer replies.Unsubscribe() //nolint:errcheck // fails only if the connection is closed

	for _, subject := range subjects {
		if err := nc.PublishRequest(subject, replies.Subject, nil); err != nil {
			return nil, err
		}
	}

	wait, cancel := context.WithTimeout(ctx, pingWait)
	defer cancel()
	for {
		m, err := replies.NextMsgWithContext(wait)
		switch {
		case errors.Is(err, nats.ErrNoResponders): // a function need not be served
			continue
		case errors.Is(err, context.DeadlineExceeded):
			return replicas, ctx.Err()
		case err != nil:
			return nil, err
		}

		var replica micro.Ping
		if json.Unmarshal(m.Data, &replica) == nil {
			replicas = append(replicas, replica)
		}
	}
}

// installationAge returns how long ago any replica first served here. Every release creates the stream of
// triggers when it starts.
func (k *keeper) installationAge(ctx context.Context) (age time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, k.Bus.Account().Link().Timeout()) // a new stream may never answer this request
	defer cancel()

	for _, stream := range []string{Stream, wire.StreamTriggers} {
		info, err := k.Bus.Account().Info(ctx, stream)
		if err != nil {
			return 0, err
		}
		if info != nil {
			age = max(age, info.TimeStamp.Sub(info.Created))
		}
	}
	return age, nil
}
