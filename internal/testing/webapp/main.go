// Command webapp is the HTTP app that the acceptance tests deploy on hives. It
// listens on $MUSTER_ADDRESS:$PORT, where the address defaults to 127.0.0.1, and responds to every
// request with "$VERSION $MUSTER_HIVE".
//
// $FAULT makes it fail half a second after it starts, late enough to pass a first health check:
//
//	crash      exit with code 1
//	hang       keep the port open and stop responding
//	kill-hive  kill the hive process, whose pid is in the file $PID_DIR/$MUSTER_HIVE, then crash
//
// kill-hive kills the hive only once per $VERSION; later runs only crash. The app also hangs while its
// working directory has a file named "hang". With these faults, it works:
//
//	flaky      exit with code 1 after 6 s; needs $WORLD
//	slow       take 12 s to stop; needs $WORLD
//	scribble   overwrite one of its files and its secret; needs $WORLD
//
// Otherwise the app exits at once on SIGTERM, so requests fail unless clients stop using it beforehand.
// See [world] for the faults that come from outside.
package main

import (
	"cmp"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

const faultDelay = 500 * time.Millisecond

func main() {
	log.SetFlags(0)
	version, hive, fault := os.Getenv("VERSION"), os.Getenv("MUSTER_HIVE"), os.Getenv("FAULT")
	outside := &world{dir: os.Getenv("WORLD"), version: version, hive: hive}
	outside.start(fault)
	started := time.Now()
	time.AfterFunc(faultDelay, func() {
		// The directory is a marker that survives restarts: Mkdir succeeds only the first time.
		if fault == "kill-hive" && os.Mkdir("killed-by-"+version, 0o700) == nil {
			kill(filepath.Join(os.Getenv("PID_DIR"), hive))
		}
		if fault == "crash" || fault == "kill-hive" {
			outside.exit(1, "cannot open the database")
		}
	})
	if fault == "flaky" {
		go outside.runOutOfMemory()
	}
	listener, err := net.Listen("tcp", net.JoinHostPort(cmp.Or(os.Getenv("MUSTER_ADDRESS"), "127.0.0.1"), os.Getenv("PORT")))
	if err != nil {
		outside.exit(1, err.Error())
	}
	outside.listening.Store(true)
	log.Fatal(http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := os.Stat("hang"); err == nil || fault == "hang" && time.Since(started) > faultDelay {
			<-r.Context().Done()
			return
		}
		if outside.refusesRequests() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Pid", strconv.Itoa(os.Getpid()))
		fmt.Fprint(w, version, " ", hive)
	})))
}

// kill sends SIGKILL to the process whose pid is in pidFile.
func kill(pidFile string) {
	text, _ := os.ReadFile(pidFile)
	if pid, _ := strconv.Atoi(string(text)); pid > 1 {
		_ = syscall.Kill(pid, syscall.SIGKILL) // the hive may have exited already
	}
}
