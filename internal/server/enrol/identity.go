// Package enrol redeems a token from `muster user add`, and saves the resulting user as a NATS
// context. Start with [Enrol].
package enrol

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	"github.com/nats-io/nkeys"

	"muster/internal/server/pki"
	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/internal/textfile"
	"muster/runtime/disk"
)

// Identity is an enrolled user. Its context NAME.json refers to the key in NAME.nk and the CA in
// NAME.crt.
type Identity struct {
	File    string    `json:"-"`
	Role    role.Role `json:"-"`
	TokenID string    `json:"token,omitzero"` // the token that it enrolled with
	users.Cluster
}

// contextFile is a NATS context, with an additional field that other tools ignore.
type contextFile struct {
	Description string `json:"description"`
	URL         string `json:"url"`
	NKey        string `json:"nkey"`
	CA          string `json:"ca"`
	InboxPrefix string `json:"inbox_prefix"`
	Muster      struct {
		Role string `json:"role"`
		Identity
	} `json:"muster"`
}

func keyFile(context string) string { return strings.TrimSuffix(context, ".json") + ".nk" }
func caFile(context string) string  { return strings.TrimSuffix(context, ".json") + ".crt" }

// Load reads the identity in a context file. It returns nil if the file does not exist.
func Load(file string) (*Identity, error) {
	text, err := textfile.Read(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil //nolint:nilnil // not enrolled
	} else if err != nil {
		return nil, err
	}
	var c contextFile
	if err = json.Unmarshal(text, &c); err == nil && c.Muster.Role == "" {
		err = c.rebuild(file)
	}
	if err == nil {
		c.Muster.Identity.Role, err = role.Parse(c.Muster.Role)
	}
	if err != nil {
		return nil, fmt.Errorf("%s is not the context of an enrolled user; move it away to enrol", file)
	}
	c.Muster.File = file
	return &c.Muster.Identity, nil
}

// rebuild derives the field Muster from the others, because the nats tool drops it when it edits a
// context. It fails for a context that is not from Muster.
func (c *contextFile) rebuild(file string) error {
	ca, err := textfile.Read(caFile(file))
	if err == nil {
		c.Muster.Pin, err = pki.ParsePin(ca)
	}
	if err != nil || filepath.Base(c.NKey) != filepath.Base(keyFile(file)) {
		return errors.Join(err, errors.New("the key or CA is not from Muster"))
	}
	for url := range strings.SplitSeq(c.URL, ",") {
		c.Muster.Nodes = append(c.Muster.Nodes, strings.TrimSpace(url[strings.LastIndexByte(url, '/')+1:]))
	}
	r, err := role.ParseInbox(c.InboxPrefix)
	c.Muster.Role = r.String()
	return err
}

// CheckFile returns an error if a context that is saved as file would not work in the nats tool, or
// would overwrite an unrelated certificate.
func CheckFile(file string) error {
	abs, err := filepath.Abs(file)
	if err != nil {
		return err
	} else if os.ExpandEnv(abs) != abs {
		return fmt.Errorf("the nats tool would take the $ in %s for a variable", abs)
	}
	ca, err := textfile.Read(caFile(file))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if _, err := pki.ParsePin(ca); err != nil {
		return fmt.Errorf("the cluster's CA would overwrite %s", caFile(file))
	}
	return nil
}

// Save writes the context, unless it is up to date. The context holds absolute paths, so it must be
// saved again after its directory has moved. Settings that were added to it, such as a proxy, are kept.
func (id Identity) Save() error {
	file, err := filepath.Abs(id.File)
	if err != nil {
		return err
	}
	c := contextFile{Description: "muster " + id.Role.User(), URL: id.URL(), NKey: keyFile(file), CA: caFile(file), InboxPrefix: id.Role.Inbox()}
	c.Muster.Role, c.Muster.Identity = id.Role.String(), id
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	var old, fields map[string]any
	if saved, err := textfile.Read(file); err == nil {
		_ = json.Unmarshal(saved, &old) // a damaged context is replaced
	}
	fields = maps.Clone(old)
	maps.DeleteFunc(fields, func(name string, value any) bool { // these would take precedence over the key
		return value != "" && (name == "user" || name == "creds" || name == "nsc")
	})
	if err := json.Unmarshal(text, &fields); err != nil || reflect.DeepEqual(old, fields) {
		return err
	}
	if text, err = json.MarshalIndent(fields, "", "  "); err != nil {
		return err
	}
	return disk.Replace(file, append(text, '\n'))
}

// SaveWithCA writes the CA's certificate, unless it is there already, and then the context.
func (id Identity) SaveWithCA(pem []byte) error {
	if saved, _ := Load(id.File); saved == nil || saved.Pin != id.Pin || !exists(caFile(id.File)) {
		if err := disk.Replace(caFile(id.File), pem); err != nil {
			return err
		}
	}
	return id.Save()
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// Key is a user's private key with its public key.
type Key struct {
	nkeys.KeyPair
	Public string
}

// NewKey generates a key.
func NewKey() (k Key, err error) {
	if k.KeyPair, err = nkeys.CreateUser(); err == nil {
		k.Public, err = k.PublicKey()
	}
	return k, err
}

// LoadKey returns the key of a context. It calls ReplaceKey if there is none yet.
func LoadKey(context string) (k Key, err error) {
	seed, err := textfile.Read(keyFile(context))
	if errors.Is(err, fs.ErrNotExist) {
		return ReplaceKey(context)
	} else if err != nil {
		return k, err
	}
	if k.KeyPair, err = nkeys.ParseDecoratedUserNKey(textfile.TrimLines(seed)); err != nil {
		return k, fmt.Errorf("%s does not hold a user's key; move it away to enrol", keyFile(context))
	}
	k.Public, err = k.PublicKey()
	return k, err
}

// ReplaceKey generates and saves the key of a context.
func ReplaceKey(context string) (Key, error) {
	k, err := NewKey()
	if err != nil {
		return k, err
	}
	seed, err := k.Seed()
	if err != nil {
		return k, err
	}
	if err := os.MkdirAll(filepath.Dir(context), 0o700); err != nil {
		return k, err
	}
	return k, disk.Replace(keyFile(context), append(seed, '\n'))
}
