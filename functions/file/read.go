package file

import (
	"context"
	"io"
	"strconv"

	"muster/runtime/store"
	"muster/wire"
)

// Reader returns a function that copies a stored file of up to limit bytes. It is for a node that hosts
// functions, which runs in the same process.
func Reader(deps Deps) func(ctx context.Context, digest string, limit int, to io.Writer) error {
	f := newFunction(deps)
	return func(ctx context.Context, digest string, limit int, to io.Writer) error {
		file, err := f.read(ctx, digest)
		if err != nil {
			return err
		} else if !file.Complete {
			return notFound(digest)
		} else if file.Size > int64(limit) {
			return store.TooLarge("the file", int(file.Size), limit)
		}
		for index := int64(0); index*wire.FileChunk < file.Size; index++ {
			chunk, err := f.bucket.ReadChunk(ctx, chunkKey(file.Upload, strconv.FormatInt(index, 10)))
			if err == nil {
				_, err = to.Write(chunk) // the caller checks the digest, which also reveals a missing chunk
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
}
