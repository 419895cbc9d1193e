package cli

import (
	"strings"
	"testing"
)

// blockedWriter blocks every Write until wait is closed.
type blockedWriter struct {
	strings.Builder
	wait chan struct{}
}

func (s *blockedWriter) Write(b []byte) (int, error) {
	<-s.wait
	return s.Builder.Write(b)
}

func TestAsyncLog_StalledReaderDoesNotBlockWrites(t *testing.T) {
	t.Parallel()
	to := &blockedWriter{wait: make(chan struct{})}
	log := newAsyncLog(to, logFlags{})
	line := []byte(strings.Repeat("x", 1023) + "\n")
	for range 3 * maxBufferedLog / len(line) {
		if n, err := log.Write(line); n != len(line) || err != nil {
			t.Fatal(n, err)
		}
	}
	close(to.wait)
	log.close()
	<-log.done
	if got := to.String(); len(got) > 2*maxBufferedLog+200 || len(got) < maxBufferedLog || !strings.Contains(got, "lines_lost=") {
		t.Errorf("%d bytes arrived, ending in %q", len(got), got[max(0, len(got)-100):])
	}
}
