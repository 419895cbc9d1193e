package machine

import (
	"cmp"
	"strconv"
	"time"
)

// rows are the agents of a hive in order of name, packed, because a driver has those of all hives in memory.
// Each text of a row stands behind one byte that is its length.
type rows string

// row is one agent. In a declaration, note is the hash of the canonical config if that differs from
// hash, and number is [wire.Replaces]. In a report, note is the error, number is how long the agent had
// been in its state, and checkAge is the age of its last passed check, both in milliseconds.
type row struct{ name, state, hash, note, number, checkAge string }

// appendTo cuts each text to what is shown of it. No valid name, state or hash is as long.
func (r row) appendTo(b []byte) []byte {
	for _, text := range [...]string{r.name, r.state, r.hash, r.note, r.number, r.checkAge} {
		text = text[:min(len(text), maxTrouble)]
		b = append(append(b, byte(len(text)&0xff)), text...)
	}
	return b
}

// value identifies a declared config as a JSON value, whatever the order of its keys.
func (r row) value() string { return cmp.Or(r.note, r.hash) }

const numberBase = 36

func packMillis(d time.Duration) string { return strconv.FormatInt(int64(millis(d)), numberBase) }

// unpackMillis returns 0 for an empty text.
func unpackMillis(text string) Millis {
	if text == "" {
		return 0
	}
	n, _ := strconv.ParseInt(text, numberBase, 64) // packMillis wrote it
	return Millis(n)
}

// replaces returns the [wire.Replaces] of a declared agent.
func (r row) replaces() uint64 {
	if r.number == "" {
		return 0
	}
	n, _ := strconv.ParseUint(r.number, numberBase, 64) // packDeclared wrote it
	return n
}

// seek finds an agent and drops the rows before it, so agents are to be sought in order.
func (p *rows) seek(name string) (row, bool) {
	for rest := *p; rest != ""; *p = rest {
		switch r := (row{rest.text(), rest.text(), rest.text(), rest.text(), rest.text(), rest.text()}); {
		case r.name == name:
			return r, true
		case r.name > name:
			return row{}, false
		}
	}
	return row{}, false
}

// text takes the first text off.
func (p *rows) text() string {
	end := 1 + int((*p)[0])
	text := (*p)[1:end]
	*p = (*p)[end:]
	return string(text)
}
