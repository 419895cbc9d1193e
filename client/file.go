package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// FileCalls is the client of the file function, which stores the files that agents' configs name. A
// file is named by its SHA-256, in hexadecimal. Create one with [File].
type FileCalls struct{ f function }

// File returns a client of the file function that uses nc.
func File(nc *nats.Conn) FileCalls { return FileCalls{function{nc, wire.File}} }

// List returns one page of the stored files.
func (c FileCalls) List(ctx context.Context, page wire.Page) (*wire.Files, error) {
	return read[wire.Files](ctx, c.f, "list", page)
}

// Status returns a file's size, and how much of it is stored.
func (c FileCalls) Status(ctx context.Context, sha256 string) (*wire.FileStatus, error) {
	return read[wire.FileStatus](ctx, c.f, "status", nil, sha256)
}

// Begin starts or resumes an upload. Call [FileCalls.Put] until the reply is complete.
func (c FileCalls) Begin(ctx context.Context, sha256 string, body wire.FileBegin) (*wire.FileStatus, error) {
	return call[wire.FileStatus](ctx, c.f, "begin", body, sha256)
}

// Put uploads the [wire.FileChunk] bytes that follow [wire.FileStatus.Received], or the rest of the
// file. chunk is their index, in decimal. On a slow link, send them as parts of [wire.FilePart] bytes,
// named "3-0" to "3-7" for chunk 3. Put is idempotent.
func (c FileCalls) Put(ctx context.Context, sha256, chunk string, data wire.Raw) (*wire.FileStatus, error) {
	return call[wire.FileStatus](ctx, c.f, "put", data, sha256, chunk)
}

// Remove deletes a file. Unused files are also deleted by themselves, after a day.
func (c FileCalls) Remove(ctx context.Context, sha256 string, body wire.FileRemove) (*wire.FileRemoved, error) {
	return call[wire.FileRemoved](ctx, c.f, "remove", body, sha256)
}

// SecretCalls is the client of the secret function. No call returns a secret's value. Create one with
// [Secret].
type SecretCalls struct{ f function }

// Secret returns a client of the secret function that uses nc.
func Secret(nc *nats.Conn) SecretCalls { return SecretCalls{function{nc, wire.Secret}} }

// List returns one page of the secrets.
func (c SecretCalls) List(ctx context.Context, query wire.SecretQuery) (*wire.Secrets, error) {
	return read[wire.Secrets](ctx, c.f, "list", query)
}

// Set stores a new version of a secret, unless value is the newest one's. It restarts nothing.
func (c SecretCalls) Set(ctx context.Context, secret string, value wire.Raw) (*wire.SecretChanged, error) {
	return call[wire.SecretChanged](ctx, c.f, "set", value, secret)
}

// Remove deletes a secret. It fails with [wire.InUse] while a config refers to the secret.
func (c SecretCalls) Remove(ctx context.Context, secret string) (*wire.SecretChanged, error) {
	return call[wire.SecretChanged](ctx, c.f, "remove", nil, secret)
}
