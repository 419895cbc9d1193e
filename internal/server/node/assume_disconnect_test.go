package node

import (
	"bufio"
	"encoding/json"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// This is why disconnect takes away a connection's permissions.
func TestAssume_AClosedConnectionCanStillPublish(t *testing.T) {
	t.Parallel()
	if !publishesAfter(t, func(srv *server.Server, id uint64) { _ = srv.DisconnectClientByID(id) }) {
		t.Error("nats-server stops the messages by itself")
	}
}

func TestDisconnectStopsMessages(t *testing.T) {
	t.Parallel()
	if publishesAfter(t, disconnect) {
		t.Error("a message was passed on")
	}
}

// publishesAfter reports whether a client can publish after end has returned. The client is slow to read,
// which delays the server in closing its socket.
func publishesAfter(t *testing.T, end func(srv *server.Server, id uint64)) bool {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	srv, err := StartNATS(&server.Options{DontListen: true, StoreDir: t.TempDir()}, slog.New(slog.DiscardHandler))
	must(err)
	defer srv.Shutdown()
	observer, err := nats.Connect("", nats.InProcessServer(srv))
	must(err)
	defer observer.Close()
	received, err := observer.SubscribeSync("late")
	must(err)
	must(observer.Flush())

	pipe, err := srv.InProcessConn() // a write returns when the other side has read all of it
	must(err)
	defer pipe.Close()
	line, err := bufio.NewReader(pipe).ReadString('\n')
	must(err)
	var info server.Info
	must(json.Unmarshal([]byte(strings.TrimPrefix(line, "INFO ")), &info))
	_, err = io.WriteString(pipe, "CONNECT {\"verbose\":false}\r\nPING\r\n")
	must(err)
	_, err = pipe.Read(make([]byte, 1)) // the server is now stuck in the rest of its PONG
	must(err)

	end(srv, info.CID)
	for _, text := range []string{"PUB late 0\r\n\r\n", "PING\r\n"} { // the server has handled the first when it reads the second
		_, err = io.WriteString(pipe, text)
		must(err)
	}
	must(observer.FlushTimeout(time.Minute))
	count, _, err := received.Pending()
	must(err)
	return count > 0
}
