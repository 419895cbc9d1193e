package acceptance

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/nats-io/nats-server/v2/server"
)

// queueInterest compares the queue subscriptions of each server's clients with those that the other
// servers have on their routes to it. It returns a summary with one line for each server and route.
// A subject is stale if a route has it and no client does, and missing in the opposite case. The
// servers are read one after the other, so a subscription that has just changed can show as either.
func queueInterest(servers []*natsProcess) (summary string, consistent bool) {
	lines, consistent := []string{"queue interest:"}, true
	local := map[string]map[string]int{} // by server name
	for _, s := range servers {
		var connz server.Connz
		if !s.getMonitor("/connz?subs=detail", &connz) {
			lines = append(lines, s.name+" does not respond")
			continue
		}
		local[s.name] = map[string]int{}
		var clients []string
		for _, c := range connz.Conns {
			if n := countQueueSubscriptions(local[s.name], c.SubsDetail); n > 0 {
				clients = append(clients, fmt.Sprintf("%d of client %d", n, c.Cid))
			}
		}
		lines = append(lines, fmt.Sprintf("%s has %d subjects, with subscriptions: %q", s.name, len(local[s.name]), clients))
	}
	for _, s := range servers {
		var routez server.Routez
		if !s.getMonitor("/routez?subs=detail", &routez) {
			continue
		}
		for _, peer := range servers {
			if peer == s || local[peer.name] == nil {
				continue
			}
			routed := map[string]int{}
			for _, r := range routez.Routes { // a pool of several connections
				if r.RemoteName == peer.name {
					countQueueSubscriptions(routed, r.SubsDetail)
				}
			}
			stale, missing := keysOnlyIn(routed, local[peer.name]), keysOnlyIn(local[peer.name], routed)
			consistent = consistent && len(stale)+len(missing) == 0
			lines = append(lines, fmt.Sprintf("%s routes %d subjects to %s; %d stale %q, %d missing %q", s.name, len(routed), peer.name,
				len(stale), stale[:min(len(stale), 5)], len(missing), missing[:min(len(missing), 5)]))
		}
	}
	return strings.Join(lines, "\n"), consistent
}

// countQueueSubscriptions adds the queue subscriptions to Muster's ops to bySubject, and returns
// their number.
func countQueueSubscriptions(bySubject map[string]int, subs []server.SubDetail) (n int) {
	for _, sub := range subs {
		if sub.Queue != "" && strings.HasPrefix(sub.Subject, "muster.") {
			bySubject[sub.Subject]++
			n++
		}
	}
	return n
}

// keysOnlyIn returns the sorted keys of a that are not in b.
func keysOnlyIn(a, b map[string]int) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(a)), func(key string) bool { return b[key] > 0 })
}
