package seal

import (
	"bytes"
	"encoding/hex"
	"errors"
	"testing"
)

func TestOpen_NeedsTheSameKeyAndPlace(t *testing.T) {
	key, place, value := NewKey([32]byte{1}), SealedKey("db", "v1"), []byte("hunter22")
	sealed := key.Seal(place, value)
	if got, err := key.Open(place, sealed); err != nil || !bytes.Equal(got, value) {
		t.Fatalf("opened %q, %v", got, err)
	}
	if bytes.Contains(sealed, value) || bytes.Equal(sealed, key.Seal(place, value)) {
		t.Errorf("the sealed value %x shows its text, or is the same twice", sealed)
	}
	for _, other := range []*Key{nil, NewKey([32]byte{2})} {
		if _, err := other.Open(place, sealed); !errors.Is(err, ErrOtherKey) {
			t.Errorf("with key %q: %v", other.ID(), err)
		}
	}
	if _, err := key.Open(SealedKey("web", "v1"), sealed); err == nil {
		t.Error("the value opens under another secret's name")
	}
	for i := range sealed {
		changed := bytes.Clone(sealed)
		changed[i] ^= 1
		for _, damaged := range [][]byte{changed, sealed[:i]} {
			if _, err := key.Open(place, damaged); err == nil {
				t.Errorf("%x opens", damaged)
			}
		}
	}
}

// Stored values must open in every later release.
func TestOpen_StoredFormat(t *testing.T) {
	sealed, _ := hex.DecodeString("01c5c6052ad16705ed05bc61b2f5587e73795dac6fbe3dc1fc0c4c7dfb535f0311778b1f485927211880f0c9b1")
	if got, err := NewKey([32]byte{1}).Open("_value.db.v1=sealed", sealed); err != nil || string(got) != "hunter22" {
		t.Errorf("opened %q, %v", got, err)
	}
}

func FuzzParseKey(f *testing.F) {
	for _, key := range []string{ClearKey("db", "v1"), SealedKey("db", "v1"), Marker, "db", "_value."} {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key string) {
		secret, version, isSealed := ParseKey(key)
		again := ClearKey(secret, version)
		if isSealed {
			again = SealedKey(secret, version)
		}
		if secret != "" && version != "" && again != key {
			t.Errorf("%q parses as %q", key, again)
		}
	})
}
