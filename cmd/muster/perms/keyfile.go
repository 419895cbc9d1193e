package perms

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/nats-io/nkeys"

	"muster/internal/textfile"
)

// seedSuffix is the extension of a file that holds a private NATS key (an nkey seed).
const seedSuffix = ".nk"

// keyPair is a private key together with its public key.
type keyPair struct {
	nkeys.KeyPair // nil if only the public key is available
	public        string
}

// loadOrCreateKey reads the key in file. If the file does not exist, it first generates a key with
// create and saves it there.
func loadOrCreateKey(file string, create func() (nkeys.KeyPair, error)) (key keyPair, err error) {
	seed, err := textfile.Read(file)
	if errors.Is(err, os.ErrNotExist) {
		if seed, err = createKeyFile(file, create); err != nil {
			return key, err
		}
	} else if err != nil {
		return key, fmt.Errorf("read key: %w", err)
	}
	if key.KeyPair, err = nkeys.FromSeed(bytes.TrimSpace(seed)); err == nil {
		key.public, err = key.PublicKey()
	}
	if err != nil {
		return keyPair{}, fmt.Errorf("read key %s: %w", file, err)
	}
	return key, nil
}

// createKeyFile generates a key with create, saves it in file and returns its seed.
func createKeyFile(file string, create func() (nkeys.KeyPair, error)) (seed []byte, err error) {
	key, err := create()
	if err == nil {
		seed, err = key.Seed()
	}
	if err != nil {
		return nil, fmt.Errorf("generate key %s: %w", file, err)
	}
	return seed, writePrivateFile(file, append(seed, '\n'))
}

// writePrivateFile atomically replaces file with data, readable only by its owner.
func writePrivateFile(file string, data []byte) (err error) {
	f, err := os.CreateTemp(filepath.Dir(file), "."+filepath.Base(file)+"-") // with mode 0600
	if err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	_, err = f.Write(data)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), file)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", file, err), os.Remove(f.Name()))
	}
	return nil
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}
