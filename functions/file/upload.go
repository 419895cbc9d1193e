package file

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"time"

	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// This file handles uploads. A client sends begin, and then the chunks in order. Both ops are
// idempotent and reply with the progress, so a client can resume after any failure.

const (
	// An upload checks the limit again after this many chunks, because others may run beside it.
	spaceCheckEvery = 32
	maxName         = 255 // bytes
)

func (f *function) begin(ctx context.Context, r *runtime.Request[wire.FileBegin]) (any, error) {
	digest, size := r.IDs[0], r.Body.Size
	if err := checkDigest(digest); err != nil {
		return nil, err
	}
	if size < 0 {
		return nil, wire.Invalid("size", "size must not be negative")
	} else if size > wire.FileMax {
		return nil, store.TooLarge("the file", int(size), wire.FileMax)
	} else if len(r.Body.Name) > maxName {
		return nil, wire.Invalid("name", "name must have at most %d bytes", maxName)
	}
	stored, err := f.records.View(ctx, digest)
	if err == nil && !stored.Doc.exists() && size > 0 {
		err = f.makeRoom(ctx, size, true)
	}
	if err != nil {
		return nil, err
	}
	result, err := f.records.UpdateAlone(ctx, digest, store.Origin{}, func(file *record, _ store.Position) (v store.Decision, err error) {
		switch {
		case file.exists() && file.Size == size:
			before := *file
			file.UnusedSince, file.Used = time.Time{}, false // a config is about to refer to it
			file.Name = cmp.Or(file.Name, r.Body.Name)
			v.Changed = !file.equal(&before)
			return v, nil
		case file.Complete && !file.Discarded:
			return v, wire.Invalid("size", "the file with this digest has %d bytes", file.Size)
		case file.Discarded:
			if err := f.deleteChunks(ctx, file.Upload); err != nil {
				return v, err
			}
		case file.exists(): // begun with a wrong size
			return v, wire.Invalid("size", "an upload with this digest and %d bytes is incomplete; remove it with muster file remove %s", file.Size, digest)
		}
		next := record{Upload: rand.Text(), Size: size, Name: r.Body.Name}
		if size == 0 {
			if next, err = next.withChunk(nil, digest); next.Discarded {
				err = digestMismatch()
			}
		}
		*file = next
		return store.Decision{Changed: true}, err
	})
	if err != nil {
		return nil, err
	}
	return result.Doc.status(digest), nil
}

func (f *function) put(ctx context.Context, r *runtime.Request[wire.Raw]) (any, error) {
	digest := r.IDs[0]
	index, err := parseIndex(r.IDs[1])
	if err != nil {
		return nil, err
	}
	file, err := f.read(ctx, digest)
	if err != nil && r.Origin.RequestID != "" && wire.AsError(err).Code == wire.FileNotFound {
		// Chunks have no idempotency records, so an earlier attempt may have preceded the removal.
		return nil, wire.AsError(err).With("outcome", wire.Unknown)
	} else if err != nil {
		return nil, err
	}
	switch offset := index * wire.FileChunk; {
	case offset < file.Received || file.Complete: // a retry, or another client was faster
		return file.status(digest), nil
	case offset > file.Received:
		return nil, wire.Invalid("chunk", "the next chunk is %d", file.Received/wire.FileChunk)
	case int64(len(r.Body)) != min(file.Size-offset, wire.FileChunk):
		return nil, wire.Invalid("chunk", "chunk %d must have %d bytes, not %d", index, min(file.Size-offset, wire.FileChunk), len(r.Body))
	case index%spaceCheckEvery == spaceCheckEvery-1:
		if err := f.makeRoom(ctx, file.Size-offset, false); err != nil {
			return nil, err
		}
	}
	chunk, err := f.storeChunk(ctx, chunkKey(file.Upload, r.IDs[1]), r.Body)
	if err != nil {
		return nil, err
	}
	next, err := file.withChunk(chunk, digest)
	if err != nil {
		return nil, err
	}
	result, err := f.records.Update(ctx, digest, store.Origin{}, func(current *record, _ uint64) (bool, error) {
		if current.Upload != file.Upload || current.Received != file.Received || current.Discarded {
			return false, nil
		}
		*current = next
		current.UnusedSince = time.Time{}
		return true, nil
	})
	switch {
	case err != nil:
		return nil, err
	case result.Changed && next.Discarded:
		return nil, cmp.Or(f.finishDiscard(ctx, digest, file.Upload), digestMismatch())
	case result.Doc.Upload != file.Upload || result.Doc.Discarded: // it was removed meanwhile
		return nil, cmp.Or(f.deleteChunks(ctx, file.Upload), notFound(digest))
	}
	return result.Doc.status(digest), nil
}

func digestMismatch() error {
	return wire.Errorf(wire.DigestMismatch, "the uploaded bytes do not have the file's SHA-256, and were discarded; check that the file does not change during the upload")
}

// storeChunk writes a chunk unless it exists, and returns the stored one. The digest is computed from
// that, so concurrent clients cannot complete a file with other contents.
func (f *function) storeChunk(ctx context.Context, key string, chunk []byte) ([]byte, error) {
	_, err := f.bucket.Write(ctx, []store.Entry{{Key: key, Value: chunk}})
	if _, exists := errors.AsType[*store.Conflict](err); exists {
		if chunk, err = f.bucket.ReadChunk(ctx, key); err == nil && chunk == nil {
			err = wire.Errorf(wire.Contended, "another client is writing this chunk; try again")
		}
	}
	if _, isFinal := errors.AsType[*wire.Error](err); err != nil && !isFinal {
		return nil, wire.Errorf(wire.DeadlineExceeded, "JetStream did not confirm the chunk; send it again").With("outcome", wire.Unknown).Because(err)
	}
	return chunk, err
}
