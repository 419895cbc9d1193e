package diagnosis

import (
	"fmt"

	"muster/wire"
)

// Attention says why an agent needs attention even if it is in sync. The zero value means that it
// needs none.
type Attention struct {
	Kind   string // [wire.NoticeCrashing] or [wire.NoticeDataAtRisk]
	Text   string
	Notice string // the part of Text that is [wire.Observed.Notice]
}

// AttentionOf evaluates what a hive has observed of an agent. o may be nil.
func AttentionOf(o *wire.Observed) Attention {
	switch {
	case o == nil:
		return Attention{}
	case o.Crashes >= wire.CrashLimit:
		text := fmt.Sprintf("crashed %d times in %.0f minutes", o.Crashes, wire.CrashWindow.Minutes())
		if o.LastExit != "" {
			text += ": " + o.LastExit
		}
		if o.Notice != "" { // first, because it may be the cause and a long text is cut
			text = o.Notice + "; " + text
		}
		return Attention{wire.NoticeCrashing, text, o.Notice}
	case o.Notice != "":
		return Attention{wire.NoticeDataAtRisk, o.Notice, o.Notice}
	}
	return Attention{}
}
