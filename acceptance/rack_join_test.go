package acceptance

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/functions/join"
	"muster/runtime/natstest"
	"muster/wire"
)

// joinBody returns a join request for sleds with these serial numbers. Its md5 key is a secret.
func joinBody(infraLast string, serials ...string) string {
	var peers []string
	for _, s := range serials {
		peers = append(peers, fmt.Sprintf(`{"part_number":"913-0000019","serial_number":"%s"}`, s))
	}
	return fmt.Sprintf(`{"trust_quorum_peers":[%s],"rack_network_config":{"rack_subnet":"fd00:1122:3344:200::/56",
		"infra_ip_first":"172.20.15.21","infra_ip_last":"%s","bgp":[{"asn":65547,"originate":[]}],
		"ports":[{"port":"qsfp0","switch":"switch0","addresses":[{"address":{"type":"static","ip_net":"172.20.15.53/24"}}],"routes":[],
		"bgp_peers":[{"asn":65547,"port":"qsfp0","addr":{"type":"numbered","target_addr":"172.20.15.51"},"md5_auth_key":"hush-hush"}],
		"uplink_port_speed":"speed100_g"}]}}`, strings.Join(peers, ","), infraLast)
}

func serials(n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprintf("2FAKE%03d", i+1))
	}
	return all
}

// waitState waits until a rack is in a state.
func waitState(t *testing.T, nc *nats.Conn, rack string, want join.State) (s join.Status) {
	t.Helper()
	natstest.Eventually(t, startLimit, fmt.Sprintf("rack %s is %s", rack, want), func() bool {
		a, err := tryRequest(nc, 5*time.Second, "muster.join.status."+rack, "")
		if err != nil || a.failure != nil {
			return false
		}
		s = join.Status{}
		a.mustDecode(t, &s)
		return s.State == want
	})
	return s
}

// An operator mistypes a sled, sees which one is missing, and corrects the request. The join
// continues with the same id.
func TestJoinOfAMistypedSled(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		replica, nc := f.serve("join"), f.nc
		f.runSleds(serials(3)...)
		var first, again wire.JoinStarted
		mustRequest(t, nc, "muster.join.start.r2", joinBody("172.20.15.22", "2FAKE001", "2FAKE002", "2FAKE0O3")).mustDecode(t, &first)
		s := waitState(t, nc, "r2", join.Preparing)
		natstest.Eventually(t, startLimit, "only the mistyped sled is awaited", func() bool {
			s = waitState(t, nc, "r2", join.Preparing)
			return len(s.Missing) == 1 && s.Missing[0].SerialNumber == "2FAKE0O3"
		})
		mustRequest(t, nc, "muster.join.start.r2", joinBody("172.20.15.22", serials(3)...)).mustDecode(t, &again)
		if again.ID != first.ID || again.Generation != first.Generation || !again.Changed {
			t.Errorf("the correction got %+v after %+v", again, first)
		}
		s = waitState(t, nc, "r2", join.AwaitingCompletion)
		for _, sled := range s.Sleds {
			if sled.StartState.Type != "started" {
				t.Errorf("sled %s is %s", sled.Baseboard, sled.StartState.Type)
			}
		}
		// The network config is corrected while the rack awaits completion. Complete is rejected
		// until the config is written, and then returns its generation.
		var third wire.JoinStarted
		mustRequest(t, nc, "muster.join.start.r2", joinBody("172.20.15.23", serials(3)...)).mustDecode(t, &third)
		if third.Generation <= first.Generation || third.ID != first.ID {
			t.Errorf("another config got %+v after %+v", third, first)
		}
		var done wire.JoinCompleted
		natstest.Eventually(t, startLimit, "the join is completed", func() bool {
			a := mustRequest(t, nc, "muster.join.complete.r2", "")
			if a.failure != nil {
				a.mustFailWith(t, wire.MultirackJoinPendingConfigUpdate)
				return false
			}
			a.mustDecode(t, &done)
			return true
		})
		if done.BootstoreGeneration != third.Generation {
			t.Errorf("completed with generation %d, accepted was %d", done.BootstoreGeneration, third.Generation)
		}
		before := len(openBucket(t, nc, wire.BucketRacks).history("r2"))
		answers := requestConcurrently(t, nc, 10, func(int) request { return request{subject: "muster.join.complete.r2"} })
		for _, a := range answers {
			var same wire.JoinCompleted
			if a.mustDecode(t, &same); same != done {
				t.Errorf("complete again: %s", a.raw)
			}
		}
		if after := len(openBucket(t, nc, wire.BucketRacks).history("r2")); after != before {
			t.Errorf("completing again changed the record: %d revisions, were %d", after, before)
		}
		mustRequest(t, nc, "muster.join.start.r2", joinBody("172.20.15.24", serials(3)...)).mustFailWith(t, wire.MultirackJoinCompleted)
		if network := mustRequest(t, nc, "muster.join.network.r2", ""); !strings.Contains(string(network.raw), "redacted") {
			t.Errorf("network: %s", network.raw)
		}
		for _, e := range openBucket(t, nc, wire.BucketRacks).history("r2") {
			if strings.Contains(string(e.Value()), "hush") {
				t.Error("a rack record holds a secret")
			}
		}
		if strings.Contains(replica.err.String(), "hush") || strings.Contains(replica.out.String(), "hush") {
			t.Error("the log holds a secret")
		}
		// After a reset, the same sleds join again.
		mustRequest(t, nc, "muster.join.reset.r2", `{"confirm":"r2","force":true}`).mustDecode(t, &wire.RackWasReset{})
		waitState(t, nc, "r2", join.Uninitialized)
		mustRequest(t, nc, "muster.join.start.r2", joinBody("172.20.15.22", serials(3)...)).mustDecode(t, &wire.JoinStarted{})
		waitState(t, nc, "r2", join.AwaitingCompletion)
	})
}

// openBucket opens a KV bucket for direct access, bypassing Muster.
func openBucket(t *testing.T, nc *nats.Conn, name string) bucket {
	t.Helper()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	kv, err := js.KeyValue(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return bucket{t: t, js: js, kv: kv}
}
