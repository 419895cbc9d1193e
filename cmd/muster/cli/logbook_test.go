package cli

import (
	"strings"
	"testing"
)

// stuck is a log whose reader stands still, until it is let go.
type stuck struct {
	strings.Builder
	wait chan struct{}
}

func (s *stuck) Write(b []byte) (int, error) {
	<-s.wait
	return s.Builder.Write(b)
}

func TestLogbook_NobodyWaitsForAReaderThatStandsStill(t *testing.T) {
	t.Parallel()
	to := &stuck{wait: make(chan struct{})}
	log := newLogbook(to, logging{})
	line := []byte(strings.Repeat("x", 1023) + "\n")
	for range 3 * logbookLimit / len(line) {
		if n, err := log.Write(line); n != len(line) || err != nil {
			t.Fatal(n, err)
		}
	}
	close(to.wait)
	log.end()
	<-log.empty
	if got := to.String(); len(got) > 2*logbookLimit+200 || len(got) < logbookLimit || !strings.Contains(got, "lines_lost=") {
		t.Errorf("%d bytes arrived, ending in %q", len(got), got[max(0, len(got)-100):])
	}
}
