package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"strconv"
	"sync"
	"time"

	"muster/internal/textfile"
)

// CA is a cluster's certificate authority. It uses ECDSA P-256, which every TLS client supports.
type CA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

const caName = "Muster cluster CA"

// CA returns the secret's CA. Its key, subject and validity depend only on the secret, so the CA
// certificates that different nodes derive are interchangeable.
func (s Secret) CA() (*CA, error) {
	var key *ecdsa.PrivateKey
	for attempt := 0; key == nil; attempt++ {
		scalar, err := hkdf.Key(sha256.New, s[:], nil, "muster CA "+strconv.Itoa(attempt), 32)
		if err != nil {
			return nil, fmt.Errorf("derive the CA's key: %w", err)
		}
		key, _ = ecdsa.ParseRawPrivateKey(elliptic.P256(), scalar) // about one value in 2³² is out of range
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: caName},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), // RFC 5280: no expiry
		KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
	}
	cert, err := sign(template, template, key, key)
	return &CA{cert, key}, err
}

func sign(template, issuer *x509.Certificate, key, issuerKey *ecdsa.PrivateKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, issuer, key.Public(), issuerKey)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of %s: %w", template.Subject.CommonName, err)
	}
	return x509.ParseCertificate(der)
}

// PEM returns the CA's certificate, as clients store it.
func (ca *CA) PEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.cert.Raw})
}

// Pin returns the CA's pin.
func (ca *CA) Pin() Pin { return pinOf(ca.cert) }

// Pin identifies a CA, and so a cluster. It is the SHA-256 of the CA's public key, in hexadecimal.
type Pin string

func pinOf(cert *x509.Certificate) Pin {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return Pin(hex.EncodeToString(sum[:]))
}

// ParsePin returns the pin of a certificate from [CA.PEM].
func ParsePin(text []byte) (Pin, error) {
	if block, _ := pem.Decode(textfile.TrimLines(text)); block != nil {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil && cert.Subject.CommonName == caName {
			return pinOf(cert), nil
		}
	}
	return "", errors.New("this is not the certificate of a cluster's CA")
}

// ErrWrongPin means that a server's certificate is not from the pinned CA.
var ErrWrongPin = errors.New("the server's certificate is not from the CA that the token pins")

// ClientTLS returns a TLS configuration for a client that knows only the pin. It accepts a server
// that presents the pinned CA and a certificate signed by it. The host name does not matter,
// because only nodes have such a certificate.
func (p Pin) ClientTLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, InsecureSkipVerify: true, //nolint:gosec // VerifyConnection verifies the server
		VerifyConnection: func(s tls.ConnectionState) error {
			chain := s.PeerCertificates
			if len(chain) != 2 || pinOf(chain[1]) != p {
				return ErrWrongPin
			}
			_, err := chain[0].Verify(x509.VerifyOptions{Roots: poolOf(chain[1])})
			return err
		},
	}
}

func poolOf(cert *x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return pool
}

// A node's certificate is valid from certLifetime before it was issued, to allow for wrong clocks,
// until certLifetime after. The node issues a new one after renewAfter.
const (
	certLifetime = 30 * 24 * time.Hour
	renewAfter   = 24 * time.Hour
)

// NodeTLS returns a node's TLS configurations for clients and for routes to other nodes. Their
// certificate lists hosts, and is renewed during a handshake when it is due.
func (ca *CA) NodeTLS(hosts []string, now func() time.Time) (clients, routes *tls.Config) {
	var mu sync.Mutex
	var current *tls.Certificate
	certificate := func() (_ *tls.Certificate, err error) {
		mu.Lock()
		defer mu.Unlock()
		if current == nil || now().Sub(current.Leaf.NotAfter.Add(-certLifetime)).Abs() > renewAfter {
			current, err = ca.issue(hosts, now())
		}
		return current, err
	}
	clients = &tls.Config{
		MinVersion:     tls.VersionTLS12,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return certificate() },
	}
	routes = clients.Clone()
	routes.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return certificate() }
	routes.ClientAuth, routes.ClientCAs, routes.RootCAs = tls.RequireAndVerifyClientCert, poolOf(ca.cert), poolOf(ca.cert)
	return clients, routes
}

func (ca *CA) issue(hosts []string, now time.Time) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate the node's key: %w", err)
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Muster node"}, NotBefore: now.Add(-certLifetime), NotAfter: now.Add(certLifetime),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	cert, err := sign(template, ca.cert, key, ca.key)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{cert.Raw, ca.cert.Raw}, PrivateKey: key, Leaf: cert}, nil
}
