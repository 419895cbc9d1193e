// Command web is the app that the tutorial in docs/apps.md ships. It reads a greeting from web.json
// and a password from $ADMIN_PASSWORD, and listens on $MUSTER_ADDRESS:$PORT.
package main

import (
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"time"
)

func main() {
	log.SetFlags(0)
	log.Print(serve())
	log.Fatal("shutting down")
}

func serve() error {
	log.Print("reading web.json")
	text, err := os.ReadFile("web.json")
	if err != nil {
		return err
	}
	var settings struct{ Greeting string }
	if err := json.Unmarshal(text, &settings); err != nil || settings.Greeting == "" {
		return errors.Join(errors.New("web.json has no greeting"), err)
	}
	http.HandleFunc("GET /", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, settings.Greeting, "from", os.Getenv("MUSTER_HIVE"))
	})
	http.HandleFunc("GET /admin", func(w http.ResponseWriter, r *http.Request) {
		if _, password, ok := r.BasicAuth(); !ok || subtle.ConstantTimeCompare([]byte(password), []byte(os.Getenv("ADMIN_PASSWORD"))) != 1 {
			http.Error(w, "wrong password", http.StatusUnauthorized)
			return
		}
		fmt.Fprintln(w, "welcome")
	})
	server := &http.Server{Addr: net.JoinHostPort(os.Getenv("MUSTER_ADDRESS"), os.Getenv("PORT")), ReadHeaderTimeout: 5 * time.Second}
	log.Print("listening on ", server.Addr)
	return server.ListenAndServe()
}
