package perms

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"muster/cmd/muster/cli"
	"muster/internal/textfile"
)

// Certs implements `muster certs`, which issues a TLS certificate for NATS servers from a private
// certificate authority (CA).
type Certs struct {
	Dir  string        `arg:"" help:"Directory for ca.crt, ca.key, server.crt and server.key."`
	Host []string      `placeholder:"HOST" help:"Host name or IP address of the server; repeatable. Defaults to the hosts of the existing certificate, or localhost, 127.0.0.1 and ::1."`
	Name string        `default:"server" placeholder:"NAME" help:"Base name of the server's certificate and key files (default ${default})."`
	For  time.Duration `default:"8760h" placeholder:"DURATION" help:"Validity period of the server certificate (default ${default}, a year)."`
}

// Help is printed by muster certs --help.
func (Certs) Help() string {
	return `If DIR has no certificate authority (CA), one is created that is valid for ten years. Every run issues a new server certificate. Do not copy ca.key to the servers. You can use your own CA instead: server certificates must then allow both server and client authentication, because the servers connect to each other.`
}

const caValidity = 10 * 365 * 24 * time.Hour

// Run issues a new server certificate and key. It creates the CA first if necessary.
func (c Certs) Run() error {
	if c.For <= 0 {
		return cli.Exit(cli.Usage, errors.New("--for must be greater than 0"))
	}
	if filepath.Base(c.Name) != c.Name || c.Name == "ca" || c.Name == "." || c.Name == ".." {
		return cli.Exit(cli.Usage, errors.New("--name must be a plain file name other than ca"))
	}
	if len(c.Host) == 0 {
		hosts, err := c.defaultHosts()
		if err != nil {
			return err
		}
		c.Host = hosts
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return fmt.Errorf("create the certificate directory: %w", err)
	}
	ca, caKey, err := c.loadOrCreateCA(time.Now())
	if err != nil {
		return err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return fmt.Errorf("generate key: %w", err)
	}
	cert := &x509.Certificate{
		Subject:     pkix.Name{CommonName: c.Host[0]},
		NotAfter:    time.Now().Add(c.For),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, host := range c.Host {
		if ip := net.ParseIP(host); ip != nil {
			cert.IPAddresses = append(cert.IPAddresses, ip)
		} else {
			cert.DNSNames = append(cert.DNSNames, host)
		}
	}
	return c.issue(c.Name, cert, ca, key, caKey)
}

// defaultHosts returns the hosts of the certificate being renewed, or the loopback hosts if there
// is no certificate yet.
func (c Certs) defaultHosts() ([]string, error) {
	file := filepath.Join(c.Dir, c.Name+".crt")
	certPEM, err := textfile.Read(file)
	if errors.Is(err, os.ErrNotExist) {
		return []string{"localhost", "127.0.0.1", "::1"}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the existing certificate: %w", err)
	}
	cert, err := parseCert(certPEM)
	if err != nil {
		return nil, fmt.Errorf("cannot read the hosts of %s; set them with --host: %w", file, err)
	}
	hosts := cert.DNSNames
	for _, ip := range cert.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	if len(hosts) == 0 {
		return nil, cli.Exit(cli.Usage, fmt.Errorf("%s lists no hosts; set them with --host", file))
	}
	return hosts, nil
}

func parseCert(certPEM []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(certPEM)
	if block == nil {
		return nil, errors.New("no PEM block found")
	}
	return x509.ParseCertificate(block.Bytes)
}

// loadOrCreateCA returns the CA's certificate and key from c.Dir, and creates them if neither
// exists.
func (c Certs) loadOrCreateCA(now time.Time) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	certPEM, err := textfile.Read(filepath.Join(c.Dir, "ca.crt"))
	if errors.Is(err, os.ErrNotExist) {
		if exists(filepath.Join(c.Dir, "ca.key")) { // do not overwrite the key: clients and servers may still trust its CA
			return nil, nil, cli.Exit(cli.Usage, fmt.Errorf("%s has ca.key but no ca.crt; restore ca.crt from a server or client, or move ca.key away to create a new CA, which existing servers and clients will not trust", c.Dir))
		}
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return nil, nil, fmt.Errorf("generate key: %w", err)
		}
		ca := &x509.Certificate{
			Subject: pkix.Name{CommonName: "Muster NATS authority"}, NotAfter: now.Add(caValidity),
			KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		}
		return ca, key, c.issue("ca", ca, ca, key, key)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read the CA certificate: %w", err)
	}
	keyPEM, err := textfile.Read(filepath.Join(c.Dir, "ca.key"))
	if err != nil {
		return nil, nil, fmt.Errorf("read the CA key: %w", err)
	}
	ca, err := parseCert(certPEM)
	if err != nil {
		return nil, nil, fmt.Errorf("parse the CA certificate: %w", err)
	}
	keyBlock, _ := pem.Decode(keyPEM)
	if keyBlock == nil {
		return nil, nil, errors.New("ca.key contains no PEM block")
	}
	private, err := x509.ParsePKCS8PrivateKey(keyBlock.Bytes)
	if err != nil {
		return nil, nil, fmt.Errorf("parse the CA key: %w", err)
	}
	key, ok := private.(*ecdsa.PrivateKey)
	if !ok {
		return nil, nil, errors.New("ca.key is not an ECDSA key")
	}
	return ca, key, nil
}

// issue signs cert, which is for the public half of key, with the CA. It writes <name>.crt and
// <name>.key to c.Dir. Package x509 chooses a random serial number.
func (c Certs) issue(name string, cert, ca *x509.Certificate, key, caKey *ecdsa.PrivateKey) error {
	cert.NotBefore = time.Now().Add(-time.Hour) // allow for clock skew
	der, err := x509.CreateCertificate(rand.Reader, cert, ca, key.Public(), caKey)
	if err != nil {
		return fmt.Errorf("sign certificate: %w", err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return fmt.Errorf("encode key: %w", err)
	}
	if err := writePrivateFile(filepath.Join(c.Dir, name+".key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})); err != nil {
		return err
	}
	file := filepath.Join(c.Dir, name+".crt")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644); err != nil { //nolint:gosec // certificates are public
		return fmt.Errorf("write certificate: %w", err)
	}
	return nil
}
