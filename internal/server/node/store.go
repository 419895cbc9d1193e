package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"muster/internal/exit"
	"muster/internal/server/backup"
	"muster/internal/server/pki"
	"muster/internal/server/role"
	"muster/runtime/disk"
)

// Files in a node's store.
const (
	manifestFile = "server.json"
	secretFile   = "secret"
	adminFile    = "admin.json" // a NATS context, with admin.nk and admin.crt
	dataDir      = "data"       // JetStream's files, and the copy of the users log
)

// manifest records which node a store belongs to. NATS does not check this itself: a single
// server's store that is started in a cluster loses every stream.
type manifest struct {
	Host     string   `json:"host"`
	Nodes    []string `json:"nodes"`
	Pin      pki.Pin  `json:"pin"`
	Restored string   `json:"restored,omitzero"` // ID of the backup that the cluster began with
	// FormerHosts are a single node's earlier values of --host, which its users may still have.
	FormerHosts []string `json:"former_hosts,omitempty"`
	// MaxFileStore is the flag of the last start, or 0 if an older release made it.
	MaxFileStore int64 `json:"max_file_store,omitzero"`

	// Initialized is false until the node has joined a cluster that is set up. Until then the store
	// holds nothing of value, and a start with corrected flags empties it.
	Initialized bool `json:"initialized"`
}

// conflict explains why a store with manifest m cannot be started as want, or returns nil. A single
// node may change its address.
func (m manifest) conflict(want manifest) error {
	const resize = "to change the nodes, take a backup and restore it into empty stores"
	switch {
	case len(m.Nodes) == 1 && len(want.Nodes) > 1:
		return errors.New("it belongs to a single node, so omit --peers; " + resize)
	case len(m.Nodes) > 1 && !slices.Equal(m.Nodes, want.Nodes):
		return fmt.Errorf("it belongs to a cluster with --peers %s; %s", strings.Join(m.Nodes, ","), resize)
	case len(m.Nodes) > 1 && m.Host != want.Host:
		return fmt.Errorf("it belongs to the node with --host %s", m.Host)
	case m.Pin != want.Pin:
		return errors.New("it was created with another secret; correct or omit --secret-file")
	case want.Restored != "" && want.Restored != m.Restored:
		return errors.New("it already holds data; --restore needs an empty directory")
	}
	return nil
}

// store is a node's locked directory.
type store struct {
	dir      string
	lock     io.Closer
	secret   pki.Secret
	ca       *pki.CA
	manifest manifest
}

func (s *store) path(name string) string { return filepath.Join(s.dir, name) }

// streams locates the functions' streams.
func (s *store) streams() backup.Store {
	return backup.Store{Dir: s.path(dataDir), Account: role.AccountInside}
}

// openStore locks and prepares the store. If the configuration does not fit the store, it changes
// nothing, and does not even create the directory.
func openStore(c Config) (*store, error) {
	s := &store{dir: c.Store}
	_, err := s.inspect(c)
	if errors.Is(err, syscall.EIO) {
		return nil, err // not a usage error, after which systemd would not restart the node
	} else if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	if s.lock, err = disk.Lock(c.Store); errors.Is(err, disk.ErrLocked) {
		return nil, fmt.Errorf("store %s is in use by another process; stop it, or choose another directory", c.Store)
	} else if err != nil {
		return nil, fmt.Errorf("lock store %s: %w", c.Store, err)
	}
	isStale, err := s.inspect(c) // again, because another process may have held the lock
	if err == nil && isStale {
		err = os.RemoveAll(s.path(dataDir))
	}
	if err == nil && !s.manifest.Initialized {
		err = errors.Join(s.streams().RemoveUnfinished(), disk.Replace(s.path(secretFile), s.secret.Text()))
	}
	if err == nil {
		err = s.saveManifest()
	}
	if err == nil {
		err = os.MkdirAll(s.path(dataDir), 0o700)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("prepare store %s: %w", c.Store, err), s.lock.Close())
	}
	return s, nil
}

// inspect checks c against the store's files, and sets s.secret, s.ca and s.manifest. isStale means that the
// store has files from an unfinished setup with other flags.
func (s *store) inspect(c Config) (isStale bool, err error) {
	old, err := s.readManifest()
	if err != nil {
		return false, err
	}
	if s.secret, err = s.chooseSecret(c, old.Initialized); err != nil {
		return false, err
	}
	if s.ca, err = s.secret.CA(); err != nil {
		return false, err
	}
	s.manifest = manifest{Host: c.self().String(), Nodes: c.addresses(), Pin: s.ca.Pin()}
	if !old.Initialized {
		if b := c.Restore; b != nil {
			if err := b.Unlock(s.secret, c.OldSecret, c.DropUsers); err != nil {
				return false, err
			}
			if err := b.Sizes().Check(c.MaxFileStore); err != nil {
				return false, fmt.Errorf("the backup %w", err)
			}
		}
		return old.Nodes != nil && old.conflict(s.manifest) != nil, nil
	}
	if c.Restore != nil {
		s.manifest.Restored = c.Restore.ID
	}
	if err := old.conflict(s.manifest); err != nil {
		return false, fmt.Errorf("cannot use store %s: %w", s.dir, err)
	}
	if _, err := os.Stat(s.path(dataDir)); err != nil {
		return false, fmt.Errorf("store %s has lost its data: %w; mount or restore that directory, or to start without data, remove %s", s.dir, err, s.path(manifestFile))
	}
	if former, err := ParseAddress(old.Host); err == nil && former.Host != c.self().Host && !slices.Contains(old.FormerHosts, former.Host) {
		old.FormerHosts = append(old.FormerHosts, former.Host)
	}
	old.Host, old.Nodes = s.manifest.Host, s.manifest.Nodes
	s.manifest = old
	return false, nil
}

// readManifest returns the zero manifest for a new store.
func (s *store) readManifest() (m manifest, err error) {
	text, err := os.ReadFile(s.path(manifestFile))
	if errors.Is(err, fs.ErrNotExist) {
		for _, name := range []string{dataDir, "jetstream"} {
			if _, err := os.Stat(s.path(name)); err == nil {
				return m, fmt.Errorf("store %s has data but no %s, so it is not from muster server; choose an empty directory, and move the data with muster backup and --restore", s.dir, manifestFile)
			}
		}
		return m, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &m)
	}
	if err == nil && len(m.Nodes) == 0 {
		err = errors.New("it lists no nodes")
	}
	if err != nil {
		return m, fmt.Errorf("read %s: %w", s.path(manifestFile), err)
	}
	return m, nil
}

// chooseSecret returns the secret in --secret-file, or else the store's own. A new single node
// generates one.
func (s *store) chooseSecret(c Config, hasData bool) (secret pki.Secret, err error) {
	source, file := "--secret-file", c.SecretFile
	if file == "" {
		source, file = "the store's secret", s.path(secretFile)
	}
	secret, err = pki.ReadSecret(file)
	switch isNew := errors.Is(err, fs.ErrNotExist) && c.SecretFile == "" && !hasData; {
	case isNew && len(c.All) > 1:
		return secret, errors.New("--peers needs --secret-file, with the same secret on every node; create one with: muster server keygen > secret")
	case isNew:
		return pki.NewSecret(), nil
	case err != nil:
		return secret, fmt.Errorf("%s: %w", source, err)
	}
	return secret, nil
}

func (s *store) saveManifest() error {
	text, err := json.Marshal(s.manifest)
	if err != nil {
		return err
	}
	if old, err := os.ReadFile(s.path(manifestFile)); err == nil && bytes.Equal(bytes.TrimSpace(old), text) {
		return nil // a node must be able to start on a full disk
	}
	return disk.Replace(s.path(manifestFile), append(text, '\n'))
}
