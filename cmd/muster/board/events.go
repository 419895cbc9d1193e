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
)

// events keeps one page up to date.
func (b *Board) events(w http.ResponseWriter, r *http.Request) {
	select {
	case b.viewers <- struct{}{}:
		defer func() { <-b.viewers }()
	default:
		http.Error(w, fmt.Sprintf("this board has %d viewers already", maxViewers), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // nginx would keep events back
	control := http.NewResponseController(w)
	out, flush := io.Writer(w), control.Flush
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") { // then content that is much like the last one takes a few hundred bytes
		w.Header().Set("Content-Encoding", "gzip")
		z := gzip.NewWriter(w)
		out, flush = z, func() error { return errors.Join(z.Flush(), control.Flush()) }
	}
	var shown glance.Picture
	for r.Method != http.MethodHead && control.SetWriteDeadline(time.Now().Add(writeLimit)) == nil {
		p := b.picture(glance.Every)
		if tell(out, shown, p) != nil || flush() != nil || !sleep(r.Context(), glance.Every-time.Since(p.At)) {
			return
		}
		shown = p
	}
}

// tell writes the events that make one picture of another.
func tell(out io.Writer, shown, p glance.Picture) error {
	if !p.Same(shown) {
		var content bytes.Buffer
		if err := templates().ExecuteTemplate(&content, "content", p); err != nil {
			return err
		}
		fmt.Fprintf(out, "event: content\ndata: %s\n\n", bytes.Join(bytes.Fields(content.Bytes()), []byte(" ")))
	}
	asOf := map[string]string{}
	for _, s := range p.Sections {
		asOf[idOf(s.Title)] = stamp(s.AsOf)
	}
	ages, err := json.Marshal(map[string]any{"now": stamp(time.Now()), "as_of": asOf}, json.Deterministic(true))
	if err == nil {
		_, err = fmt.Fprintf(out, "event: ages\ndata: %s\n\n", ages)
	}
	return err
}
