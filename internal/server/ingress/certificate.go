package ingress

import (
	"crypto/tls"
	"log/slog"
	"sync"
	"time"

	"muster/internal/textfile"
)

// reloadInterval is how long a renewed certificate may go unnoticed.
const reloadInterval = 10 * time.Second

// LoadTLS returns a configuration that presents the certificate in two PEM files. It follows changes of
// the files, and keeps the last valid pair.
func LoadTLS(certFile, keyFile string, log *slog.Logger) (*tls.Config, error) {
	current, err := loadPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	loaded := time.Now()
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(loaded) >= reloadInterval {
			loaded = time.Now()
			if renewed, err := loadPair(certFile, keyFile); err != nil {
				log.Warn("the ingress keeps its previous certificate", "cause", err)
			} else {
				current = renewed
			}
		}
		return current, nil
	}}, nil
}

func loadPair(certFile, keyFile string) (*tls.Certificate, error) {
	cert, err := textfile.Read(certFile)
	if err != nil {
		return nil, err
	}
	key, err := textfile.Read(keyFile)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	return &pair, err
}
