package perms

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/nats-io/nkeys"
)

// seedSuffix is the extension of a file that holds a private NATS key (an nkey seed).
const seedSuffix = ".nk"

// loadOrCreateKey reads the key in file. If the file does not exist, it generates a key with create
// and saves it there.
func loadOrCreateKey(file string, create func() (nkeys.KeyPair, error)) (nkeys.KeyPair, error) {
	seed, err := os.ReadFile(file)
	if err == nil {
		key, err := nkeys.FromSeed(bytes.TrimSpace(seed))
		if err != nil {
			return nil, fmt.Errorf("read key %s: %w", file, err)
		}
		return key, nil
	}
	if !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("read key: %w", err)
	}
	key, err := create()
	if err != nil {
		return nil, fmt.Errorf("generate key %s: %w", file, err)
	}
	if seed, err = key.Seed(); err != nil {
		return nil, fmt.Errorf("generate key %s: %w", file, err)
	}
	return key, writePrivateFile(file, append(seed, '\n'))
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
