package store

import (
	"context"
	"errors"
	"testing"
	"time"

	"muster/wire"
)

// The record's own key never changes here. The conflicts are on another key of the same write.
func TestStore_ContentionOnASharedKeyIsNotAnOutage(t *testing.T) {
	for _, hideRevision := range []bool{false, true} {
		for rivalsFor, want := range map[time.Duration]wire.Code{3 * time.Second: "", time.Hour: wire.Contended} {
			log := &slowReads{hideRevision: hideRevision}
			withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
				ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
				defer cancel()
				began := time.Now()
				_, err := s.UpdateAlone(ctx, "k", Origin{}, func(*string, Position) (Decision, error) {
					shared, err := Read(ctx, log, "shared")
					if time.Since(began) < rivalsFor {
						log.Put("shared", []byte("rival"))
					}
					return Decision{Changed: true, With: []Entry{{Key: "shared", Follows: shared.Revision}}}, err
				})
				if got := codeOf(err); got != want {
					t.Errorf("rivals for %v, conflicts without a revision %t: got %v, want %q", rivalsFor, hideRevision, err, want)
				}
			})
		}
	}
}

type overloaded struct{ error }

func (overloaded) Overloaded() {}

func TestStore_OnlyAStalledLogIsAnOutage(t *testing.T) {
	for want, failure := range map[wire.Code]error{
		wire.Unavailable: &Conflict{}, // another write is in flight and never completes
		wire.Busy:        overloaded{errors.New("too many batches")},
	} {
		log := &slowReads{}
		withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
			log.Fault(func(op, _ string) error {
				if op == "write" {
					return failure
				}
				return nil
			})
			if _, err := s.Update(t.Context(), "k", Origin{}, appends("1")); codeOf(err) != want {
				t.Errorf("%v: got %v, want %s", failure, err, want)
			}
		})
	}
}

func TestRead_TheCallersDeadlineIsNotAnOutage(t *testing.T) {
	log := &slowReads{latency: 10 * time.Millisecond}
	withCachedStore(t, log, func(t *testing.T, _ *Store[*string]) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := Read(ctx, log, "k"); codeOf(err) != wire.DeadlineExceeded {
			t.Errorf("got %v, want DeadlineExceeded", err)
		}
	})
}

func TestRemoveAt_AnUnacknowledgedRemovalIsUnknown(t *testing.T) {
	log := &slowReads{}
	withCachedStore(t, log, func(t *testing.T, s *Store[*string]) {
		log.Fault(func(op, _ string) error {
			if op == "acked" {
				return ErrUnacknowledged
			}
			return nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), retryInterval/2)
		defer cancel()
		if _, err := s.RemoveAt(ctx, "k", 1, Origin{}); outcome(err) != wire.Unknown {
			t.Errorf("got %v with outcome %v, but the record is removed", err, outcome(err))
		}
	})
}

func codeOf(err error) wire.Code {
	if err == nil {
		return ""
	}
	return wire.AsError(err).Code
}
