package ingress

import (
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/server/pki"
	"muster/runtime/natstest"
	"muster/runtime/payload"
)

func TestLimits_OversizedBodies(t *testing.T) {
	inWorld(t, true, func(w *world) {
		w.serveShop(func(m *nats.Msg) { _ = m.Respond([]byte("served")) })
		w.expect(200, "served", "POST /shop/buy/k", strings.Repeat(" ", payload.Max))
		defer w.takes(100 * time.Millisecond)() // for expectStored
		w.receive(w.connect(w.head("POST /shop/buy/k", async, "Content-Length: 262145")+"\r\n"), 413, `"limit":262144`)
		w.receive(w.connect(w.head("POST /shop/buy/k", async, "Content-Length: 1000000000", "Expect: 100-continue")+"\r\n"), 413, `"size":1000000000`)
		w.receive(w.connect(w.head("POST /shop/buy/k", async, "Transfer-Encoding: chunked")+"\r\nfffff\r\n"+strings.Repeat(" ", payload.Max+1)), 413, "TooLarge")
		w.receive(w.connect(w.request("POST /shop/buy/k", "", "X: "+strings.Repeat("x", 2*maxHeaderBytes))), 431, "")
		w.token = "wrong"
		w.receive(w.connect(w.head("POST /shop/buy/k", async, "Content-Length: 100")+"\r\n"), 401, "") // without waiting for the body
		w.expectStored()
	})
}

func TestLimits_SlowSenders(t *testing.T) {
	inWorld(t, true, func(w *world) {
		request := w.request("POST /shop/buy/k", `{"item":"a"}     `, async)
		headersDue, bodyDue := w.takes(headerTimeout), w.takes(readTimeout)
		slowHeaders, slowBody, silent := w.connect(request[:30]), w.connect(request[:len(request)-5]), w.connect("")
		w.receive(slowHeaders, 408, "the headers did not arrive")
		if text, err := io.ReadAll(silent); len(text) > 0 || err != nil {
			w.t.Errorf("a silent client got %q, %v", text, err)
		}
		headersDue()
		_, err := io.WriteString(slowBody, " ") // progress does not extend the limit
		must(w.t, err)
		w.receive(slowBody, 408, "the request did not arrive")
		bodyDue()

		cut := w.connect(request[:len(request)-5])
		must(w.t, cut.(interface{ CloseWrite() error }).CloseWrite())
		w.receive(cut, 400, "incomplete")
		w.expectStored()
	})
}

func TestLimits_Connections(t *testing.T) {
	inWorld(t, true, func(w *world) {
		w.serveShop(echo)
		request := w.request("POST /shop/buy/k", "")
		established := w.connect(request)
		w.receive(established, 200, "")
		for range maxConnections - 1 {
			w.connect("")
		}
		if h, _ := w.expect(503, "1024 connections", "POST /shop/buy/k", `{"item":"a"}`, async); h.Get("Retry-After") == "" {
			w.t.Errorf("the headers are %v", h)
		}
		w.expectStored()
		for range maxSurplus {
			w.connect("")
		}
		atOnce := w.takes(0)
		if text, _ := io.ReadAll(w.connect("")); len(text) > 0 {
			w.t.Errorf("a connection over both limits got %q", text)
		}
		atOnce()
		_, err := io.WriteString(established, request)
		must(w.t, err)
		w.receive(established, 200, "")
		natstest.Eventually(w.t, time.Minute, "the silent connections are closed", func() bool { return w.listener.open.Load() == 1 })
		w.expect(200, "", "POST /shop/buy/k", "")
	})
}

func TestShutdown_AnswersTheRequestsInProgress(t *testing.T) {
	inWorld(t, true, func(w *world) {
		w.serveShop(func(m *nats.Msg) { time.Sleep(2 * time.Second); echo(m) })
		upload := w.request("POST /shop/buy/k", `{"item":"a"}`, async, "Idempotency-Key: a")
		waiting, uploading := w.connect(w.request("POST /shop/buy/k", "")), w.connect(upload[:len(upload)-1])
		time.Sleep(time.Second)
		stopped := make(chan error)
		go func() { stopped <- w.Shutdown(w.t.Context()) }()
		w.receive(waiting, 200, "muster.shop.buy.k")
		_, err := io.WriteString(uploading, "}")
		must(w.t, err)
		w.receive(uploading, 202, "")
		must(w.t, <-stopped)
		w.expectStored(`shop.buy.k /http/caller.shop a {"item":"a"}`)
	})
}

// writeCertificate saves a certificate for localhost and its key in one file, and returns its issuer.
func writeCertificate(t *testing.T, file string) *x509.CertPool {
	ca, err := pki.NewSecret().CA()
	must(t, err)
	config, _ := ca.NodeTLS([]string{"localhost"}, time.Now)
	cert, err := config.GetCertificate(nil)
	must(t, err)
	key, err := x509.MarshalECPrivateKey(cert.PrivateKey.(*ecdsa.PrivateKey))
	must(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})
	must(t, os.WriteFile(file, append(text, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: key})...), 0o600))
	issuer := x509.NewCertPool()
	issuer.AppendCertsFromPEM(ca.PEM())
	return issuer
}

func TestTLS_FollowsARenewedCertificate(t *testing.T) {
	inWorld(t, true, func(w *world) {
		w.serveShop(echo)
		file := filepath.Join(w.t.TempDir(), "ingress.pem")
		issuer := writeCertificate(w.t, file)
		var err error
		w.config.TLS, err = LoadTLS(file, file, w.config.Log)
		must(w.t, err)
		w.listen()
		send := func(text string) net.Conn {
			w.t.Helper()
			c := tls.Client(w.connect(""), &tls.Config{ServerName: "localhost", RootCAs: issuer, NextProtos: []string{"h2", "http/1.1"}})
			_, err := io.WriteString(c, text)
			must(w.t, err)
			return c
		}
		request := w.request("POST /shop/buy/k", "")
		w.receive(send(request), 200, "muster.shop.buy.k")
		w.receive(send(request[:30]), 408, "the headers did not arrive")
		w.expect(400, "HTTPS", "POST /shop/buy/k", "")

		must(w.t, os.WriteFile(file, []byte("half written"), 0o600))
		time.Sleep(reloadInterval)
		w.receive(send(request), 200, "")
		issuer = writeCertificate(w.t, file)
		time.Sleep(reloadInterval)
		w.receive(send(request), 200, "")
	})
}
