package machine

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/functions/join/quorum"
	"muster/internal/testing/property"
	"muster/internal/testing/tier"
	"muster/wire"
)

// disaster is a rack whose sleds fail permanently and are reinstalled, and whose record is restored
// to any earlier revision, while an operator changes it.
type disaster struct {
	chaos
	spares  []wire.Baseboard // free sleds that never fail
	draws   uint64
	configs int // network configs are numbered in the order of their requests
	newest  map[*modelSled]seenConfig
	// shares lists the sleds whose share of each epoch no disaster has destroyed.
	shares map[*quorum.Configuration][]wire.Baseboard
	// commits lists the sleds that have ever committed each epoch.
	commits map[*quorum.Configuration][]wire.Baseboard
}

// seenConfig is the number of a sled's confirmed config, and the key that it had then.
type seenConfig struct{ key, number int }

func numberOf(c *wire.RackNetworkConfig) int {
	if c == nil {
		return 0
	}
	n, _ := strconv.Atoi(strings.TrimPrefix(c.InfraIPLast, "2001:db8::"))
	return n
}

// watchSleds records the shares, and verifies that no sled returns to an older confirmed config.
func (d *disaster) watchSleds() {
	d.tick()
	for b, s := range d.sleds {
		now := seenConfig{s.key, numberOf(s.confirmed().Config)}
		if before := d.newest[s]; before.key == now.key && now.number < before.number {
			d.t.Fatalf("sled %s went from config %d back to %d\n%s", b, before.number, now.number, encodeRecord(d.rec))
		}
		d.newest[s] = now
		for epoch, c := range s.configs {
			if !s.dead {
				d.shares[c] = union(d.shares[c], []wire.Baseboard{b})
			}
			if s.commits[epoch] {
				d.commits[c] = union(d.commits[c], []wire.Baseboard{b})
			}
		}
	}
}

// destroy removes a sled's shares, by killing it permanently or by reinstalling it.
func (d *disaster) destroy(s *modelSled, forGood bool) {
	for c, holders := range d.shares {
		d.shares[c] = subtract(holders, []wire.Baseboard{s.board})
	}
	if d.recordLoss(s.board); forGood {
		s.dead, s.silent = true, true
	} else {
		s.wipe()
	}
}

// uniform returns a number below n. The ranges of package rapid prefer small numbers.
func (d *disaster) uniform(n int) int {
	d.draws++
	return rand.New(rand.NewPCG(rapid.Uint64().Draw(d.t, "number"), d.draws)).IntN(n)
}

func (d *disaster) reconnect() {
	for _, s := range d.sleds {
		s.silent, s.broken = s.dead, map[string]int{}
	}
}

// request sends a random request. After a restore, nothing can protect a sled that is out of reach
// from an operator who replaces it, so the living sleds reconnect first.
func (d *disaster) request() {
	if d.restored {
		d.reconnect()
	}
	var err error
	what := []string{"members", "members", "members", "configure", "configure", "confirm", "complete", "adopt"}[d.uniform(8)]
	switch {
	case !d.rec.Exists():
	case d.rec.State == AwaitingCompletion, what == "complete":
		_, _, err = d.complete()
	case what == "members":
		j := d.corrected()
		if len(j.TrustQuorumPeers) < quorum.MinMembers {
			return
		}
		if _, err = d.members(j.TrustQuorumPeers)(); !d.rec.Joined() && !d.restored && err != nil {
			j.RackNetworkConfig = d.simulation.configs[d.rec.Accepted]
			_, _, err = d.begin(d.stage(ByJoin, j))
		}
	case what == "configure":
		d.configs++
		_, err = d.configure(configNumber(d.configs), time.Duration(rapid.SampledFrom([]int{0, 0, 3, 20}).Draw(d.t, "within"))*time.Second)
	case what == "confirm":
		_, err = d.confirm(d.rec.CurrentGeneration())
	case what == "adopt":
		_, err = d.adopt(false)
	}
	d.countCode(err)
}

// secretToKeep returns the epoch whose secret the rack must end with, or nil if all are lost. That is
// the newest one that was ever usable, because a threshold committed it, unless disasters have
// destroyed it. Otherwise it is the newest committed one of which a threshold of shares is left.
func (d *disaster) secretToKeep() (keep *quorum.Configuration) {
	var usable *quorum.Configuration
	for c, committed := range d.commits {
		if len(committed) >= c.Threshold && (usable == nil || c.Epoch > usable.Epoch) {
			usable = c
		}
		left := slices.DeleteFunc(c.Baseboards(), func(b wire.Baseboard) bool { return d.sleds[b].dead || d.sleds[b].configs[c.Epoch] != c })
		if len(left) >= c.Threshold && (keep == nil || c.Epoch > keep.Epoch) {
			keep = c
		}
	}
	if usable != nil && len(d.shares[usable]) >= usable.Threshold {
		return usable
	}
	return keep
}

// followAdvice sends the request that the status calls for, and returns false if it calls for none.
func (d *disaster) followAdvice() bool {
	s := d.observe()
	living := slices.DeleteFunc(slices.Clone(d.rec.Peers), func(b wire.Baseboard) bool { return d.sleds[b].dead })
	advice := s.Message
	for _, p := range s.Problems {
		advice += p.Problem
	}
	var err error
	switch {
	case d.unrecorded() != "" || strings.Contains(advice, "join adopt"):
		if _, err = d.adopt(false); err != nil && code(err) == string(wire.TooFewMembers) {
			d.seen["forced"]++
			_, err = d.adopt(true)
		}
		if err != nil && code(err) == string(wire.MultirackJoinNotStarted) {
			_, _, _ = d.begin(d.stage(ByJoin, &wire.JoinRequest{TrustQuorumPeers: d.spares, RackNetworkConfig: configNumber(d.configs)}))
			_, err = d.adopt(true)
			d.seen["adopted without a network config"]++
		}
		d.seen["adopted"]++
	case len(living) < len(d.rec.Peers) || strings.Contains(advice, "join members"):
		for _, b := range subtract(d.spares, living) {
			if len(living) < quorum.MinMembers {
				living = append(living, b)
			}
		}
		if d.rec.trial() != nil {
			return true
		}
		if _, err = d.members(living)(); err != nil && code(err) == string(wire.TooFewMembers) { // keep a sled that has a share
			_, err = d.members(union(living, d.livingHolders()))()
		}
	case strings.Contains(advice, "include a responsive sled"):
		_, _, err = d.begin(d.stage(ByJoin, &wire.JoinRequest{TrustQuorumPeers: union(living, d.livingHolders()), RackNetworkConfig: d.simulation.configs[d.rec.Accepted]}))
	case !d.rec.Joined():
		_, _, err = d.complete()
	default:
		return s.Change != nil || advice != ""
	}
	d.countCode(err)
	return true
}

func (d *disaster) livingHolders() []wire.Baseboard {
	return slices.DeleteFunc(slices.Clone(d.rec.Holders()), func(b wire.Baseboard) bool { return d.sleds[b].dead })
}

// checkSettled verifies that every member works, and has the secret of keep and the newest config.
func (d *disaster) checkSettled(keep *quorum.Configuration) {
	subnets, newest := map[wire.Subnet]bool{}, 0
	for _, b := range d.rec.Peers {
		newest = max(newest, d.newest[d.sleds[b]].number)
	}
	for i, b := range d.rec.Peers {
		s := d.sleds[b]
		if s.dead || s.committed != d.rec.Epoch || s.started == nil || s.started.ID != d.rec.Sleds[i].ID || subnets[s.started.Subnet] ||
			s.generation != d.rec.Accepted || numberOf(s.network) != newest || numberOf(d.simulation.configs[d.rec.Accepted]) != newest {
			d.t.Fatalf("member %s is not settled: %+v\n%s", b, s, encodeRecord(d.rec))
		}
		subnets[s.started.Subnet] = true
		c := s.configs[s.committed]
		for c != nil && c != keep {
			c = d.basedOn[c]
		}
		if c == nil {
			d.t.Fatalf("the secret of epoch %d is lost\n%s", keep.Epoch, encodeRecord(d.rec))
		}
	}
}

func (d *disaster) run(rt *rapid.T) {
	d.t, d.all, d.spares, d.configs = rt, sledsNamed("s01..s07"), sledsNamed("x,y,z"), 1
	d.simulation = newSimulation(rt, slices.Concat(d.all, d.spares)...)
	d.backups = []backup{d.latestBackup()}
	kind, size := rapid.SampledFrom([]string{ByJoin, ByJoin, ByInitialize}).Draw(rt, "kind"), rapid.IntRange(3, 5).Draw(rt, "members")
	_, _, _ = d.begin(d.stage(kind, &wire.JoinRequest{TrustQuorumPeers: d.all[:size], RackNetworkConfig: configNumber(1)}))
	losses, restores := rapid.SampledFrom([]int{2, 1, 3, 0}).Draw(rt, "losses"), rapid.SampledFrom([]int{1, 2, 0, 3}).Draw(rt, "restores")
	restore := func() {
		restores--
		d.restore(d.backups[d.uniform(len(d.backups))])
	}
	for range rapid.SampledFrom([]int{120, 60, 30, 12}).Draw(rt, "events") {
		committing := d.rec.State == Committing && d.rec.Joined() // the most dangerous moment
		switch n := d.uniform(60); {
		case losses > 0 && (n == 0 || committing && n < 20):
			losses--
			d.destroy(d.sleds[d.all[d.uniform(len(d.all))]], d.uniform(3) > 0)
		case n == 1 && restores > 1:
			restore()
		case n < 26:
			d.step(3)
		case n < 36:
			d.request()
		case n < 40:
			d.reconnect()
		case n < 43:
			d.announce(d.sled())
		default:
			d.move()
		}
		d.watchSleds()
	}
	if restores > 0 {
		restore()
		for range rapid.IntRange(0, 30).Draw(rt, "events while the sleds reconnect") {
			d.move()
			d.watchSleds()
		}
	}
	d.reconnect()
	keep := d.secretToKeep()
	if keep == nil {
		d.seen["no secret survived"]++
		return
	}
	for round := 0; round == 0 || d.followAdvice(); round++ {
		if round > 20 {
			rt.Fatalf("epoch %d can be recovered, but following the advice does not settle the rack: %s\n%s", keep.Epoch, (&story{simulation: d.simulation}).describe(), encodeRecord(d.rec))
		}
		for range 8 {
			d.step(3)
			d.now = d.now.Add(time.Second)
			d.watchSleds()
		}
		for _, b := range d.all {
			d.announce(d.sleds[b])
		}
	}
	d.checkSettled(keep)
	d.seen["settled"]++
}

// While a threshold of an epoch's shares survives, the requests that status advises reach a settled
// rack with that secret, and no sled returns to an older config except from its own trial.
func TestRack_Property_SurvivesLossesAndRestores(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	seen := map[string]int{}
	property.Check(t, func(rt *rapid.T) {
		d := &disaster{
			newest: map[*modelSled]seenConfig{}, shares: map[*quorum.Configuration][]wire.Baseboard{}, commits: map[*quorum.Configuration][]wire.Baseboard{},
		}
		d.run(rt)
		for name, n := range d.seen {
			seen[name] += n
		}
	})
	for _, name := range []string{"settled", "adopted", "no secret survived", string(wire.RecordBehind)} {
		if seen[name] == 0 && !t.Failed() {
			t.Errorf("no run reached %q", name)
		}
	}
	t.Logf("reached %v", seen)
}

func (s *story) describe() string { return s.summarize(s.observe()) + "\n" + s.show() }
