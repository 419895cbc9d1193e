package main

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/micro"

	"muster/cmd/muster/cli"
	"muster/runtime/natstest"
)

func TestVersion_OfTheProgramAndOfItsServices(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := muster.Run("--version")
		if r.Code != cli.OK || r.Err != "" || !regexp.MustCompile(`^muster .+\nneeds nats-server 2\.\d+\.\d+ or later\n$`).MatchString(r.Out) {
			t.Errorf("%+v", r)
		}
		node := natstest.Start(t)
		muster.Serve(t, node.URL())
		reply, err := natstest.Connect(t, node.URL()).Request("$SRV.PING.muster-declare", nil, 5*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		var ping micro.Ping
		if err := json.Unmarshal(reply.Data, &ping); err != nil {
			t.Fatal(err)
		}
		if want := strings.TrimSuffix(strings.Fields(r.Out)[1], ","); ping.Version != want {
			t.Errorf("the service has version %s, but --version says %s", ping.Version, want)
		}
	})
}
