package natstest

import (
	"fmt"
	"net/url"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
)

// serverCount returns the number of NATS servers behind the [Node] that [Start] and [Reserve] return.
// NATSTEST_SERVERS sets it for the whole test run, so that the same tests run unchanged against a
// single server and against a cluster.
//
// Each call reads the variable, because Go's test cache notices only what a running test reads.
func serverCount() int {
	text := os.Getenv("NATSTEST_SERVERS")
	if text == "" {
		return 1
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > 5 {
		panic(fmt.Sprintf("NATSTEST_SERVERS must be a number from 1 to 5, got %q", text))
	}
	return n
}

// reserveClusterAsNode returns a stopped Node that represents a cluster of size servers. The
// members start and stop together. They do not advertise each other, so a client always reconnects
// to the member whose URL it was given.
func reserveClusterAsNode(t testing.TB, size int, opts []Option) *Node {
	t.Helper()
	c := reserveCluster(t, size, append(opts[:len(opts):len(opts)], With(func(o *server.Options) {
		o.Cluster.NoAdvertise = true
	})))
	return &Node{t: t, name: "natstest", cluster: c}
}

// Copies returns the JetStream replica count that a test should use for streams and buckets at url.
// If url leads to a cluster that this package started, directly or through a [Proxy], the result is
// the larger of copies and the cluster's size. Otherwise it is copies. If a test calls Copies
// instead of hard-coding the count, its streams are replicated to every server when
// NATSTEST_SERVERS is set.
func Copies(url string, copies int) int {
	portsMu.Lock()
	defer portsMu.Unlock()
	if reservation := reservedPorts[parsePort(url)]; reservation != nil {
		return max(copies, reservation.clusterSize)
	}
	return copies
}

// inheritClusterSize makes [Copies] return the same result for a proxy's port as for the proxy's
// target URL.
func inheritClusterSize(port int, target string) {
	size := Copies(target, 0)
	portsMu.Lock()
	defer portsMu.Unlock()
	reservedPorts[port].clusterSize = size
}

// parsePort returns the port of the first URL in a comma-separated list, or 0 if it has no port.
func parsePort(urls string) int {
	urls, _, _ = strings.Cut(urls, ",")
	u, err := url.Parse(urls)
	if err != nil {
		return 0
	}
	port, err := strconv.Atoi(u.Port())
	if err != nil {
		return 0
	}
	return port
}
