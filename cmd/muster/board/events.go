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

// stream serves the server-sent events that keep one browser's page up to date. It calls update once
// per glance.PollInterval, which writes the events for the latest data and returns when that was loaded.
// stream returns when the browser disconnects or a write fails or times out.
func (b *Board) stream(w http.ResponseWriter, r *http.Request, update func(io.Writer) (time.Time, error)) {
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
	for r.Method != http.MethodHead && controller.SetWriteDeadline(time.Now().Add(writeTimeout)) == nil {
		loadedAt, err := update(out)
		if err != nil || flush() != nil || !ctxtime.Sleep(r.Context(), glance.PollInterval-time.Since(loadedAt)) {
			return
		}
	}
}

// writeContent writes a "content" event with the output of the named template.
func writeContent[V overview | objectPage](out io.Writer, template string, view V) error {
	var content bytes.Buffer
	if err := templates().ExecuteTemplate(&content, template, view); err != nil {
		return err
	}
	// A line break would end the event's data field. Spaces are significant in configs.
	_, err := fmt.Fprintf(out, "event: content\ndata: %s\n\n", lineBreaks.Replace(content.String()))
	return err
}

var lineBreaks = strings.NewReplacer("\r", " ", "\n", " ")

// writeAges writes an "ages" event with the server's time, and the time at which each section was
// observed. asOf maps sections' ids to timestamps.
func writeAges(out io.Writer, asOf map[string]string) error {
	ages, err := json.Marshal(struct {
		AsOf map[string]string `json:"as_of"`
		Now  string            `json:"now"`
	}{asOf, timestamp(time.Now())}, json.Deterministic(true))
	if err == nil {
		_, err = fmt.Fprintf(out, "event: ages\ndata: %s\n\n", ages)
	}
	return err
}
