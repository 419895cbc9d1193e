package board

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestBoard_ServesOnlyLoopbackAndListedHosts(t *testing.T) {
	withBoard(t, "MARKED", func(t *testing.T, f *fixture) {
		for host, isServed := range map[string]bool{
			"localhost": true, "LocalHost.:80": true, "board.localhost": true, "127.0.0.2:1": true, "[::1]:8080": true, "[::1]": true,
			"board.example": true, "Board.Example.:443": true, "[fd00::1]:80": true,
			"other.example": false, "localhost.other.example": false, "127.0.0.1.other.example": false, "notlocalhost": false,
			"x.board.example": false, "192.0.2.1": false, "": false,
		} {
			paths := []string{"/", "/hives/h1", "/assets/board.css"}
			if !isServed {
				paths = append(paths, "/events")
			}
			for _, path := range paths {
				w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)
				r.Host = host
				f.board.server.Handler.ServeHTTP(w, r)
				isRefused := w.Code == http.StatusForbidden && strings.Contains(w.Body.String(), "--board-hosts") && !strings.Contains(w.Body.String(), "MARKED")
				if isServed && w.Code != http.StatusOK || !isServed && !isRefused {
					t.Errorf("%s with the host %q: %d %.100s", path, host, w.Code, w.Body)
				}
			}
		}
	})
}
