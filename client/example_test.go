package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
)

// This example watches the backends of a service. It distinguishes a service that has no backends
// from one whose backends are unknown.
func ExampleWatch() {
	nc, err := nats.Connect(nats.DefaultURL)
	if err != nil {
		log.Fatal(err)
	}
	defer nc.Close()
	w, err := client.Watch(context.Background(), nc, "mgs")
	if err != nil {
		log.Fatal(err)
	}
	defer w.Close()
	for range w.Changes() {
		backends, err := w.Backends()
		var stale *client.StaleError
		switch {
		case err == nil:
			fmt.Println("now:", backends)
		case errors.As(err, &stale):
			fmt.Printf("last known, %v old: %v\n", time.Since(stale.Since), backends)
		default: // client.ErrNobody, client.ErrNotYet, client.ErrClosed
			fmt.Println("not known:", err)
		}
	}
}
