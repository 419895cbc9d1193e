package acceptance

import (
	"fmt"
	"hash/crc32"
	"strings"
	"testing"

	"muster/functions/join"
	"muster/runtime/natstest"
	"muster/wire"
)

// subnetOf returns a distinct subnet for each rack. That of r1 is the one in joinBody.
func subnetOf(rack string) string {
	if rack == "r1" {
		return "fd00:1122:3344:200::/56"
	}
	sum := crc32.ChecksumIEEE([]byte(rack))
	return fmt.Sprintf("fd01:%x:%x:200::/56", sum>>16, sum&0xffff)
}

// rackBody is like joinBody, with the rack's own subnet.
func rackBody(rack, infraLast string, serials ...string) string {
	return strings.Replace(joinBody(infraLast, serials...), subnetOf("r1"), subnetOf(rack), 1)
}

func TestRackSubnet_BelongsToOneRack(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		f.serve("join")
		body, first := joinBody("172.20.15.22", "a", "b", "c"), ""
		for range 3 {
			if first != "" {
				f.reset(first)
			}
			var won []string
			answers := requestConcurrently(t, f.nc, 8, func(i int) request {
				return request{subject: fmt.Sprint("muster.join.start.r", i), body: body, headers: []string{wire.HeaderTimeout, "20s"}}
			})
			for i, a := range answers {
				if a.failure == nil {
					won = append(won, fmt.Sprint("r", i))
				}
			}
			if len(won) != 1 {
				t.Fatalf("%v have the subnet", won)
			}
			first = won[0]
			for _, a := range answers {
				if a.failure != nil && a.mustFailWith(t, wire.InvalidRequest).Details["rack"] != first {
					t.Errorf("%s has it: %s", first, a.raw)
				}
			}
		}
		f.startJoin("other", "172.20.15.22", "d", "e", "f")
		mustRequest(t, f.nc, "muster.join.start.other", strings.Replace(body, "fd00:1122:3344:200", "FD00:1122:3344:0200", 1)).mustFailWith(t, wire.InvalidRequest)

		// The first release stored racks without a subnet claim.
		racks := openBucket(t, f.nc, wire.BucketRacks)
		record, _ := racks.value(first)
		racks.put("elder", record)
		for rack, other := range map[string]string{first: "elder", "elder": first} {
			f.waitStatus(startLimit, rack, "names "+other, func(s join.Status) bool { return strings.Contains(fmt.Sprint(s.Problems), "with rack "+other) })
		}
		mustRequest(t, f.nc, "muster.join.start."+first, joinBody("172.20.15.23", "a", "b", "c")).mustSucceed(t)
		f.reset(first)
		mustRequest(t, f.nc, "muster.join.start."+first, body).mustFailWith(t, wire.InvalidRequest)

		racks.put("other", "{")
		mustRequest(t, f.nc, "muster.join.start.third", rackBody("other", "172.20.15.22", "g", "h", "i")).mustFailWith(t, wire.CorruptRecord)
	})
}
