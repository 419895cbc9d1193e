package acceptance

import (
	"net/http"
	"testing"

	"muster/internal/network"
	"muster/internal/testing/tier"
)

func TestServer_BoardIsAReaderForListedHosts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 1, nodePorts(t))
	c.refused(2, "without a scheme or port", c.nodeArgs(0, "--board-hosts", "http://board.example")...)
	node := c.start(0, "--board", "127.0.0.1:0", "--board-hosts", "a.example,board.example")
	c.waitReady()
	admin := c.connect(c.admin(0))
	checkBoardUser(t, node, admin, "reader.board")
	checkBoardPages(t, node, admin)
	for host, want := range map[string]int{"board.example": http.StatusOK, "other.example": http.StatusForbidden} {
		request, err := http.NewRequestWithContext(testContext(t), http.MethodGet, node.boardURL(), nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Host = host
		response, err := (&http.Transport{DialContext: network.Dial, DisableKeepAlives: true}).RoundTrip(request)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != want {
			t.Errorf("host %s: status %d, want %d", host, response.StatusCode, want)
		}
	}
}
