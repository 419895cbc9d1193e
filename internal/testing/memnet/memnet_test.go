package memnet

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const testAddress = "127.0.0.1:4222"

func connect(t *testing.T) (client, server net.Conn) {
	t.Helper()
	var n Network
	l, err := n.Listen(testAddress)
	if err != nil {
		t.Fatal(err)
	}
	if client, err = n.Dial("tcp", testAddress); err != nil {
		t.Fatal(err)
	}
	if server, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	return client, server
}

func TestWritesDoNotBlockAndSurviveClose(t *testing.T) {
	client, server := connect(t)
	want := bytes.Repeat([]byte("data"), 1<<20)
	if _, err := client.Write(want); err != nil {
		t.Fatal(err)
	}
	client.Close()
	if got, err := io.ReadAll(server); err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d of %d bytes: %v", len(got), len(want), err)
	}
	if _, err := server.Write([]byte("late")); !errors.Is(err, syscall.EPIPE) {
		t.Errorf("write to a closed peer: %v", err)
	}
}

func TestReadDeadlineFollowsFakeTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, _ := connect(t)
		start := time.Now()
		if err := client.SetDeadline(start.Add(time.Hour)); err != nil {
			t.Fatal(err)
		}
		if _, err := client.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) != time.Hour {
			t.Errorf("read returned %v after %v", err, time.Since(start))
		}
	})
}

func TestAddressBelongsToOneListener(t *testing.T) {
	var n Network
	l, err := n.Listen(testAddress)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.Listen(testAddress); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("second listener: %v", err)
	}
	pending, err := n.Dial("tcp", testAddress)
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	if _, err := pending.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("connection that was never accepted: %v", err)
	}
	if _, err := n.Dial("tcp", testAddress); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial after close: %v", err)
	}
	if _, err := n.Listen(testAddress); err != nil {
		t.Errorf("listen after close: %v", err)
	}
}

func TestDatagramsKeepTheirBoundariesAndSender(t *testing.T) {
	var n Network
	server, err := n.ListenPacket("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	client, err := n.Dial("udp", server.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	datagrams := []string{"one", "two"}
	for _, text := range datagrams {
		if _, err := client.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	buf := make([]byte, 16)
	for _, want := range datagrams {
		size, from, err := server.ReadFrom(buf)
		if err != nil || string(buf[:size]) != want || from.String() != client.LocalAddr().String() {
			t.Errorf("read %q from %v, want %q: %v", buf[:size], from, want, err)
		}
	}
	server.Close()
	if _, err := client.Write([]byte("late")); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("write to a closed port: %v", err)
	}
}
