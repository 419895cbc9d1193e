package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
)

// This file is the callers' side of the comparison with workerd: a JavaScript counter over HTTP.

var (
	ownCounters = workload{name: "own keys", callers: callers, do: (*caller).incrementOwn, summarize: rate, detailed: true}
	oneCounter  = workload{name: "one key", callers: callers, do: (*caller).incrementShared, summarize: rate, detailed: true}
)

func (c *caller) incrementOwn(ctx context.Context) error {
	return c.counters.increment(ctx, c.ownRecord())
}

func (c *caller) incrementShared(ctx context.Context) error {
	return c.counters.increment(ctx, sharedRecord)
}

// counterClient calls the counter of Muster or workerd. It must be the only writer, so all callers
// share one.
type counterClient struct {
	http       *http.Client
	url, token string

	mu    sync.Mutex
	acked map[string]int // number of acknowledged increments by key
}

// newCounterClient returns a client that keeps a connection open for each caller.
func newCounterClient(a access) *counterClient {
	transport := &http.Transport{MaxConnsPerHost: callers, MaxIdleConnsPerHost: callers, DisableCompression: true}
	return &counterClient{http: &http.Client{Transport: transport}, url: a.Ingress, token: a.Token, acked: map[string]int{}}
}

// add adds by to a counter and returns its new value.
func (c *counterClient) add(ctx context.Context, key string, by int) (int, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url+"/counter/add/"+key, strings.NewReader(`{"by":`+strconv.Itoa(by)+`}`))
	if err != nil {
		return 0, err
	}
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err
	}
	if resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("add to counter %s: %s: %s", key, resp.Status, body)
	}
	var reply struct{ Value int }
	err = json.Unmarshal(body, &reply)
	return reply.Value, err
}

func (c *counterClient) increment(ctx context.Context, key string) error {
	if _, err := c.add(ctx, key, 1); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acked[key]++
	return nil
}

// check returns an error unless every counter equals its number of acknowledged increments. It
// reads a counter by adding 0.
func (c *counterClient) check(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var errs []error
	for key, acked := range c.acked {
		value, err := c.add(ctx, key, 0)
		if err != nil {
			return err
		}
		if value != acked {
			errs = append(errs, fmt.Errorf("counter %s is %d, but %d increments were acknowledged", key, value, acked))
		}
	}
	return errors.Join(errs...)
}
