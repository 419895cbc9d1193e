package assets

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/semaphore"

	"muster/wire"
)

const requestTimeout = 10 * time.Second

// Source fetches files and secrets from Muster for one hive.
type Source struct {
	hive      string
	ask       func(ctx context.Context, subject string, body, reply any) error
	chunks    ChunkFetcher
	downloads *semaphore.Weighted
}

// ChunkFetcher fetches the chunks of files; see [Downloader].
type ChunkFetcher interface {
	Ahead() int
	Fetch(ctx context.Context, subject string, size int) ([]byte, error)
}

// NewSource returns the source of a hive. ask sends a request and decodes the reply.
func NewSource(hive string, ask func(ctx context.Context, subject string, body, reply any) error, chunks ChunkFetcher) *Source {
	return &Source{hive, ask, chunks, semaphore.NewWeighted(maxDownloads)}
}

func (s *Source) secret(ctx context.Context, name, version string) (wire.Raw, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var data wire.Raw
	err := s.ask(ctx, wire.Subject(wire.Secret, "fetch", s.hive, name, version), nil, &data)
	return data, explainNoReply(wire.Secret, err)
}

// chunk fetches the chunk at offset of a file that should have the given size.
func (s *Source) chunk(ctx context.Context, digest string, offset, size int64) ([]byte, error) {
	subject := wire.Subject(wire.File, "fetch", s.hive, digest, fmt.Sprint(offset/wire.FileChunk))
	data, err := s.chunks.Fetch(ctx, subject, int(min(size-offset, wire.FileChunk)))
	return data, explainNoReply(wire.File, err)
}

func explainNoReply(function string, err error) error {
	if errors.Is(err, wire.ErrSilent) {
		return fmt.Errorf("the function %s does not reply; check that a replica serves it, and that this hive's NATS user is from this release", function)
	}
	return err
}
