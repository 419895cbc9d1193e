package machine

import (
	"cmp"
	"slices"

	"muster/wire"
)

// Tally is what the last look found. It stands in the record, so that a status reads no hives.
type Tally struct {
	wire.RolloutCounts
	Seen       bool               `json:"seen,omitzero"` // there was a look
	Due        bool               `json:"due,omitzero"`  // some hive is to be changed
	WaitingFor string             `json:"waiting_for,omitzero"`
	Worst      []wire.RolloutHive `json:"worst,omitempty"`
}

func (t *Tally) equal(o Tally) bool {
	return t.RolloutCounts == o.RolloutCounts && t.Seen == o.Seen && t.WaitingFor == o.WaitingFor && slices.Equal(t.Worst, o.Worst)
}

// forgive forgets failures; how those hives are now the next look tells.
func (t *Tally) forgive() {
	t.Worst, t.Failed = t.Worst[max(min(t.Failed, len(t.Worst)), 0):], 0
}

// maxWorst is how many hives a status names.
const maxWorst = 20

func (l *Look) tally(waitingFor string) Tally {
	t := Tally{Seen: true, WaitingFor: waitingFor}
	var failed, off, silent, left []wire.RolloutHive
	for i := range l.Hives {
		h, s := &l.Hives[i], l.sight(i)
		note := func(count *int, list *[]wire.RolloutHive, why string) {
			if *count++; len(*list) < maxWorst {
				*list = append(*list, wire.RolloutHive{Hive: h.Name, Why: why, Error: cmp.Or(reasons[h.Left], l.trouble(h, s))})
			}
		}
		switch {
		case h.Left != "":
			note(&t.LeftAlone, &left, "left_alone")
		case h.Failed:
			note(&t.Failed, &failed, "failed")
		case h.proves():
			t.Done++
		case s.Condition == Off:
			note(&t.Off, &off, "off")
		case s.Condition == Silent:
			note(&t.Silent, &silent, "silent")
		}
		if h.Phase == Back && h.Left == "" {
			t.Back++
		}
		t.Due = t.Due || h.due()
	}
	t.Worst = slices.Concat(failed, off, silent, left)
	t.Worst = t.Worst[:min(len(t.Worst), maxWorst)]
	return t
}

// trouble is what is wrong with a hive. Why one failed stays when it has recovered, or was taken back.
func (l *Look) trouble(h *Hive, s Sight) string {
	if h.Failed && (h.Phase != Changed || s.Condition == InSync) {
		if i := slices.IndexFunc(l.Tally.Worst, func(w wire.RolloutHive) bool { return w.Hive == h.Name }); i >= 0 {
			return l.Tally.Worst[i].Error
		}
		return "it did not stay in sync for " + l.Plan.HealthyFor.String()
	}
	return s.trouble()
}

// Status is the rollout as callers see it.
func (r *Record) Status(name string) wire.RolloutStatus {
	s := wire.RolloutStatus{
		Rollout: name, By: r.By, State: r.State, Step: r.Step + 1, Hives: r.Hives, RolloutCounts: r.Tally.RolloutCounts,
		WaitingFor: r.Tally.WaitingFor, Message: r.Message, Worst: append([]wire.RolloutHive{}, r.Tally.Worst...),
	}
	if !r.Moving() && !r.Ended() {
		s.WaitingFor = "resume or return"
	}
	return s
}
