package main

import (
	"encoding/json"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// The observer's tests repeat these values.
const (
	startDelay = 400 * time.Millisecond // before the app listens
	slowStop   = 12 * time.Second       // longer than the default stop.timeout
	flakyDelay = 6 * time.Second
)

// world is the directory $WORLD, which stands for everything outside Muster. Its files are:
//
//	password        the database's password. The app does not start with another $DB_PASSWORD
//	broken-HIVE     the app does not start on that hive
//	broken-VERSION  that version responds with 503, as after a migration
//	idle            a flaky version postpones its crash, by 6 s at a time
//	journal         the app appends a line of JSON when it starts, gets SIGTERM, and exits
//
// At its start, the app breaks the versions that $BREAKS lists. Without $WORLD, the methods do
// nothing but exit.
type world struct {
	dir, version, hive  string
	listening, stopping atomic.Bool
	exiting             sync.Mutex
}

type journalEntry struct {
	Time                          time.Time
	Event, Hive, Version, Message string
	PID                           int
	Password                      string            // at a start
	Files                         map[string]string // at a start
	Serving                       bool
}

func (w *world) record(e journalEntry) {
	if w.dir == "" {
		return
	}
	e.Time, e.Hive, e.Version, e.PID = time.Now(), w.hive, w.version, os.Getpid()
	f, err := os.OpenFile(filepath.Join(w.dir, "journal"), os.O_WRONLY|os.O_APPEND, 0)
	must(err)
	must(json.NewEncoder(f).Encode(e))
	must(f.Close())
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func (w *world) exit(code int, message string) {
	w.exiting.Lock()
	w.record(journalEntry{Event: "exit", Message: message})
	log.Print(message)
	os.Exit(code)
}

func (w *world) has(name string) bool {
	_, err := os.Stat(filepath.Join(w.dir, name))
	return err == nil
}

func (w *world) isBroken(name string) bool { return w.has("broken-" + name) }

func (w *world) runOutOfMemory() {
	for range time.Tick(flakyDelay) {
		if !w.has("idle") {
			w.exit(1, "out of memory")
		}
	}
}

func (w *world) refusesRequests() bool {
	return w.dir != "" && (w.stopping.Load() || w.isBroken(w.version))
}

// start returns when the app may listen.
func (w *world) start(fault string) {
	if w.dir == "" {
		return
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)
	files := map[string]string{}
	for _, name := range []string{"a.conf", "b.conf", "password"} {
		text, _ := os.ReadFile(name) // the observer reports a missing file as an empty one
		files[name] = string(text)
	}
	password := os.Getenv("DB_PASSWORD")
	w.record(journalEntry{Event: "start", Password: password, Files: files})
	go w.stopOn(signals, fault)

	if valid, _ := os.ReadFile(filepath.Join(w.dir, "password")); string(valid) != password {
		w.exit(1, "the database refuses the password")
	}
	if w.isBroken(w.hive) {
		w.exit(1, "this host lacks a library")
	}
	for version := range strings.FieldsSeq(os.Getenv("BREAKS")) {
		must(os.WriteFile(filepath.Join(w.dir, "broken-"+version), nil, 0o600))
	}
	if fault == "scribble" {
		for _, name := range []string{"a.conf", "password"} {
			_ = os.Chmod(name, 0o600) // the next line reports any problem
			if err := os.WriteFile(name, []byte("scribbled"), 0o600); err != nil {
				w.exit(1, err.Error())
			}
		}
	}
	time.Sleep(startDelay)
}

func (w *world) stopOn(signals <-chan os.Signal, fault string) {
	<-signals
	w.record(journalEntry{Event: "signal", Serving: w.listening.Load() && !w.refusesRequests() && fault != "hang"})
	w.stopping.Store(true)
	if fault == "slow" {
		time.Sleep(slowStop)
	}
	w.exit(0, "stopped")
}
