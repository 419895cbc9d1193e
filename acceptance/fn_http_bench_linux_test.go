package acceptance

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	"muster/client"
)

// BenchmarkCounterOverHTTP compares the counter on muster server through the first node's ingress with
// the counter over NATS, with 64 callers of the role caller. In each round (-benchtime 5x), the cluster
// starts afresh. The metrics are medians.
//
// Both ways use TLS. Each HTTP caller keeps one connection and uses it directly, as wrk does, because
// the load shares the machine with the servers. The NATS callers share one connection.
func BenchmarkCounterOverHTTP(b *testing.B) {
	binary := buildCounter(b)
	for _, size := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", size), func(b *testing.B) {
			samples := map[string][]float64{}
			for b.Loop() {
				c := newServerCluster(b, size, nodePorts(b))
				for i := range size {
					c.start(i, "--ingress", "127.0.0.1:0", "--ingress-tls")
				}
				c.waitReady()
				replica, nc := startFunction(b, binary, "--context", c.login("function:counter")), c.connect(c.login("caller:counter:nats"))
				token, address := c.asAdmin("user", "add", "caller:counter:http", "--bearer"), strings.TrimPrefix(c.nodes[0].ingressURL(), "https://")
				for name, keys := range map[string]int{"many": 64, "one": 1} {
					var callers [64]*bufio.ReadWriter
					for i := range callers {
						conn := dialIngress(b, address, c.store(0)+"/admin.crt")
						callers[i] = bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn))
					}
					rates := measureInTurns(b, nc, [2]benchRequest{
						func(ctx context.Context, _ client.DeclareCalls, caller, _ int) error {
							_, err := client.Call[struct{}](ctx, nc, "counter", "add", fmt.Sprint("k", caller%keys), struct {
								By int `json:"by"`
							}{1})
							return err
						},
						func(_ context.Context, _ client.DeclareCalls, caller, _ int) error {
							return postAdd(callers[caller], token, caller%keys)
						},
					})
					for metric, value := range map[string]float64{"-nats/s": rates[0], "-http/s": rates[1], "-http-of-nats": rates[1] / rates[0]} {
						samples[name+metric] = append(samples[name+metric], value)
					}
				}
				nc.Close()
				for _, p := range append(c.nodes, replica) {
					p.signal(syscall.SIGKILL)
					p.waitExit(startLimit)
				}
			}
			for name, values := range samples {
				b.Logf("%s: %.2f", name, values)
				b.ReportMetric(slices.Sorted(slices.Values(values))[len(values)/2], name)
			}
		})
	}
}

func dialIngress(b *testing.B, address, caFile string) net.Conn {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(strings.Join(readLines(b, caFile), "\n")))
	conn, err := tls.Dial("tcp", address, &tls.Config{RootCAs: roots})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { conn.Close() })
	return conn
}

func postAdd(conn *bufio.ReadWriter, token string, key int) error {
	fmt.Fprintf(conn, "POST /counter/add/k%d HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\nContent-Length: 8\r\n\r\n{\"by\":1}", key, token)
	if err := conn.Flush(); err != nil {
		return err
	}
	response, err := http.ReadResponse(conn.Reader, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err = io.Copy(io.Discard, response.Body); err == nil && response.StatusCode != http.StatusOK {
		err = errors.New(response.Status)
	}
	return err
}
