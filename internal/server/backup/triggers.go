package backup

import (
	"context"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/trigger"
	"muster/wire"
)

// PendingTriggers returns the number of triggers in the backup.
func (f *File) PendingTriggers() uint64 {
	for _, s := range f.streams {
		if s.config.Name == wire.StreamTriggers {
			return s.state.Msgs
		}
	}
	return 0
}

// deadLetterTriggers moves the restored triggers to the dead letters, where an operator can replay
// them. They have probably been applied since the backup, and applying them again could undo a
// newer change, such as the recreation of an agent that a trigger destroyed. It returns the size of all
// dead letters.
func deadLetterTriggers(ctx context.Context, js jetstream.JetStream) (size int64, err error) {
	cause := wire.Errorf(wire.Unavailable, "the trigger was pending in a restored backup, and may have been applied since; replay it if it is still wanted")
	for seq := uint64(0); ; {
		m, err := nextMessage(ctx, js.Conn(), wire.StreamTriggers, seq)
		if err != nil {
			return 0, err
		} else if m == nil {
			break
		}
		header, _ := decodeHeader(m.Header) // Open has checked it
		letter := trigger.DeadLetter(&nats.Msg{Subject: m.Subject, Header: header, Data: m.Data}, cause, m.Seq, m.Time, maxMessage)
		if _, err := js.PublishMsg(ctx, letter); err != nil {
			return 0, err
		}
		seq = m.Seq
	}
	dead, err := js.Stream(ctx, wire.StreamDead)
	if err != nil {
		return 0, err
	}
	stream, err := js.Stream(ctx, wire.StreamTriggers)
	if err != nil {
		return 0, err
	}
	return int64(dead.CachedInfo().State.Bytes), stream.Purge(ctx) //nolint:gosec // no stream has 2^63 bytes
}
