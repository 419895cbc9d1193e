package board

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/glance"
	"muster/internal/ctxtime"
)

// serveEvents handles the stream of server-sent events that keeps one browser's dashboard page up
// to date. Once per glance.Every, the interval at which the fleet's status is polled, it sends the
// events for the latest status summary (a glance.Picture). It returns when the browser disconnects
// or a write fails or times out.
func (b *Board) serveEvents(w http.ResponseWriter, r *http.Request) {
	select {
	case b.viewers <- struct{}{}: // a semaphore with one slot per open stream
		defer func() { <-b.viewers }()
	default:
		http.Error(w, fmt.Sprintf("this board has reached its limit of %d viewers; try again later", maxViewers), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // nginx would otherwise buffer the events
	controller := http.NewResponseController(w)
	out, flush := io.Writer(w), controller.Flush
	// One gzip stream spans all events, so an event that resembles the previous one takes only a
	// few hundred bytes.
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.Header().Set("Content-Encoding", "gzip")
		z := gzip.NewWriter(w)
		out, flush = z, func() error { return errors.Join(z.Flush(), controller.Flush()) }
	}
	var sent glance.Picture
	for r.Method != http.MethodHead && controller.SetWriteDeadline(time.Now().Add(writeTimeout)) == nil {
		// Use the cached summary, or poll for a new one if that is older than glance.Every.
		p := b.summary(glance.Every)
		if writeEvents(out, sent, p) != nil || flush() != nil || !ctxtime.Sleep(r.Context(), glance.Every-time.Since(p.At)) {
			return
		}
		sent = p
	}
}

// writeEvents writes the events that update a page from the summary previous to current. A
// "content" event with the new HTML is sent only if more than the timestamps changed. An "ages"
// event is always sent, with the server's time and the time at which each section was observed.
func writeEvents(out io.Writer, previous, current glance.Picture) error {
	if !current.Same(previous) {
		var content bytes.Buffer
		if err := templates().ExecuteTemplate(&content, "content", current); err != nil {
			return err
		}
		// Collapse whitespace, because a line break would end the event's data field.
		fmt.Fprintf(out, "event: content\ndata: %s\n\n", bytes.Join(bytes.Fields(content.Bytes()), []byte(" ")))
	}
	asOf := map[string]string{}
	for _, s := range current.Sections {
		asOf[sectionID(s.Title)] = timestamp(s.AsOf)
	}
	ages, err := json.Marshal(map[string]any{"now": timestamp(time.Now()), "as_of": asOf}, json.Deterministic(true))
	if err == nil {
		_, err = fmt.Fprintf(out, "event: ages\ndata: %s\n\n", ages)
	}
	return err
}
