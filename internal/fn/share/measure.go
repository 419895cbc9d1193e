package share

import (
	"context"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/server"
	"muster/wire"
)

// This file asks JetStream what the stream and its queues hold.

const (
	measureTimeout = 2 * time.Second
	// pausePerSubject spaces out the listings of a queue's subjects, which are costly for the server.
	pausePerSubject = 20 * time.Microsecond
)

// info has the fields that a meter needs of the info of a stream or a consumer.
type info struct {
	Error  *jetstream.APIError `json:"error"`
	Config struct {
		MaxBytes int64 `json:"max_bytes"`
	} `json:"config"`
	State struct {
		Bytes    int64            `json:"bytes"`
		Messages int64            `json:"messages"`
		Subjects map[string]int64 `json:"subjects"` // the first page of them
	} `json:"state"`
	Subjects       int64 `json:"total"`
	Pending        int64 `json:"num_pending"`
	Unacknowledged int64 `json:"num_ack_pending"`
}

func (m *Meter) ask(ctx context.Context, subject string, body []byte) (info, error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	reply, err := m.nc.RequestWithContext(ctx, subject, body)
	if err != nil {
		return info{}, fmt.Errorf("request to %s: %w", subject, err)
	}

	var got info
	if err := json.Unmarshal(reply.Data, &got); err != nil {
		return info{}, fmt.Errorf("decode reply from %s: %w", subject, err)
	}
	if got.Error != nil {
		return info{}, got.Error
	}
	return got, nil
}

// measure updates and returns the latest measurement.
func (m *Meter) measure(ctx context.Context) (measurement, error) {
	m.mu.Lock()
	finished := m.finished
	m.mu.Unlock()

	got, err := m.ask(ctx, wire.APIStreamInfo(wire.StreamTriggers), nil)

	m.mu.Lock()
	defer m.mu.Unlock()
	m.latest.at = time.Now()
	if err == nil && finished >= m.latest.finished {
		m.latest.fill = fill{bytes: got.State.Bytes, messages: got.State.Messages, limit: got.Config.MaxBytes}
		m.latest.finished = finished
		m.latest.number++
	}
	return m.latest, err
}

// count updates the backlog of q. next is the size of the message to publish.
func (m *Meter) count(ctx context.Context, q *queue, next int64) error {
	var listed int64
	defer func() { q.nextCount = time.Now().Add(time.Duration(listed) * pausePerSubject) }()

	stream, err := m.measure(ctx)
	if err != nil {
		return err
	}
	messages, listed, err := m.messagesOf(ctx, q.name)
	if err != nil {
		return err
	}

	q.backlog = q.backlog.counted(messages, next, stream.fill)
	q.countedWith = stream.number
	return nil
}

// messagesOf returns the number of messages in a queue, and how many subjects it has listed to learn it.
func (m *Meter) messagesOf(ctx context.Context, queue string) (messages, listed int64, err error) {
	if m.seesDurable(queue) {
		got, err := m.ask(ctx, wire.APIConsumerInfo(wire.StreamTriggers, wire.DurableTriggers(queue)), nil)
		if api := server.APIError(err); api == nil || api.ErrorCode != jetstream.JSErrCodeConsumerNotFound {
			return got.Pending + got.Unacknowledged, 0, err
		}
	}

	filter := fmt.Appendf(nil, `{"subjects_filter":%q}`, wire.TriggersOf(queue))
	got, err := m.ask(ctx, wire.APIStreamInfo(wire.StreamTriggers), filter)
	messages = got.Subjects // a subject beyond the first page counts as one message
	for _, n := range got.State.Subjects {
		messages += n - 1
	}
	return messages, got.Subjects, err
}
