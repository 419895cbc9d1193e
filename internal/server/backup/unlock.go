package backup

import (
	"crypto/hmac"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"muster/internal/seal"
	"muster/internal/server/pki"
	"muster/internal/server/role"
	"muster/wire"
)

// This file holds the parts of a restore that need the cluster's secret.

var errEdited = errors.New("the backup was changed after it was written, so nothing was restored; use another copy, or another backup")

// Unlock checks the backup against the secret of the new cluster, and against that of the old one if
// old is not nil. With dropUsers, neither needs to be the backup's. Call it before [File.Restore].
func (f *File) Unlock(secret pki.Secret, old *pki.Secret, dropUsers bool) error {
	if f.Version >= formatSealed && f.Pin != "" && f.mac == nil {
		return errEdited
	}
	f.key = seal.NewKey(secret)
	isOwn, err := f.belongsTo(secret)
	f.SameSecret = isOwn
	isOld := false
	if err == nil && old != nil {
		f.oldKey = seal.NewKey(*old)
		isOld, err = f.belongsTo(*old)
	}
	switch hasSecret := f.Pin != "" || f.sealedWith != "" || f.mac != nil; {
	case err != nil:
		return err
	case old != nil && !isOld:
		return errors.New("--old-secret-file is not the secret of the backup's cluster; correct it, or omit it if that secret is lost")
	case hasSecret && !isOwn && !dropUsers && (f.Pin != "" || !isOld):
		return errors.New("the backup is of a cluster with another secret. Pass that secret with --secret-file; a node keeps it in the file secret in its store. " +
			"To replace it, add --drop-users, pass it with --old-secret-file unless it is lost, and enrol every user again")
	}
	return nil
}

// belongsTo reports whether the backup's cluster had the given secret, and if so checks its MAC.
func (f *File) belongsTo(secret pki.Secret) (bool, error) {
	ca, err := secret.CA()
	if err != nil {
		return false, err
	} else if f.Pin != ca.Pin() && (f.Pin != "" || f.sealedWith != seal.NewKey(secret).ID()) {
		return false, nil
	}
	if f.Authenticated = hmac.Equal(f.mac, secret.SignBackup(f.digest)); f.mac != nil && !f.Authenticated {
		return false, errEdited
	}
	return true, nil
}

// Warning returns what the operator must check if the backup is not authenticated, and otherwise "".
func (f *File) Warning(dropUsers bool) string {
	if f.Authenticated {
		return ""
	}
	const risk = ", so whoever could write to the file may have changed it"
	if f.mac != nil {
		return "The backup cannot be checked without its cluster's secret" + risk + "."
	} else if dropUsers {
		return "The backup is not authenticated" + risk + "."
	}
	var admins []string
	for _, u := range f.RestoredUsers() {
		if r, err := role.Parse(u.Role); err == nil && r.Kind == role.Admin && u.Revoked == nil {
			admins = append(admins, fmt.Sprintf("%s (key %.60q)", r, u.Key))
		}
	}
	if admins == nil {
		return "The backup is not authenticated" + risk + ". It has no admins besides those of the nodes."
	}
	return "The backup is not authenticated" + risk + ". Its admins, besides those of the nodes, are: " + strings.Join(admins, ", ")
}

// LostSecrets returns the names of the secrets whose newest value no known key opens. The restore keeps
// those values as they are.
func (f *File) LostSecrets() []string {
	lost := maps.Clone(f.newestKey)
	maps.DeleteFunc(lost, func(_, id string) bool { return id == "" || id == f.key.ID() || id == f.oldKey.ID() })
	return slices.Sorted(maps.Keys(lost))
}

var secretsPrefix = wire.KeySubject(wire.BucketSecrets, "")

// indexSecret notes which keys a message of the bucket of secrets needs.
func (f *File) indexSecret(m *message) {
	key, isSecret := strings.CutPrefix(m.Subject, secretsPrefix)
	switch name, _, isSealed := seal.ParseKey(key); {
	case !isSecret:
	case key == seal.Marker:
		f.sealedWith = string(m.Data)
	case len(m.Data) == 0: // a deletion, which counts only if it is of a whole secret
		delete(f.newestKey, key)
	case isSealed && wire.ValidName(name):
		f.newestKey[name] = seal.KeyID(m.Data)
	case wire.ValidName(name):
		f.newestKey[name] = ""
	}
}

// reseal seals the value in a message with the new cluster's key, so that no value reaches its disks in
// clear. It leaves every other message as it is.
func (f *File) reseal(m *message) {
	key, isSecret := strings.CutPrefix(m.Subject, secretsPrefix)
	if !isSecret || f.key == nil || len(m.Data) == 0 {
		return
	}
	switch name, version, isSealed := seal.ParseKey(key); {
	case key == seal.Marker:
		m.Data = []byte(f.key.ID())
	case isSealed:
		if value, err := f.oldKey.Open(key, m.Data); err == nil {
			m.Data = f.key.Seal(key, value)
		}
	case name != "" && f.SealsClear:
		key = seal.SealedKey(name, version)
		m.Subject, m.Data = secretsPrefix+key, f.key.Seal(key, m.Data)
	}
}
