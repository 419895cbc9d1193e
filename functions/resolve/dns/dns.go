// Package dns is a DNS client that finds the backends of a service. It resolves the SRV records of
// a name, and then the AAAA and A records of their targets.
//
// Start with [Client.Ask], which resolves a name once. [Merge] fills in the previous addresses of
// targets that failed to resolve, and [Next] computes when to resolve the name again.
//
// The package guarantees that:
//
//   - A Client sends at most one query per second for each name and record type. The limit also
//     covers failover to another server, TCP retries and services that share a target. To keep
//     the limit across a deployment, only one of its Clients may send queries at any time.
//   - A failure is never reported as "no backends". Any reply that is not complete, trustworthy
//     and a match for the query results in [Failure].
//   - The same records give the same result, in whichever order the server lists them.
//
// DNSSEC is not validated, so the servers and the network path to them must be trusted. With the
// system's servers, the search list in resolv.conf applies. With explicit servers, names are
// absolute.
package dns

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	mdns "github.com/miekg/dns"
)

// Outcome classifies a [Result].
type Outcome int

// The outcomes of [Client.Ask]. Only the first three carry information about backends.
const (
	Answer  Outcome = iota + 1 // every SRV target has at least one address
	Partial                    // some target has no address; see Result.Gaps
	Empty                      // the service explicitly has no backends: the SRV target is "."
	Absent                     // NXDOMAIN or no SRV record; treat as Empty only if it occurs twice in a row
	Failure                    // SERVFAIL, REFUSED, timeout, malformed or truncated reply, or no server
)

func (o Outcome) String() string {
	if o < Answer || o > Failure {
		return "unknown"
	}
	return [...]string{Answer: "answer", Partial: "partial", Empty: "empty", Absent: "absent", Failure: "failure"}[o]
}

// Target is one backend: one address of one SRV target.
type Target struct {
	// Name is a valid Muster backend name that is unique among the targets of a result.
	Name string
	// Host is the host name and port of the SRV target, as in "web0.example.org:8080". [Merge]
	// identifies targets by Host, so callers must store it with the target.
	Host string
	// Address is the IP address and port, with an IPv6 address in brackets.
	Address          string
	Priority, Weight uint16
}

// Gap is an SRV target of which some or all addresses could not be resolved. [Merge] fills the gap
// with the target's previous addresses.
type Gap struct {
	Host             string // as in Target
	Priority, Weight uint16
	// Type is the record type, "AAAA" or "A", whose query failed while the other type returned
	// addresses. It is "" if the target has no address at all, whether or not a query failed.
	Type string
}

// Result is the result of one call to [Client.Ask].
type Result struct {
	Outcome Outcome
	Targets []Target // sorted by priority, then name
	Gaps    []Gap    // sorted by host
	// At is when the SRV reply arrived, or when a Failure was detected. The result's age counts
	// from At.
	At time.Time
	// TTL is how long the result is valid after At: the smallest TTL of its records, clamped to
	// between 1 s and 60 s. It is at most 5 s for Empty and Absent, and 0 for Failure.
	TTL time.Duration
	// Took is the time from At until Ask returned, which is spent resolving addresses. [Next]
	// subtracts it from the TTL.
	Took time.Duration
	// Reason describes any problem for operators, in at most 300 bytes of printable text. It is
	// empty for an Answer without gaps.
	Reason string
}

// Bounds to which the TTLs of records are clamped.
const (
	minTTL      = time.Second
	maxTTL      = time.Minute
	maxEmptyTTL = 5 * time.Second // for negative answers
)

// DefaultTimeout is the default timeout of one query. A backend list becomes stale shortly after
// its TTL, and this timeout leaves time to recover from one lost packet or dead server before then.
const DefaultTimeout = time.Second

// Config configures a [Client]. The zero value is ready to use.
type Config struct {
	// Timeout is how long one server may take for one query. 0 is DefaultTimeout.
	Timeout time.Duration
	// May is called immediately before each query is sent. If it returns false, the query is not
	// sent and fails. Callers that elect one process to send all queries use it to stop a process
	// that was paused and has lost its leadership in the meantime. A nil May allows all queries.
	May func() bool
	// ResolvConf is the file that names the system's servers. "" is /etc/resolv.conf.
	ResolvConf string
}

// Client sends DNS queries. Use one Client for all services of a process, because it enforces the
// rate limit and shares replies between services. It is safe for concurrent use and does not need
// to be closed.
type Client struct {
	timeout    time.Duration
	resolvConf string
	exchange   transport
	maySend    func() bool
	slots      chan struct{} // bounds how many sockets are open at once

	mu        sync.Mutex
	questions map[key]*question // rate limit and cached reply for each name and record type
	lastSweep time.Time         // when unused questions were last removed
	preferred map[string]string // the server that last replied, keyed by the space-separated server list
}

// maxSockets stays well below the usual limit of 1,024 open files.
const maxSockets = 256

// New returns a Client with the given configuration.
func New(cfg Config) *Client {
	if cfg.Timeout <= 0 {
		cfg.Timeout = DefaultTimeout
	}
	cfg.ResolvConf = cmp.Or(cfg.ResolvConf, "/etc/resolv.conf")
	return &Client{
		timeout: cfg.Timeout, resolvConf: cfg.ResolvConf, exchange: socketTransport, maySend: cfg.May, slots: make(chan struct{}, maxSockets),
		questions: map[key]*question{}, preferred: map[string]string{},
	}
}

// Ask resolves the backends of an SRV name once. It tries the servers (such as "[::1]:5353"; see
// [CheckServer]) in order until one answers, starting with the one that answered most recently. If
// servers is empty, Ask rereads resolv.conf and uses its servers, and applies its search list and
// ndots option to a name without a trailing dot.
//
// Ask may take several seconds because of the rate limit. If ctx is canceled, the result is a
// Failure. Calls for the same name share one reply if they are concurrent or follow within a
// second.
func (c *Client) Ask(ctx context.Context, name string, servers []string) Result {
	if err := CheckName(name); err != nil {
		return failure("the service's name is not a valid DNS name")
	}
	names := []string{mdns.CanonicalName(name)}
	if len(servers) == 0 {
		s := readResolvConf(c.resolvConf)
		if servers = s.servers; len(servers) == 0 {
			return failure("no DNS server is configured in " + c.resolvConf)
		}
		names = s.searchNames(name)
	}
	r := c.search(ctx, names, servers)
	r.Took = time.Since(r.At)
	return r
}

// resolveTargets resolves the targets of a successful SRV reply and builds the Result.
func (c *Client) resolveTargets(ctx context.Context, srv reply, servers []string) Result {
	hosts := srv.hosts()
	if len(hosts) == 0 {
		return Result{Outcome: Empty, At: srv.arrivedAt, TTL: clampTTL(srv.ttl, maxEmptyTTL), Reason: "the zone marks the service as unavailable (SRV target is a dot)"}
	}
	return buildResult(srv, c.resolveAddresses(ctx, srv, hosts, servers))
}

func failure(reason string) Result {
	return Result{Outcome: Failure, At: time.Now(), Reason: truncateReason(reason)}
}

// resolveAddresses resolves the AAAA and A records of all hosts concurrently.
//
// It sends no query for a host and record type that the SRV reply's additional section (glue)
// already covers. Glue comes from the same trusted server, and a server includes a record set
// either completely or not at all.
func (c *Client) resolveAddresses(ctx context.Context, srv reply, hosts []string, servers []string) map[key]reply {
	// Limit the wait, or one target that does not resolve could delay the whole result until it is
	// stale. If the first server does not answer, the rate limit allows a query to the second after
	// queryInterval (1.1 s), and that query gets half of the usual timeout.
	ctx, cancel := context.WithTimeout(ctx, queryInterval+c.timeout/2)
	defer cancel()
	var mu sync.Mutex
	replies := map[key]reply{}
	setReply := func(k key, r reply) {
		mu.Lock()
		defer mu.Unlock()
		replies[k] = r
	}
	var wg sync.WaitGroup
	for _, host := range hosts {
		for _, qtype := range addressTypes {
			k := key{host, qtype}
			if glue, ok := srv.glue[k]; ok {
				glue.arrivedAt = srv.arrivedAt
				setReply(k, glue)
			} else {
				wg.Go(func() { setReply(k, c.resolve(ctx, k, servers)) })
			}
		}
	}
	wg.Wait()
	return replies
}

// serverOrder rotates servers so that the one that answered most recently comes first. list is the
// key of servers in c.preferred.
func (c *Client) serverOrder(servers []string, list string) []string {
	c.mu.Lock()
	first := slices.Index(servers, c.preferred[list])
	c.mu.Unlock()
	if first <= 0 {
		return servers
	}
	return slices.Concat(servers[first:], servers[:first])
}

func (c *Client) setPreferred(server, list string) {
	c.mu.Lock()
	c.preferred[list] = server
	c.mu.Unlock()
}
