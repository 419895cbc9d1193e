package resolve_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"

	"muster/client"
	"muster/functions/resolve"
	"muster/functions/resolve/zone"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// BenchmarkDNS has 16 clients query over UDP for the SRV records of three backends with leases. It
// measures a replica, a replica without NATS, and the DNS library alone, which returns one constant
// record.
func BenchmarkDNS(b *testing.B) {
	must := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(err)
	constant, err := dns.NewRR("web.muster. 5 IN SRV 0 0 80 w1.web.muster.")
	must(err)
	plain := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		_ = w.WriteMsg((&dns.Msg{Answer: []dns.RR{constant}}).SetReply(q))
	})}
	go func() { _ = plain.ActivateAndServe() }()
	defer conn.Close()

	n, log := natstest.Start(b), slog.New(slog.DiscardHandler)
	bus, err := runtime.Connect(runtime.Options{Dial: runtime.URL(n.URL()), Replicas: 1, Log: log})
	must(err)
	defer bus.Close(context.Background())
	ours, err := zone.Listen("127.0.0.1:0", "muster.")
	must(err)
	service, err := bus.Serve(b.Context(), resolve.New(resolve.Deps{Bus: bus, NewID: uuid.NewString, Log: log, DNS: ours}), prometheus.NewRegistry())
	must(err)
	defer func() { _ = bus.Stop(context.Background(), service) }()
	calls := client.Resolve(bus.Conn())
	natstest.Eventually(b, time.Minute, "three backends are seen", func() bool {
		for i := range 3 {
			_, _ = calls.Register(b.Context(), "web", fmt.Sprint("w", i), wire.Register{Address: fmt.Sprintf("10.0.0.%d:80", i+1), TTL: "1h"})
		}
		a, err := calls.Lookup(b.Context(), "web", wire.Lookup{})
		return err == nil && len(a.Backends) == 3
	})
	b.Run("constant", func(b *testing.B) { hammer(b, conn.LocalAddr().String(), 1) })
	b.Run("fresh", func(b *testing.B) { hammer(b, ours.Addr(), 3) })
	n.Stop()
	b.Run("away", func(b *testing.B) { hammer(b, ours.Addr(), 3) })
}

// hammer sends b.N SRV queries to addr from concurrent clients, and expects the given number of
// records in each answer.
func hammer(b *testing.B, addr string, records byte) {
	const clients = 16
	query, err := new(dns.Msg).SetQuestion("web.muster.", dns.TypeSRV).SetEdns0(1232, false).Pack()
	if err != nil {
		b.Fatal(err)
	}
	took := make([]time.Duration, b.N)
	var wg sync.WaitGroup
	for c := range clients {
		wg.Go(func() {
			conn, err := net.Dial("udp", addr)
			if err != nil {
				b.Error(err)
				return
			}
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(time.Minute))
			reply := make([]byte, 1232)
			for i := c; i < b.N; i += clients {
				sent := time.Now()
				_, _ = conn.Write(query)
				if _, err := conn.Read(reply); err != nil || reply[7] != records {
					b.Errorf("%d records: %v", reply[7], err)
					return
				}
				took[i] = time.Since(sent)
			}
		})
	}
	wg.Wait()
	b.StopTimer()
	slices.Sort(took)
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "answers/s")
	b.ReportMetric(took[b.N*99/100].Seconds()*1000, "p99-ms")
}
