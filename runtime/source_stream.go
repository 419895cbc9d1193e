package runtime

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/internal/written"
	"muster/runtime/server"
	"muster/wire"
)

const (
	// sourceBytes is the initial limit of a source stream. The registry raises it.
	sourceBytes = 8 << 20
	// sourceDuplicates is the shortest window that JetStream allows. It compares ids across subjects, so
	// one publisher could suppress another's messages. The function detects repeats for each subject.
	sourceDuplicates = 100 * time.Millisecond

	codeSubjectsOverlap jetstream.ErrorCode = 10065
)

// ErrSubjectsOverlap means that another stream already captures one of the subjects.
var ErrSubjectsOverlap = errors.New("the subjects overlap those of another stream")

// CaptureSubjects sets the patterns that a custom function's source stream captures besides its granted
// subjects. It creates a missing stream only if create is true.
func (b *Bus) CaptureSubjects(ctx context.Context, function string, create bool, patterns func(captured []string) []string) error {
	account, name, granted := b.account, custom.SourceStream(function), custom.SourceSubject(function, ">")
	info, err := account.Info(ctx, name)
	if err != nil || info == nil && !create {
		return err
	}
	if info != nil {
		config := info.Config
		captured := slices.DeleteFunc(slices.Clone(config.Subjects), func(s string) bool { return s == granted })
		if config.Subjects = append(patterns(captured), granted); slices.Equal(config.Subjects, info.Config.Subjects) {
			return nil
		}
		written.Mark(ctx)
		_, err = b.link.JS.UpdateStream(ctx, config)
	} else {
		bucket, infoErr := account.Info(ctx, wire.BucketStream(custom.Bucket(function)))
		if infoErr != nil {
			return infoErr
		} else if bucket == nil {
			return wire.Errorf(wire.Unavailable, "the function's bucket does not exist yet").With("reason", wire.BucketMissing)
		}
		written.Mark(ctx)
		_, err = b.link.MakeStream(ctx, jetstream.StreamConfig{
			Name: name, Description: "messages that wait for a custom function",
			Subjects: append(patterns(nil), granted), SubjectTransform: &jetstream.SubjectTransformConfig{Source: granted, Destination: ">"},
			MaxBytes: sourceBytes, Discard: jetstream.DiscardNew, Duplicates: sourceDuplicates, Replicas: bucket.Config.Replicas,
		})
	}
	if api := server.APIError(err); api != nil && api.ErrorCode == codeSubjectsOverlap {
		return ErrSubjectsOverlap
	} else if err != nil {
		return server.AsUnavailable("stream "+name, err)
	}
	return nil
}
