package machine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/internal/fleet"
	"muster/wire"
)

// This file enforces max_hives. Only a hive with a slot is selected. A slot is saved before its hive is
// changed, and is freed only once that hive has lost the labels and has confirmed the stop. A silent or
// drained hive keeps its slot, because another hive would start without its data.

// Slot is a hive's permission to run an app that has a limit.
type Slot struct {
	Hive string `json:"hive"`
	// LeftAt is since when the hive has not needed the slot. A delayed write could still start it for [settleTime].
	LeftAt time.Time `json:"left_at,omitzero"`
}

// mayRun reports whether the hive runs the app, or is about to. After a restore, it may do so undeclared.
func (p *pass) mayRun(h *Hive) bool {
	return (h.Stamped || h.Held || h.State == "" || p.Select.Matches(h.Labels)) && (h.runs() || h.WasActive)
}

// mayHaveMissedStop reports whether the hive has been given a version, and no report shows that it has
// applied the declaration which stops it.
func (h *Hive) mayHaveMissedStop() bool {
	return h.Version != 0 && h.State == wire.Offline && h.Sync != fleet.InSync && !h.Follows
}

// assignSlots returns the next value of [App.Slots], sorted by hive. It never takes the slot of a hive
// that may be running, even if that exceeds the limit.
func (p *pass) assignSlots() (slots []Slot) {
	if p.MaxHives == 0 {
		return nil
	}
	var idle, waiting []*Hive
	for i := range p.Hives {
		h := &p.Hives[i]
		slot, hasSlot := findSlot(p.Slots, h.Name)
		switch matches := p.Select.Matches(h.Labels); {
		case p.mayRun(h), hasSlot && (h.Unreadable || h.LabelsUnreadable || h.isStopping() || h.mayHaveMissedStop()):
			slots = append(slots, Slot{Hive: h.Name})
		case matches && hasSlot && slot.LeftAt.IsZero():
			idle = append(idle, h)
		case matches && !hasSlot && !h.Drained && h.isOpen():
			waiting = append(waiting, h)
		}
	}
	for _, h := range idle[:min(len(idle), max(p.MaxHives-len(slots), 0))] {
		slots = append(slots, Slot{Hive: h.Name})
	}
	kept := sortSlots(slices.Clone(slots))
	for _, slot := range p.Slots {
		if _, isKept := findSlot(kept, slot.Hive); !isKept && p.Now.Sub(cmp.Or(slot.LeftAt, p.Now)).Abs() < settleTime {
			slots = append(slots, Slot{slot.Hive, cmp.Or(slot.LeftAt, p.Now.UTC())})
		}
	}
	// A hive that has had the agent may have its data.
	rank := func(h *Hive) int { return slices.Index([]bool{h.State != "", h.Sync != fleet.Silent, true}, true) }
	slices.SortStableFunc(waiting, func(a, b *Hive) int { return rank(a) - rank(b) })
	for _, h := range waiting[:min(len(waiting), max(p.MaxHives-len(slots), 0))] {
		slots = append(slots, Slot{Hive: h.Name})
	}
	return sortSlots(slots)
}

func sortSlots(slots []Slot) []Slot {
	slices.SortFunc(slots, func(a, b Slot) int { return strings.Compare(a.Hive, b.Hive) })
	return slots
}

func findSlot(slots []Slot, hive string) (Slot, bool) {
	if i, found := slices.BinarySearchFunc(slots, hive, func(s Slot, hive string) int { return strings.Compare(s.Hive, hive) }); found {
		return slots[i], true
	}
	return Slot{}, false
}

func (p *pass) saveSlots() { p.Slots = p.slots }

// isHeldBack reports whether only the limit keeps the hive from being selected.
func (p *pass) isHeldBack(h *Hive) bool {
	slot, hasSlot := findSlot(p.slots, h.Name)
	return p.MaxHives > 0 && p.Select.Matches(h.Labels) && !h.Drained && (!hasSlot || !slot.LeftAt.IsZero())
}

// describeLimit names the hives that use up the limit.
func (p *pass) describeLimit() string {
	const shown = 3
	var hives []string
	for _, slot := range p.slots[:min(len(p.slots), shown)] {
		hives = append(hives, slot.Hive)
	}
	if len(p.slots) > shown {
		hives = append(hives, fmt.Sprint(len(p.slots)-shown, " more"))
	}
	return fmt.Sprintf("max_hives is %d, and the app is on %s", p.MaxHives, cmp.Or(strings.Join(hives, ", "), "no hive"))
}

// describeSlots returns the state of an app whose slots need attention or are changing hands, or "".
func (p *pass) describeSlots(heldBack int) (state, message string) {
	running := 0
	for _, slot := range p.slots {
		switch h := p.hive(slot.Hive); {
		case h != nil && (h.runs() && p.isSelected(h) || (h.Held || h.State == "") && h.WasActive):
			running++
		case heldBack == 0 || h != nil && (p.Select.Matches(h.Labels) && slot.LeftAt.IsZero() || h.LabelsUnreadable):
		case h != nil && h.runs() && !p.mustStop(h):
			return wire.AppDegraded, fmt.Sprintf("%s, which is no longer selected; to start the app elsewhere, without its data: muster hive drain %s", p.describeLimit(), h.Name)
		case h != nil && h.Sync == fleet.Silent && slot.LeftAt.IsZero():
			return wire.AppDegraded, fmt.Sprintf("%s, which is silent and may still run it; once that host is off for good: muster declare remove %s --confirm %[2]s --force", p.describeLimit(), h.Name)
		default:
			state, message = wire.AppUpdating, "waiting for "+slot.Hive+" to stop the agent, before another hive starts it"
		}
	}
	if running > p.MaxHives && p.MaxHives > 0 {
		return wire.AppDegraded, p.describeLimit() + "; Muster does not choose which to stop, so leave the labels only where the data is"
	}
	return state, message
}
