package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"testing"
	"time"
)

func mustCA(t *testing.T, s Secret) *CA {
	t.Helper()
	ca, err := s.CA()
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

// handshake returns the errors of the client and the server.
func handshake(t *testing.T, client, server *tls.Config) (clientErr, serverErr error) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	done := make(chan error)
	go func() {
		b, err := listener.Accept()
		if err == nil {
			err = tls.Server(b, server).Handshake()
			b.Close()
		}
		done <- err
	}()
	a, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	conn := tls.Client(a, client)
	if clientErr = conn.Handshake(); clientErr == nil {
		_, _ = conn.Read(make([]byte, 1)) // until the server has closed the connection
	}
	a.Close()
	return clientErr, <-done
}

// Enrolled users and stores hold the pin, so the derivation must never change.
func TestCA_PinIsStable(t *testing.T) {
	if pin := mustCA(t, Secret{1, 2, 3}).Pin(); pin != "f00c5e44d35d4406643a26aecab3659d6817b3b8a232a4918813655a01d557d3" {
		t.Errorf("pin %s", pin)
	}
}

func TestNodeTLS_TrustsOnlyTheSameSecret(t *testing.T) {
	secret := NewSecret()
	first, second, foreign := mustCA(t, secret), mustCA(t, secret), mustCA(t, NewSecret())
	forClients, forRoutes := second.NodeTLS([]string{"n2"}, time.Now)
	for ca, isTrusted := range map[*CA]bool{first: true, foreign: false} {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(ca.PEM())
		if err, _ := handshake(t, &tls.Config{RootCAs: roots, ServerName: "n2"}, forClients); (err == nil) != isTrusted {
			t.Errorf("client with the CA (trusted: %t): %v", isTrusted, err)
		}
		_, route := ca.NodeTLS([]string{"n1"}, time.Now)
		route.InsecureSkipVerify = true // only the accepting node's check is under test
		if _, err := handshake(t, route, forRoutes); (err == nil) != isTrusted {
			t.Errorf("route (trusted: %t): %v", isTrusted, err)
		}
	}
	if _, err := handshake(t, first.Pin().ClientTLS(), forRoutes); err == nil {
		t.Error("a client without a certificate may open a route")
	}
}

func TestPin_ClientTLS(t *testing.T) {
	ca, foreign := mustCA(t, NewSecret()), mustCA(t, NewSecret())
	verify := func(leafOf, presented *CA) error {
		cert, err := leafOf.issue([]string{"n1"}, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		return ca.Pin().ClientTLS().VerifyConnection(tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert.Leaf, presented.cert}})
	}
	if err := verify(ca, ca); err != nil {
		t.Error(err)
	}
	if err := verify(foreign, foreign); !errors.Is(err, ErrWrongPin) {
		t.Errorf("another CA: %v", err)
	}
	if verify(foreign, ca) == nil {
		t.Error("presenting the pinned CA, which is public, is enough")
	}
}

func TestNodeTLS_Renews(t *testing.T) {
	now := time.Now()
	config, _ := mustCA(t, NewSecret()).NodeTLS([]string{"n1"}, func() time.Time { return now })
	var previous *tls.Certificate
	for _, step := range []struct {
		d       time.Duration
		renewed bool
	}{{0, true}, {time.Hour, false}, {renewAfter, true}, {400 * 24 * time.Hour, true}, {-200 * 24 * time.Hour, true}} {
		now = now.Add(step.d)
		cert, err := config.GetCertificate(nil)
		if err != nil || (cert != previous) != step.renewed || now.Before(cert.Leaf.NotBefore) || now.Add(certLifetime/2).After(cert.Leaf.NotAfter) {
			t.Fatalf("%+v: %v", step, err)
		}
		previous = cert
	}
}

func FuzzParseSecret(f *testing.F) {
	text := Secret{1}.Text()
	for _, seed := range [][]byte{text, append([]byte("\ufeff"), text...), text[:20], nil} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if s, err := ParseSecret(text); err == nil {
			if again, err := ParseSecret(s.Text()); err != nil || again != s {
				t.Errorf("the secret does not survive a round trip: %v", err)
			}
		}
	})
}
