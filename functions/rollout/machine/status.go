package machine

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"muster/internal/agentconfig"
	"muster/wire"
)

// Tally is what the last look found. It stands in the record, so that a status reads no hives.
type Tally struct {
	wire.RolloutCounts
	Seen       bool               `json:"seen,omitzero"` // there was a look
	Due        bool               `json:"due,omitzero"`  // some hive is to be changed
	WaitingFor string             `json:"waiting_for,omitzero"`
	Worst      []wire.RolloutHive `json:"worst,omitempty"`

	// Said is the last error of some hives that are not healthy with the change. One that crashes again and again mostly reports none.
	Said map[string]string `json:"said,omitempty"`
}

func (t *Tally) equal(o Tally) bool {
	return t.RolloutCounts == o.RolloutCounts && t.Seen == o.Seen && t.WaitingFor == o.WaitingFor && slices.Equal(t.Worst, o.Worst) &&
		maps.Equal(t.Said, o.Said)
}

// forgive forgets failures; how those hives are now the next look tells.
func (t *Tally) forgive() {
	t.Worst, t.Failed = t.Worst[max(min(t.Failed, len(t.Worst)), 0):], 0
}

// maxWorst is how many hives a status names.
const maxWorst = 20

func (l *Look) tally(waitingFor string) Tally {
	t := Tally{Seen: true, WaitingFor: waitingFor, Said: l.said()}
	var failed, off, silent, left []wire.RolloutHive
	for i := range l.Hives {
		h, s := &l.Hives[i], l.sight(i)
		note := func(count *int, list *[]wire.RolloutHive, why string) {
			if *count++; len(*list) < maxWorst {
				*list = append(*list, wire.RolloutHive{Hive: h.Name, Why: why, Error: l.trouble(h, s, t.Said[h.Name])})
			}
		}
		switch {
		case h.Left != "" || h.Partial:
			note(&t.LeftAlone, &left, "left_alone")
		case h.Failed:
			note(&t.Failed, &failed, "failed")
		case h.proves() && s.Has:
			t.Done++
		case s.Condition == Off:
			note(&t.Off, &off, "off")
		case s.Condition == Silent:
			note(&t.Silent, &silent, "silent")
		}
		if h.Phase == Back && h.Left == "" && !h.Partial {
			t.Back++
		}
		t.Due = t.Due || h.due()
	}
	t.Worst = slices.Concat(failed, off, silent, left)
	t.Worst = t.Worst[:min(len(t.Worst), maxWorst)]
	return t
}

func (l *Look) said() map[string]string {
	said := map[string]string{}
	for i := 0; i < len(l.Hives) && len(said) < maxWorst; i++ {
		h, s := &l.Hives[i], l.sight(i)
		switch ailing := (h.Phase == Changed || h.Inherited) && h.hasPlace(); {
		case ailing && s.Condition == Off && s.Error != "":
			said[h.Name] = s.trouble()
		case (ailing || h.Failed) && l.Tally.Said[h.Name] != "":
			said[h.Name] = l.Tally.Said[h.Name]
		}
	}
	return said
}

// trouble is what is wrong with a hive. Why one failed stays when it has recovered, or was taken back.
func (l *Look) trouble(h *Hive, s Sight, said string) string {
	switch {
	case h.Partial:
		return "rolled back, except for agents that were changed since"
	case h.Failed && s.Condition == InSync, h.Failed && h.Phase != Changed && !h.Inherited:
		said = cmp.Or(said, "no report shows that it stayed in sync for "+l.Plan.HealthyFor.String())
	}
	return cmp.Or(h.whyLeft(), said, s.trouble())
}

// whyLeft explains why the hive is left alone, and returns "" if it is not.
func (h *Hive) whyLeft() string {
	switch {
	case h.Left == Unsupported:
		return "upgrade this hive: the config needs " + agentconfig.Describe(strings.Split(h.Needs, ","))
	case h.Left == Touched && h.IsSuperseded():
		return "a later rollout has taken over these agents"
	}
	return reasons[h.Left]
}

// Status is the rollout as callers see it.
func (r *Record) Status(name string) wire.RolloutStatus {
	s := wire.RolloutStatus{
		Rollout: name, By: r.By, State: r.State, Step: r.Step + 1, Hives: r.Hives, RolloutCounts: r.Tally.RolloutCounts,
		WaitingFor: r.Tally.WaitingFor, Message: r.Message, Worst: append([]wire.RolloutHive{}, r.Tally.Worst...),
	}
	if !r.Moving() && !r.Ended() {
		s.WaitingFor = "resume, return or cancel"
	}
	return s
}
