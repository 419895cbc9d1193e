package serve

import (
	"crypto/tls"
	"testing"

	"muster/cmd/muster/cli"
)

func TestIngress_IsPlainOrWithoutTokensOnlyOnLoopback(t *testing.T) {
	user, node := &tls.Config{}, &tls.Config{}
	for address, isLoopback := range map[cli.Address]bool{
		"127.0.0.1:80": true, "[::1]:0": true, "localhost:80": true,
		":80": false, "0.0.0.0:80": false, "[::]:80": false, "192.0.2.1:80": false, "localhost.example.org:80": false,
	} {
		f := ingressFlags{Ingress: address}
		if got := f.chooseTLS(nil, node); isLoopback && got != nil || !isLoopback && got != node {
			t.Errorf("%s uses TLS: %t", address, got != nil)
		}
		if err := checkLocalIngress(address, nil); (err == nil) != isLoopback {
			t.Errorf("%s without tokens: %v", address, err)
		}
		if f.chooseTLS(user, node) != user || (ingressFlags{Ingress: address, IngressTLS: true}).chooseTLS(nil, node) != node {
			t.Errorf("%s ignores the user's choice of a certificate", address)
		}
	}
}
