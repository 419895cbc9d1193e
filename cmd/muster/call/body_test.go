package call

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"muster/cmd/muster/cli"
	"muster/runtime/natstest"
)

// writeTempFile writes text to a new temporary file and returns the file's path.
func writeTempFile(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "rack.json")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// An invalid file is reported before anything is sent, so this test needs no server.
func TestCall_ReportsAnInvalidFileBeforeSending(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		rack, err := os.ReadFile("../../../docs/rack.json")
		if err != nil {
			t.Fatal(err)
		}
		large := writeTempFile(t, "{")
		if err := os.Truncate(large, 1<<30); err != nil { // a sparse file
			t.Fatal(err)
		}
		nowhere := natstest.Reserve(t).URL()
		none := filepath.Join(t.TempDir(), "none.json")
		for what, c := range map[string]struct {
			file, wantErr string
			code          int
		}{
			"a trailing comma": {writeTempFile(t, strings.Replace(string(rack), `"bgp": []`, `"bgp": [],`, 1)),
				"line 21, column 14: a trailing comma before the } at line 22, column 3", cli.Refused},
			"a comment":   {writeTempFile(t, strings.Replace(string(rack), `"ports": [`, `"ports": [ // uplinks`, 1)), "line 11, column 16: a comment", cli.Refused},
			"a gigabyte":  {large, "larger than 1048576 bytes", cli.Refused},
			"a directory": {t.TempDir(), "is a directory", cli.Usage},
			"no file":     {none, "no such file", cli.Usage},
			"no name":     {"", "-f is empty", cli.Usage},
			"a web page":  {writeTempFile(t, "<!DOCTYPE html>"), "line 1, column 1: the body must be a JSON object; this is a web page", cli.Refused},
			"a code page": {writeTempFile(t, "{\n\"agents\": {\"W\xe4rme\": {}}}"), "line 2, column 14: invalid UTF-8", cli.Refused},
		} {
			r := muster.Run("call", "--nats", nowhere, "join.start.r2", "-f", c.file)
			if r.Code != c.code || strings.Contains(r.Out, `"error_code":"`) != (c.code == cli.Refused) || !strings.Contains(r.Err, c.wantErr) || !strings.Contains(r.Err, c.file) {
				t.Errorf("%s: %+v, want exit %d and %q", what, r, c.code, c.wantErr)
			}
		}
		r := muster.RunIn(`{"state":'up'}`, "call", "--nats", nowhere, "declare.set.h1.a", "-f", "-")
		if r.Code != cli.Refused || !strings.Contains(r.Err, "standard input: line 1, column 10: a single quote") {
			t.Errorf("standard input: %+v", r)
		}
	})
}

func TestCall_AcceptsAnyFileEncoding(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		muster.Serve(t, node.URL())
		const text = "{\r\n  \"agents\": {\"atlas\": {\"state\": \"up\"}},\r\n  \"dry_run\": true\r\n}\r\n"
		utf16 := "\xff\xfe"
		for _, c := range text {
			utf16 += string(c) + "\x00"
		}
		pipe := filepath.Join(t.TempDir(), "pipe")
		if err := syscall.Mkfifo(pipe, 0o600); err != nil {
			t.Fatal(err)
		}
		go func() { _ = os.WriteFile(pipe, []byte(text), 0o600) }() // the test fails if the command never reads the pipe
		for what, file := range map[string]string{
			"CRLF line endings": writeTempFile(t, text), "a byte order mark": writeTempFile(t, "\uFEFF"+text), "UTF-16": writeTempFile(t, utf16), "a pipe": pipe,
		} {
			r := muster.Run("call", "--nats", node.URL(), "declare.apply.h1", "-f", file)
			if r.Code != cli.OK || !strings.Contains(r.Out, `"agents":{"atlas":{"state":"up"}}`) {
				t.Errorf("%s: %+v", what, r)
			}
		}
		r := muster.Run("call", "--nats", node.URL(), "declare.apply.h1", "-f", writeTempFile(t, strings.Replace(text, `"up"`, "\"up\u00a0\"", 1)))
		if r.Code != cli.Refused || !strings.Contains(r.Out, "begins or ends with whitespace (line 2, column 33)") {
			t.Errorf("an invisible space: %+v", r)
		}
		r = muster.Run("call", "--nats", node.URL(), "declare.apply.h1", "-f", writeTempFile(t, ""))
		if r.Code != cli.Refused || !json.Valid([]byte(r.Out)) || !strings.Contains(r.Err, "rack.json is empty") {
			t.Errorf("an empty file: %+v", r)
		}
	})
}

func TestCall_RejectsAnEmptyID(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := muster.Run("call", "--nats", natstest.Reserve(t).URL(), "--id", "", "declare.set.h1.a", `{"state":"up"}`)
		if r.Code != cli.Usage || !strings.Contains(r.Err, "--id is empty") {
			t.Errorf("%+v", r)
		}
	})
}
