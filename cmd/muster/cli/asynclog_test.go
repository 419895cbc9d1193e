package cli

import (
	"strings"
	"testing"
	"testing/synctest"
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
	synctest.Test(t, func(t *testing.T) {
		to := &blockedWriter{wait: make(chan struct{})}
		log := newAsyncLog(to, logFlags{})
		line := strings.Repeat("x", 1023) + "\n"
		fit := 1 + maxBufferedLog/len(line) // the writer holds the first line
		for range fit + 100 {
			if n, err := log.Write([]byte(line)); n != len(line) || err != nil {
				t.Fatal(n, err)
			}
			synctest.Wait()
		}
		close(to.wait)
		log.close()
		<-log.done
		warning, ok := strings.CutPrefix(to.String(), strings.Repeat(line, fit))
		if !ok || strings.Count(warning, "\n") != 1 || !strings.HasSuffix(warning, " lines_lost=100\n") {
			t.Errorf("%d bytes arrived, ending in %q", to.Len(), warning[max(0, len(warning)-200):])
		}
	})
}
