package acceptance

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// appWatcher collects the evidence for an [appJudge]: responses to its own HTTP requests, the
// process table, the app's journal of starts and signals, and the app's status.
type appWatcher struct {
	*webFleet
	world string // see webapp

	mu       sync.Mutex
	judge    appJudge
	journal  *bufio.Reader
	unread   []byte            // the start of a line of the journal
	secrets  map[string]string // passwords by their secret version
	probed   map[string]time.Time
	serving  map[string]*appInstance // by hive, as of its last probe
	pending  []pendingVerdict
	status   appStatusReply
	statusAt time.Time // when that status was requested
	reported map[string]bool
	timeline []string
	claims   int
}

// pendingVerdict waits until every hive has been probed after its event, which completes the evidence.
type pendingVerdict struct {
	at    time.Time
	judge func() error
}

// appStatusReply is the part of app.status that makes claims.
type appStatusReply struct {
	State, Message, Rollout string
	Version, Good           int
	Down                    bool
	Versions                []struct {
		Version int
		Config  struct {
			Env struct {
				Version  string                   `json:"VERSION"`
				Password struct{ Version string } `json:"DB_PASSWORD"`
			}
		}
	}
	Agents []struct {
		Hive, State string
		Version     int
	}
	Changes []struct {
		Time   time.Time
		Change string
	}
}

// watch observes the app until the test ends.
func (w *appWatcher) watch() {
	journal, err := os.Create(w.world + "/journal")
	if err != nil {
		w.t.Fatal(err)
	}
	w.journal = bufio.NewReader(journal)
	w.secrets, w.probed, w.serving, w.reported = map[string]string{}, map[string]time.Time{}, map[string]*appInstance{}, map[string]bool{}
	var loops sync.WaitGroup
	repeat := func(f func()) {
		loops.Go(func() {
			for ; w.t.Context().Err() == nil; <-time.After(250 * time.Millisecond) {
				f()
			}
		})
	}
	for _, h := range w.hives {
		w.probed[h.name] = time.Time{}
		repeat(func() { w.probe(h) })
	}
	repeat(w.readStatus)
	w.t.Cleanup(func() {
		loops.Wait()
		journal.Close()
		w.t.Logf("judged %d instances and %d claims", len(w.judge.instances), w.claims)
		if slices.Sort(w.timeline); w.t.Failed() {
			w.t.Logf("timeline:\n%s", strings.Join(w.timeline[max(0, len(w.timeline)-300):], "\n"))
		}
	})
}

func (w *appWatcher) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

const timelineTime = "15:04:05.000"

// note adds a line to the timeline. The caller holds the lock.
func (w *appWatcher) note(at time.Time, format string, args ...any) {
	w.timeline = append(w.timeline, at.UTC().Format(timelineTime)+" "+fmt.Sprintf(format, args...))
}

// fail fails the test. It prints the status of the app and its rollout once.
func (w *appWatcher) fail(err error) {
	first := !w.t.Failed()
	if w.t.Error(err); !first {
		return
	}
	var rollout string
	w.locked(func() { rollout = w.status.Rollout })
	for _, subject := range []string{"muster.app.status.web", "muster.rollout.status." + rollout} {
		if m, err := w.nc.Request(subject, nil, 5*time.Second); err == nil {
			w.t.Logf("%s: %s", subject, m.Data)
		}
	}
}

// probe sends one request to the hive's app, and then judges what can be judged.
func (w *appWatcher) probe(h *webHive) {
	sent, pid := time.Now(), 0
	request, _ := http.NewRequestWithContext(w.t.Context(), http.MethodGet, fmt.Sprintf("http://%s:%d/", h.address, w.port), nil)
	if response, err := webClient.Do(request); err == nil {
		pid, _ = strconv.Atoi(response.Header.Get("Pid")) // only with status 200
		response.Body.Close()
	}
	if w.t.Context().Err() != nil {
		return
	}
	var verdicts []error
	w.locked(func() {
		w.readJournal()
		var serving *appInstance
		for _, i := range w.judge.instances {
			if i.hive != h.name || i.gone {
				continue
			}
			if i.pid == pid {
				if serving = i; sent.After(i.lastServed) {
					i.lastServed = sent
				}
			}
			if exe, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", i.pid)); exe != w.app {
				i.gone = true
				w.pending = append(w.pending, pendingVerdict{time.Now(), func() error { return w.judge.judgeEnd(i) }})
			}
		}
		if before := w.serving[h.name]; serving != nil && serving != before {
			w.note(sent, "  %s serves %s", h.name, serving.version)
		} else if serving != before {
			w.note(sent, "  %s does not serve", h.name)
		}
		w.serving[h.name], w.probed[h.name] = serving, sent
		verdicts = w.judgePending()
	})
	for _, err := range verdicts {
		w.fail(err)
	}
}

// probedUntil returns the time after which every hive has been probed.
func (w *appWatcher) probedUntil() time.Time {
	until := time.Now()
	for _, at := range w.probed {
		if at.Before(until) {
			until = at
		}
	}
	return until
}

func (w *appWatcher) judgePending() (verdicts []error) {
	slices.SortStableFunc(w.pending, func(a, b pendingVerdict) int { return a.at.Compare(b.at) })
	for until := w.probedUntil(); len(w.pending) > 0 && w.pending[0].at.Before(until); w.pending = w.pending[1:] {
		if err := w.pending[0].judge(); err != nil && !w.reported[err.Error()] {
			w.reported[err.Error()] = true
			w.note(w.pending[0].at, "WRONG: %v", err)
			verdicts = append(verdicts, fmt.Errorf("at %s: %w", w.pending[0].at.UTC().Format(timelineTime), err))
		}
	}
	return verdicts
}

func (w *appWatcher) readJournal() {
	for {
		part, err := w.journal.ReadBytes('\n')
		if w.unread = append(w.unread, part...); err == io.EOF {
			return
		}
		var e struct {
			Time                                    time.Time
			Event, Hive, Version, Password, Message string
			PID                                     int
			Files                                   map[string]string
			Serving                                 bool
		}
		if err := json.Unmarshal(w.unread, &e); err != nil {
			w.t.Errorf("journal: %v: %q", err, bytes.TrimSpace(w.unread))
			return
		}
		w.unread = nil
		if e.Event == "start" {
			i := &appInstance{appBuild: appBuild{e.Version, e.Password}, hive: e.Hive, pid: e.PID, files: e.Files, started: e.Time, previous: w.judge.latest(e.Hive, e.Time)}
			w.judge.instances = append(w.judge.instances, i)
			w.pending = append(w.pending, pendingVerdict{e.Time, func() error { return w.judge.judgeStart(i) }})
			w.note(e.Time, "  %s starts %s with %s (pid %d)", e.Hive, e.Version, e.Password, e.PID)
			continue
		}
		i := w.judge.latest(e.Hive, e.Time)
		switch {
		case i == nil || i.pid != e.PID:
			w.t.Errorf("%s ran pid %d beside %v", e.Hive, e.PID, i)
		case e.Event == "exit":
			i.exited = true
			w.note(e.Time, "  %s exits: %s", e.Hive, e.Message)
		default:
			if i.signalled, i.servedUntilSignal = e.Time, e.Serving; e.Serving {
				i.lastServed = e.Time
			}
			w.pending = append(w.pending, pendingVerdict{e.Time, func() error { return w.judge.judgeSignal(i) }})
			w.note(e.Time, "  %s gets SIGTERM (serving: %t)", e.Hive, e.Serving)
		}
	}
}

// claim has a statement of Muster judged. The caller holds the lock.
func (w *appWatcher) claim(c appClaim) {
	w.claims++
	w.pending = append(w.pending, pendingVerdict{c.received, func() error { return w.judge.judgeClaim(c) }})
}

var rolledBackEntry = regexp.MustCompile(`^version \d+ rolled back`)

func (w *appWatcher) readStatus() {
	sent := time.Now()
	m, err := w.nc.Request("muster.app.status.web", nil, 2*time.Second)
	received := time.Now()
	var s appStatusReply
	if err != nil || m.Header.Get("Nats-Service-Error") != "" { // the server is down, or the app does not exist yet
		return
	} else if err := json.Unmarshal(m.Data, &s); err != nil {
		w.t.Errorf("app.status: %v: %s", err, m.Data)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.status
	w.status, w.statusAt = s, sent
	if s.State != before.State || s.Message != before.Message || s.Version != before.Version {
		w.note(received, "status: %s, version %d, good %d: %s", s.State, s.Version, s.Good, s.Message)
	}
	builds := map[int]appBuild{}
	for _, v := range s.Versions {
		builds[v.Version] = appBuild{v.Config.Env.Version, w.secrets[v.Config.Env.Password.Version]}
	}
	for _, a := range s.Agents {
		if a.State == "healthy" {
			w.claim(appClaim{text: a.Hive + " is healthy", sent: sent, received: received, hive: a.Hive, build: builds[a.Version]})
		}
	}
	if s.State == "healthy" {
		for _, h := range w.hives {
			c := appClaim{text: "healthy, also on " + h.name, sent: sent, received: received, hive: h.name}
			if !strings.Contains(s.Message, "drifted") {
				c.build = builds[s.Good]
			}
			w.claim(c)
		}
	}
	if strings.Contains(s.Message, "rolled back") {
		w.claim(appClaim{text: s.Message, sent: sent, received: received, build: builds[s.Good], rolledBack: true, restored: !strings.Contains(before.Message, "rolled back")})
	}
	for _, c := range s.Changes {
		if rolledBackEntry.MatchString(c.Change) && len(before.Changes) > 0 && c.Time.After(before.Changes[0].Time) && s.Good == before.Good {
			w.claim(appClaim{text: c.Change, sent: c.Time, received: received, build: builds[s.Good]})
		}
	}
}
