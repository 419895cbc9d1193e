package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"muster/wire"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// This file remembers the rejection of a request with [Origin.Final]. Its sender acts on the rejection, so a
// delayed copy of the request must not succeed afterwards.

// rejectedDigest is the digest in the idempotency record of a rejection. Released replicas therefore answer
// a copy of the request with RequestIDReused, and not with a success.
const rejectedDigest = "rejected"

// isLasting reports whether to remember a rejection. Another build may be able to read a record that this one cannot.
func isLasting(e *wire.Error) bool { return !e.Retryable() && e.Code != wire.CorruptRecord }

// storeRejection returns w's rejection once that is stored, or the outcome of an earlier copy of the request.
func (s *Store[D]) storeRejection(w *waiter[D]) (Result[D], error) {
	body, err := json.Marshal(wire.AsError(w.rejection).Body(""), jsontext.AllowInvalidUTF8(true))
	if err != nil {
		return Result[D]{}, fmt.Errorf("encode a rejection: %w", err)
	}

	entry := s.idempotencyEntry(w, idempotencyRecord{Digest: rejectedDigest, Note: body})
	_, err = withRetries(context.Background(), s.log, func(context.Context) (uint64, error) {
		return s.batcher.write(&submission{entries: []Entry{entry}, alone: true})
	})
	if _, isConflict := errors.AsType[*Conflict](err); !isConflict {
		return Result[D]{}, cmp.Or(err, w.rejection)
	}

	first, found, err := s.recall(w)
	if !found && err == nil {
		err = wire.Errorf(wire.Contended, "another copy of the request is being stored")
	}
	return first, err
}

// rejection returns the error in a record that storeRejection has written.
func (rec idempotencyRecord) rejection() error {
	var body wire.ErrorBody
	if err := json.Unmarshal(rec.Note, &body); err != nil {
		return fmt.Errorf("decode the rejection of an earlier attempt: %w", err)
	}

	e := wire.Errorf(body.Code, "%s", body.Message).WithStatus(body.Status)
	e.Details = body.Details
	return e
}
