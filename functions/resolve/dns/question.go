package dns

import (
	"context"
	"slices"
	"strings"
	"time"

	mdns "github.com/miekg/dns"

	"muster/internal/ctxtime"
)

// This file resolves a single DNS question, that is, one name and record type. It implements the
// per-question rate limit, the reply cache, server failover and the TCP and EDNS fallbacks.
//
// The client looks up a service's backends with an SRV query, followed by address queries for its
// targets. A reply is the outcome of a query, including a failure. After the fallbacks, its kind is
// found (it has records), absent (NXDOMAIN or NODATA) or failed.

// queryInterval is the minimum time between two queries for one question, measured from the end of
// one send to the start of the next. The package guarantees at least one second. The extra 100 ms
// keep two queries a second apart even at a server that reads the first one late.
const queryInterval = 1100 * time.Millisecond

// rateLimitDelay returns how long to wait at time now if the last query was sent at time sent.
// The zero time, which stands for no earlier query, is so far in the past that the delay is 0.
func rateLimitDelay(sent, now time.Time) time.Duration {
	return min(queryInterval, max(0, queryInterval-now.Sub(sent)))
}

// rememberTCP is how long queries go directly over TCP after a server has truncated a UDP reply.
// Trying UDP first would cost an extra query and an extra queryInterval every time.
const rememberTCP = 10 * time.Minute

// srvCacheTime is how long an SRV reply is reused for other callers. It is less than queryInterval,
// so the cache never suppresses a query that the rate limit would allow.
const srvCacheTime = time.Second

// timeoutCacheTime is how long an address query is not repeated after it has timed out. The lookup
// of a service waits for all its address queries, so each timeout delays the whole result. If two
// lookups in a row were delayed, a result with a TTL of 1 s would become stale.
const timeoutCacheTime = 4 * time.Second

// key identifies a question. The name is in canonical form: absolute and lower case.
type key struct {
	name  string
	qtype uint16
}

// question is the client's state for one name and record type, across all servers.
type question struct {
	refs int // callers between acquire and release; guarded by Client.mu

	lock     chan struct{}          // cancelable mutex, held while querying; guards the fields below
	lastSent time.Time              // when a query was last sent to any server
	cache    map[string]cachedReply // by space-separated server list
	tcpUntil map[string]time.Time   // by server: use TCP until this time
	noEDNS   map[string]bool        // by server: omit EDNS until a query fails
}

// cachedReply is the latest reply to a question.
type cachedReply struct {
	reply reply
	until time.Time // the reply is reused without a query until this time
}

// acquire returns the state for k, creating it if needed, and protects it from sweep until release.
func (c *Client) acquire(k key, now time.Time) *question {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sweep(now)
	q := c.questions[k]
	if q == nil {
		q = &question{lock: make(chan struct{}, 1), cache: map[string]cachedReply{}, tcpUntil: map[string]time.Time{}, noEDNS: map[string]bool{}}
		c.questions[k] = q
	}
	q.refs++
	return q
}

func (c *Client) release(q *question) {
	c.mu.Lock()
	q.refs--
	c.mu.Unlock()
}

// sweep removes the questions that no caller has acquired and whose cached replies have certainly
// expired. It also clears c.preferred, which holds the server of each list that last replied and is
// therefore tried first. That lets a list's first server be used again after an outage. sweep runs
// at most once a minute. c.mu must be held.
func (c *Client) sweep(now time.Time) {
	if now.Sub(c.lastSweep) < time.Minute {
		return
	}
	c.lastSweep = now
	clear(c.preferred)
	for k, q := range c.questions {
		if q.refs == 0 && now.Sub(q.lastSent) > 2*maxTTL {
			delete(c.questions, k)
		}
	}
}

// resolve resolves a question. If a server returns only a CNAME, as non-recursive servers do,
// resolve follows the alias with further queries.
func (c *Client) resolve(ctx context.Context, k key, servers []string) reply {
	r := c.cachedQuery(ctx, k, servers)
	for aliases := 1; r.aliasTarget != "" && r.aliasTarget != k.name && aliases <= maxAliases; aliases++ {
		ttl := r.ttl
		r = c.cachedQuery(ctx, key{r.aliasTarget, k.qtype}, servers)
		r.ttl = min(r.ttl, ttl)
	}
	return r
}

// cachedQuery returns the cached reply to a question if it is still valid, and queries the servers
// otherwise. A caller that had to wait for a concurrent query uses that query's reply, even a
// failure, because the reply is newer than the call.
func (c *Client) cachedQuery(ctx context.Context, k key, servers []string) reply {
	calledAt := time.Now()
	q := c.acquire(k, calledAt)
	defer c.release(q)
	select {
	case q.lock <- struct{}{}:
		defer func() { <-q.lock }()
	case <-ctx.Done():
		return abortedReply()
	}
	list := strings.Join(servers, " ")
	if cached, ok := q.cache[list]; ok && (cached.reply.arrivedAt.After(calledAt) || time.Now().Before(cached.until)) {
		return cached.reply
	}
	r := c.queryServers(ctx, q, k, servers, list)
	if !r.aborted {
		q.cache[list] = cachedReply{r, r.cacheUntil(k.qtype)}
	}
	return r
}

// cacheUntil returns until when reply r may be reused, or zero if it may not. SRV replies are
// cached only briefly, because the user of the Client already schedules its lookups by TTL.
// Negative SRV replies are not cached, because that user treats a service as empty only after two
// separate queries have said so.
func (r reply) cacheUntil(qtype uint16) time.Time {
	switch {
	case r.kind == found && qtype == mdns.TypeSRV:
		return r.arrivedAt.Add(srvCacheTime)
	case r.kind == found:
		// Expire the entry one second (minTTL) before its TTL, but cache it for at least a second.
		// A caller that received a nearly expired reply would have to query again immediately.
		return r.arrivedAt.Add(max(minTTL, clampTTL(r.ttl, maxTTL)-minTTL))
	case r.kind == absent && qtype != mdns.TypeSRV:
		return r.arrivedAt.Add(clampTTL(r.ttl, maxEmptyTTL))
	case r.timedOut && qtype != mdns.TypeSRV:
		return r.arrivedAt.Add(timeoutCacheTime)
	}
	return time.Time{}
}

// queryServers tries the servers in turn until one answers. If there is only one server and it
// times out, it is tried a second time, because one lost packet is not an outage. list is the
// space-separated form of servers.
func (c *Client) queryServers(ctx context.Context, q *question, k key, servers []string, list string) reply {
	var (
		reasons  []string
		timedOut = false
		alias    reply // the last failed reply that ended in a CNAME, for resolve to follow
	)
	order := c.serverOrder(servers, list)
	for i := 0; i < len(order); i++ {
		r := c.queryServer(ctx, q, k, order[i])
		if r.kind != failed {
			c.setPreferred(order[i], list)
			return r
		}
		if r.aborted {
			if len(reasons) == 0 {
				return r
			}
			break // The failures of the earlier servers are more informative.
		}
		timedOut = timedOut || r.timedOut
		if r.aliasTarget != "" {
			alias = r
		}
		if !slices.Contains(reasons, r.reason) {
			reasons = append(reasons, r.reason)
		}
		if r.timedOut && i == 0 && len(servers) == 1 {
			order = []string{order[0], order[0]}
		}
	}
	r := failedf("%s", strings.Join(reasons, "; "))
	r.arrivedAt, r.timedOut, r.aliasTarget, r.ttl = time.Now(), timedOut, alias.aliasTarget, alias.ttl
	return r
}

// queryServer queries one server. It retries over TCP if the reply is truncated, and without EDNS
// if the server does not support EDNS.
func (c *Client) queryServer(ctx context.Context, q *question, k key, server string) reply {
	for {
		tcp, network := time.Now().Before(q.tcpUntil[server]), "udp"
		if tcp {
			network = "tcp"
		}
		r := c.send(ctx, q, newQuery(k, !q.noEDNS[server]), network, server)
		switch {
		case r.kind == ednsUnsupported: // This cannot loop: it occurs only for queries with EDNS.
			q.noEDNS[server] = true
			continue
		case r.kind == truncated && !tcp:
			q.tcpUntil[server] = time.Now().Add(rememberTCP)
			continue
		case r.kind == truncated:
			r = failedf("truncated answer over TCP from %s", server)
		}
		if r.kind == failed {
			// The reply may have shrunk or the server may have been replaced, so start with UDP and
			// EDNS again next time.
			delete(q.tcpUntil, server)
			delete(q.noEDNS, server)
		}
		return r
	}
}

// send waits for the rate limit and a free socket, sends one query and parses the reply.
func (c *Client) send(ctx context.Context, q *question, query *mdns.Msg, network, server string) reply {
	if !ctxtime.Sleep(ctx, rateLimitDelay(q.lastSent, time.Now())) {
		return abortedReply()
	}
	select {
	case c.slots <- struct{}{}:
		defer func() { <-c.slots }()
	case <-ctx.Done():
		return abortedReply()
	}
	packet, err := query.Pack()
	if err != nil {
		return failedf("cannot encode the query")
	}
	var got reply
	ignored := 0 // packets that were malformed or not a reply to this query
	queryCtx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	if c.maySend != nil && !c.maySend() {
		return abortedReply()
	}
	sent, err := c.exchange(queryCtx, network, server, packet, func(p []byte) bool {
		got = parseReply(query, p)
		if got.kind == unrelated {
			ignored++
		}
		return got.kind != unrelated
	})
	if !sent.IsZero() {
		q.lastSent = sent
	}
	if err != nil || got.kind == 0 || got.kind == unrelated { // kind 0: no packet arrived
		if ctx.Err() != nil {
			return abortedReply()
		}
		return transportFailure(err, network, server, c.timeout, ignored)
	}
	got.arrivedAt = time.Now()
	if got.kind == failed {
		got.reason += " from " + server
	}
	return got
}
