package perms

import (
	"os"
	"path/filepath"
	"testing"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
)

// A renewed certificate keeps its hosts without --host.
func TestCerts_RenewedForTheSameHosts(t *testing.T) {
	dir := t.TempDir()
	certs := func(args ...string) {
		t.Helper()
		if r := muster.Run(append([]string{"certs", dir}, args...)...); r.Code != cli.OK {
			t.Fatalf("%v: exit %d, %s", args, r.Code, r.Err)
		}
	}
	good := func(name string, hosts ...string) {
		t.Helper()
		cert, err := parseCert([]byte(clitest.Files(t, dir)[name+".crt"]))
		if err != nil {
			t.Fatal(err)
		}
		for _, host := range hosts {
			if err := cert.VerifyHostname(host); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if n := len(cert.DNSNames) + len(cert.IPAddresses); n != len(hosts) {
			t.Errorf("%s is for %d hosts, want %q", name, n, hosts)
		}
	}
	certs("--host", "10.0.0.1", "--host", "n1.example.org", "--host", "fd00::1")
	before := clitest.Files(t, dir)
	certs()
	good("server", "n1.example.org", "10.0.0.1", "fd00::1")
	if after := clitest.Files(t, dir); after["server.crt"] == before["server.crt"] || after["ca.crt"] != before["ca.crt"] || after["ca.key"] != before["ca.key"] {
		t.Error("want a new certificate from the same CA")
	}
	certs("--name", "other")
	good("other", "localhost", "127.0.0.1", "::1")
	certs("--host", "n2.example.org")
	good("server", "n2.example.org")
}

// If only one of the CA's two files exists, the command fails instead of creating a new CA.
func TestCerts_IncompleteCAIsNotReplaced(t *testing.T) {
	for _, lost := range []string{"ca.crt", "ca.key"} {
		dir := t.TempDir()
		if r := muster.Run("certs", dir); r.Code != cli.OK {
			t.Fatal(r.Err)
		}
		if err := os.Remove(filepath.Join(dir, lost)); err != nil {
			t.Fatal(err)
		}
		before := clitest.Files(t, dir)
		if r := muster.Run("certs", dir); r.Code == cli.OK || r.Err == "" {
			t.Errorf("without %s: exit %d, %s", lost, r.Code, r.Out)
		}
		for name, text := range clitest.Files(t, dir) {
			if before[name] != text {
				t.Errorf("without %s: %s was written", lost, name)
			}
		}
	}
}
