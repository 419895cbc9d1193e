package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/runtime"
	"muster/wire"
)

// dead holds the subcommands of `muster dead`, which manage dead letters.
type dead struct {
	List   deadList   `cmd:"" help:"Print a line for each dead trigger: its number, the time of failure, its subject, the error code and the number of deliveries."`
	Show   deadShow   `cmd:"" help:"Print one dead trigger: its original headers, the reason for its failure, and its data."`
	Replay deadReplay `cmd:"" help:"Publish dead triggers again and remove them from the list."`
}

// Help is printed by muster dead --help.
func (dead) Help() string {
	return `A trigger that fails permanently, or has not succeeded after 20 deliveries, is stored in the stream ` + wire.StreamDead + `. Its number is its sequence in that stream.`
}

// deadRequestTimeout limits the time to read or to replay one dead letter.
const deadRequestTimeout = 5 * time.Second

// withDeadStream connects to NATS and calls do with the dead-letter stream. A NATS permission
// violation cancels the context that do receives.
func withDeadStream(ctx context.Context, c connection.Flags, do func(context.Context, jetstream.JetStream, jetstream.Stream) error) error {
	ctx, cancelOnDenial := connection.Refusable(ctx)
	nc, err := c.Dial(nats.Name("muster dead"), cancelOnDenial)
	if err != nil {
		return connection.DialFailed(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return fmt.Errorf("set up JetStream: %w", err)
	}
	s, err := js.Stream(ctx, wire.StreamDead)
	if err != nil {
		return connection.Failed(ctx, "open stream "+wire.StreamDead, fmt.Errorf("%w; is muster serving here?", err))
	}
	return do(ctx, js, s)
}

// forEachDeadLetter calls f, in order, for each dead letter that existed when the stream handle s
// was opened.
func forEachDeadLetter(ctx context.Context, s jetstream.Stream, f func(*jetstream.RawStreamMsg) error) error {
	state := s.CachedInfo().State
	for seq := state.FirstSeq; seq > 0 && seq <= state.LastSeq; seq++ {
		m, err := getDeadLetter(ctx, s, seq, jetstream.WithGetMsgSubject(wire.DeadSubjects()))
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			return nil
		}
		if err != nil {
			return err
		}
		if m.Sequence > state.LastSeq {
			return nil // added after the iteration began, possibly by a replay that failed again
		}
		if err := f(m); err != nil {
			return err
		}
		seq = m.Sequence
	}
	return nil
}

// getDeadLetter reads the dead letter at seq. With the option WithGetMsgSubject, it reads the first
// matching one at or after seq.
func getDeadLetter(ctx context.Context, s jetstream.Stream, seq uint64, opts ...jetstream.GetMsgOpt) (*jetstream.RawStreamMsg, error) {
	if seq == 0 { // sequences start at 1, and the server would reject the request
		return nil, jetstream.ErrMsgNotFound
	}
	ctx, cancel := context.WithTimeout(ctx, deadRequestTimeout)
	defer cancel()
	m, err := s.GetMsg(ctx, seq, opts...)
	if err != nil && !errors.Is(err, jetstream.ErrMsgNotFound) {
		operation := "read dead trigger"
		if errors.Is(context.Cause(ctx), nats.ErrPermissionViolation) {
			operation += ", which needs the role dead or admin"
		}
		return nil, connection.Failed(ctx, operation, err)
	}
	return m, err
}

type deadList struct{ connection.Flags }

func (c deadList) Run(ctx context.Context, std cli.Streams) error {
	return withDeadStream(ctx, c.Flags, func(ctx context.Context, _ jetstream.JetStream, s jetstream.Stream) error {
		return forEachDeadLetter(ctx, s, func(m *jetstream.RawStreamMsg) error {
			_, err := fmt.Fprintf(std.Out, "%d %s %s %s %s\n", m.Sequence, m.Time.UTC().Format(time.RFC3339), m.Subject,
				m.Header.Get(wire.HeaderDeadCode), m.Header.Get(wire.HeaderDeliveries))
			return err
		})
	})
}

type deadShow struct {
	connection.Flags
	N uint64 `arg:"" help:"Number of the dead trigger."`
}

func (c deadShow) Run(ctx context.Context, std cli.Streams) error {
	return withDeadStream(ctx, c.Flags, func(ctx context.Context, _ jetstream.JetStream, s jetstream.Stream) error { return c.show(ctx, s, std) })
}

func (c deadShow) show(ctx context.Context, s jetstream.Stream, std cli.Streams) error {
	m, err := getDeadLetter(ctx, s, c.N)
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return cli.Exit(cli.Refused, fmt.Errorf("there is no dead trigger %d", c.N))
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "%s\n%s\n", m.Subject, m.Time.UTC().Format(time.RFC3339))
	for _, name := range slices.Sorted(maps.Keys(m.Header)) {
		if strings.HasPrefix(name, "Nats-") { // added by JetStream
			continue
		}
		for _, value := range m.Header[name] {
			fmt.Fprintf(std.Out, "%s: %s\n", name, value)
		}
	}
	_, err = fmt.Fprintf(std.Out, "\n%s\n", m.Data)
	return err
}

type deadReplay struct {
	connection.Flags
	N   []uint64 `arg:"" optional:"" help:"Numbers of the dead triggers."`
	All bool     `help:"Replay all current dead triggers."`
}

// Help is printed by muster dead replay --help.
func (deadReplay) Help() string {
	return `A replayed trigger keeps its source and ID. If the original did take effect, a replay within 24 hours of it is not applied again. Running this command twice is safe: replayed triggers leave the list, and if a broken connection leaves one behind, the trigger stream discards its second replay as a duplicate. A trigger that fails again gets a new number.`
}

func (c deadReplay) Run(ctx context.Context, std cli.Streams) error {
	if c.All == (len(c.N) > 0) {
		return cli.Exit(cli.Usage, errors.New("give either the numbers of dead triggers or --all"))
	}
	return withDeadStream(ctx, c.Flags, func(ctx context.Context, js jetstream.JetStream, s jetstream.Stream) error {
		return c.replay(ctx, js, s, std)
	})
}

func (c deadReplay) replay(ctx context.Context, js jetstream.JetStream, s jetstream.Stream, std cli.Streams) error {
	replay := func(m *jetstream.RawStreamMsg) error {
		if err := republishAndDelete(ctx, js, s, m); err != nil {
			return connection.Failed(ctx, fmt.Sprintf("replay dead trigger %d", m.Sequence), err)
		}
		// LiveSubject returns the trigger's original subject.
		_, err := fmt.Fprintf(std.Out, "%d %s\n", m.Sequence, wire.LiveSubject(m.Subject))
		return err
	}
	if c.All {
		return forEachDeadLetter(ctx, s, replay)
	}
	for _, n := range c.N {
		m, err := getDeadLetter(ctx, s, n)
		switch {
		case errors.Is(err, jetstream.ErrMsgNotFound) && n > 0 && n <= s.CachedInfo().State.LastSeq:
			fmt.Fprintf(std.Err, "muster: dead trigger %d no longer exists; it was replayed or removed\n", n)
		case errors.Is(err, jetstream.ErrMsgNotFound):
			return cli.Exit(cli.Refused, fmt.Errorf("there is no dead trigger %d", n))
		case err != nil:
			return err
		default:
			if err := replay(m); err != nil {
				return err
			}
		}
	}
	return nil
}

// republishAndDelete publishes the dead letter m again as the original trigger, which
// runtime.FromDeadLetter reconstructs, and then deletes m from s. If the command is interrupted between
// the two steps, the next replay of m uses the same message ID, so the trigger stream discards it
// if it arrives within the duplicate window. The ID includes the creation time of s, because
// sequences restart when a stream is recreated.
func republishAndDelete(ctx context.Context, js jetstream.JetStream, s jetstream.Stream, m *jetstream.RawStreamMsg) error {
	ctx, cancel := context.WithTimeout(ctx, deadRequestTimeout)
	defer cancel()
	id := "dead-" + strconv.FormatInt(s.CachedInfo().Created.UnixNano(), 36) + "-" + strconv.FormatUint(m.Sequence, 10)
	if _, err := js.PublishMsg(ctx, runtime.FromDeadLetter(m.Subject, m.Header, m.Data), jetstream.WithMsgID(id)); err != nil {
		return err
	}
	if err := s.DeleteMsg(ctx, m.Sequence); err != nil && !errors.Is(err, jetstream.ErrMsgNotFound) && !errors.Is(err, jetstream.ErrMsgDeleteUnsuccessful) {
		return err
	}
	return nil
}
