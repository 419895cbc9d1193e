package sled

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"muster/functions/join/quorum"
	"muster/runtime/natstest"
	"muster/wire"
)

func open(t testing.TB, dir string) (*store, *state) {
	t.Helper()
	st, s, err := openStore(dir, board(2), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { st.close() })
	return st, s
}

// fullState returns a state with a committed epoch, a coordination, an agent and a network config.
func fullState(t testing.TB) *state {
	cur := must(t)(must(t)(member(t).start(startRequest(), 1, false)).setNetwork(networkRequest(3), true))
	cur = must(t)(cur.setNetwork(networkRequest(4), false))
	cur = must(t)(cur.reconfigure(reconfigureRequest(2, ptr(uint64(1)), boards(3)...)))
	return must(t)(cur.deal(newZeros(), quorum.Secrets{1: newSecret(t)}))
}

func newSecret(t testing.TB) quorum.RackSecret {
	d := newKeyring(t, 3).deal(1, 3, nil)
	return d.Secret
}

func TestStore_IsPrivateAndPersistent(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	st, s := open(t, dir)
	if s.baseboard != board(2) || s.key.Public() == "" || s.rackID != "" {
		t.Errorf("fresh: %+v", s.identity())
	}
	cur := fullState(t)
	if err := st.save(cur); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]fs.FileMode{"": 0o700 | fs.ModeDir, stateFile: 0o600, "lock": 0o600} {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil || info.Mode() != want {
			t.Errorf("%q: %v, %v; want %v", name, info.Mode(), err, want)
		}
	}
	if err := st.close(); err != nil {
		t.Fatal(err)
	}
	_, again := open(t, dir)
	assertSameState(t, again, cur)
}

// assertSameState fails the test unless both states have the same encoding.
func assertSameState(t testing.TB, got, want *state) {
	t.Helper()
	a, err := encodeState(got)
	if err != nil {
		t.Fatal(err)
	}
	b, err := encodeState(want)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(a, b) {
		t.Errorf("read %s\nwant %s", a, b)
	}
}

func TestStore_RestrictsAnExistingDirectory(t *testing.T) {
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	open(t, dir)
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
}

func TestStore_IsLockedByOneProcess(t *testing.T) {
	dir := t.TempDir()
	st, _ := open(t, dir)
	if _, _, err := openStore(dir, board(2), rand.Reader); err == nil {
		t.Fatal("a second process can open the store")
	}
	if err := st.close(); err != nil {
		t.Fatal(err)
	}
	open(t, dir)
}

func TestStore_BelongsToOneSled(t *testing.T) {
	dir := t.TempDir()
	st, _ := open(t, dir)
	st.close()
	if _, _, err := openStore(dir, board(3), rand.Reader); err == nil {
		t.Error("another sled can open the store")
	}
}

// A crash in the middle of writing leaves a torn file beside the good one.
func TestStore_DiscardsATornTemporaryFile(t *testing.T) {
	dir := t.TempDir()
	st, _ := open(t, dir)
	cur := fullState(t)
	if err := st.save(cur); err != nil {
		t.Fatal(err)
	}
	st.close()
	data, err := os.ReadFile(filepath.Join(dir, stateFile))
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range []int{0, 1, len(data) / 2, len(data) - 1} {
		torn := filepath.Join(dir, stateFile+tempSuffix)
		if err := os.WriteFile(torn, data[:n], 0o600); err != nil {
			t.Fatal(err)
		}
		st, again := open(t, dir)
		assertSameState(t, again, cur)
		if _, err := os.Stat(torn); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the torn file remains: %v", err)
		}
		st.close()
	}
}

// An unreadable state file is never loaded in part, and is left unchanged.
func TestStore_UnreadableIsAnError(t *testing.T) {
	cur := fullState(t)
	good, err := encodeState(cur)
	if err != nil {
		t.Fatal(err)
	}
	text := string(good)
	share := text[strings.Index(text, `"share":"`)+9:][:88]
	replace := func(old, with string) string {
		if !strings.Contains(text, old) {
			t.Fatalf("no %q in the state", old)
		}
		return strings.Replace(text, old, with, 1)
	}
	for name, bad := range map[string]string{
		"empty":                    "",
		"a space":                  " ",
		"null":                     "null",
		"an empty object":          "{}",
		"zeros":                    strings.Repeat("\x00", len(text)),
		"half":                     text[:len(text)/2],
		"no last byte":             text[:len(text)-1],
		"trailing data":            text + "{}",
		"a newer version":          replace(`"version":1`, `"version":2`),
		"an unknown field":         replace(`"version":1`, `"version":1,"more":true`),
		"a duplicate field":        replace(`"version":1`, `"version":1,"version":1`),
		"another type":             replace(`"committed":true`, `"committed":"yes"`),
		"no key":                   replace(`"exchange_seed":"SX`, `"exchange_seed":"S`),
		"a broken share":           replace(share, strings.Repeat("A", 87)+"="),
		"another share":            replace(share, shareOf(t, cur, board(1))),
		"another rack":             replace(`"rack_id":"`+rack+`","epochs"`, `"rack_id":"other","epochs"`),
		"no rack":                  replace(`"rack_id":"`+rack+`","epochs"`, `"epochs"`),
		"no sled":                  replace(`"serial_number":"2FAKE002"},"exchange_seed"`, `"serial_number":""},"exchange_seed"`),
		"an illegal threshold":     replace(`"threshold":2`, `"threshold":1`),
		"a member's share is lost": replace(`"shares":[{"member":{"part_number":"913-0000019","serial_number":"2FAKE001"},`, `"shares":[{"member":{"part_number":"913-0000019","serial_number":"2FAKE002"},`),
		"no network config":        text[:strings.Index(text, `"config":{"rack_subnet"`)] + `"written":false}}`,
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, stateFile)
			if err := os.WriteFile(path, []byte(bad), 0o600); err != nil {
				t.Fatal(err)
			}
			_, _, err := openStore(dir, board(2), rand.Reader)
			if err == nil {
				t.Fatal("the file was loaded")
			}
			assertNoSecrets(t, err.Error(), cur)
			if left, _ := os.ReadFile(path); string(left) != bad {
				t.Error("the file was changed")
			}
			// The directory can be used once the file is repaired.
			if err := os.WriteFile(path, good, 0o600); err != nil {
				t.Fatal(err)
			}
			open(t, dir)
		})
	}
}

func shareOf(t *testing.T, s *state, b wire.Baseboard) string {
	data, err := encodeState(s)
	if err != nil {
		t.Fatal(err)
	}
	_, after, ok := strings.Cut(string(data), `"serial_number":"`+b.SerialNumber+`"},"share":"`)
	if !ok {
		t.Fatal("no such share")
	}
	return after[:88]
}

func TestStore_DirectoryAtTheStateFilesPathIsAnError(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, stateFile), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, _, err := openStore(dir, board(2), rand.Reader); err == nil {
		t.Error("the directory was treated as a missing state file")
	}
}

func TestUpdate_HasNoEffectIfTheSaveFails(t *testing.T) {
	s := newSled(t, t.TempDir(), board(2), &logBuffer{})
	torn := filepath.Join(s.Dir, stateFile+tempSuffix)
	if err := os.Mkdir(torn, 0o700); err != nil {
		t.Fatal(err)
	}
	c := newKeyring(t, 3)
	c.keys[board(2)] = s.state.Load().key
	request := c.prepare(c.deal(1, 3, nil), board(2))
	if err := s.applyPrepare(t.Context(), request); code(err) != wire.Internal {
		t.Fatalf("%v", err)
	}
	if s.state.Load().rackID != "" {
		t.Error("the unsaved state is visible")
	}
	if err := os.Remove(torn); err != nil {
		t.Fatal(err)
	}
	if err := s.applyPrepare(t.Context(), request); err != nil {
		t.Error(err)
	}
}

// writerDir makes the test binary a process that writes states to it until it is killed; see TestStore_SurvivesKill.
const writerDir = "MUSTER_TEST_WRITER_DIR"

func TestMain(m *testing.M) {
	if dir := os.Getenv(writerDir); dir != "" {
		fmt.Fprintln(os.Stderr, writeForever(dir))
		os.Exit(1)
	}
	os.Exit(natstest.Main(m))
}

func writeForever(dir string) error {
	st, cur, err := openStore(dir, board(2), rand.Reader)
	if err != nil {
		return err
	}
	for g := cur.appliedGeneration + 1; ; g++ {
		if cur, err = cur.setNetwork(networkRequest(g), true); err != nil {
			return err
		}
		if err := st.save(cur); err != nil {
			return err
		}
		fmt.Println(g)
	}
}

func TestStore_SurvivesKill(t *testing.T) {
	dir := t.TempDir()
	acked := uint64(0)
	for round := range 6 {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), writerDir+"="+dir)
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		lines := bufio.NewScanner(out)
		for n := 0; lines.Scan(); n++ {
			if acked, err = strconv.ParseUint(lines.Text(), 10, 64); err != nil {
				t.Fatal(err)
			}
			if n == 10+7*round {
				cmd.Process.Kill() //nolint:errcheck // it fails only if the process has exited
			}
		}
		cmd.Wait() //nolint:errcheck // it was killed
		st, cur := open(t, dir)
		if cur.appliedGeneration < acked {
			t.Fatalf("generation %d was acknowledged, but the store has %d", acked, cur.appliedGeneration)
		}
		st.close()
	}
}
