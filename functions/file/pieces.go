package file

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"

	"muster/runtime"
	"muster/wire"
)

// This file moves a chunk in pieces, for links on which a whole one would hold up the connection's pings.

// cutRange returns the bytes of chunk that a request's [wire.HeaderRange] selects, or all without one.
func cutRange(chunk []byte, header []string) ([]byte, error) {
	if len(header) == 0 {
		return chunk, nil
	}
	from, to, _ := strings.Cut(header[0], "-")
	first, firstErr := strconv.Atoi(from)
	last, lastErr := strconv.Atoi(to)
	if firstErr != nil || lastErr != nil || first > last || first >= len(chunk) {
		return nil, wire.Invalid(wire.HeaderRange, "%s must be FIRST-LAST, and begin within the %d bytes of the stored chunk", wire.HeaderRange, len(chunk))
	}
	return chunk[first : min(last, len(chunk)-1)+1], nil
}

// putChunkOrPart handles put. A part, named CHUNK-PART, is stored beside the chunks until the last part
// of its chunk arrives.
func (f *function) putChunkOrPart(ctx context.Context, r *runtime.Request[wire.Raw]) (any, error) {
	chunk, partText, isPart := strings.Cut(r.IDs[1], "-")
	if !isPart {
		return f.put(ctx, r)
	}
	digest := r.IDs[0]
	index, err := parseIndex(chunk)
	if err != nil {
		return nil, err
	}
	file, err := f.read(ctx, digest)
	if err != nil {
		return nil, err
	}
	whole := *r
	whole.IDs, whole.Body = []string{digest, chunk}, nil
	if index*wire.FileChunk != file.Received || file.Complete {
		return f.put(ctx, &whole) // replies to a repeat, and rejects a gap
	}
	size := int(min(file.Size-file.Received, wire.FileChunk))
	last := (size - 1) / wire.FilePart
	part, err := strconv.Atoi(partText)
	if err != nil || part < 0 || part > last || len(r.Body) != min(size-part*wire.FilePart, wire.FilePart) {
		return nil, wire.Invalid("chunk", "chunk %d has %d bytes, in the parts 0 to %d of up to %d bytes", index, size, last, wire.FilePart)
	}
	key := func(part int) string { return chunkKey(file.Upload, fmt.Sprint(chunk, "-", part)) }
	if part < last {
		_, err := f.storeChunk(ctx, key(part), r.Body)
		return file.status(digest), err
	}
	for part := range last {
		data, err := f.bucket.ReadChunk(ctx, key(part))
		if err != nil {
			return nil, err
		} else if data == nil { // another client may just have completed the chunk
			return nil, wire.Errorf(wire.Contended, "part %d of chunk %d is not stored; send the parts in order", part, index)
		}
		whole.Body = append(whole.Body, data...)
	}
	whole.Body = append(whole.Body, r.Body...)
	status, err := f.put(ctx, &whole)
	for part := 0; part < last && err == nil; part++ {
		_ = f.bucket.Purge(ctx, key(part), math.MaxInt64-1) // or else it is deleted with the file
	}
	return status, err
}
