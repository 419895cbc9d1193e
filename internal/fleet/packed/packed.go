// Package packed stores the agents of one hive in a single string.
//
// The fleet index, rollouts and apps each cache the declaration and the report of every hive, and there
// may be hundreds of thousands of hives.
// A packed list is several times smaller than a slice of structs, and has no pointers for the garbage
// collector to follow. The encoding is never persisted or sent to another process.
//
// To build a list, call [Declared.Append] or [Reported.Append] for each agent in name order, and
// convert the bytes to a [Declaration] or a [Report]. An unset field takes only one byte, so each
// cache saves memory by setting only the fields that it reads.
package packed

import (
	"encoding/binary"

	"muster/internal/fleet"
	"muster/wire"
)

// Declared is one agent of a hive's declaration.
type Declared struct {
	Name string
	fleet.Declared
	CanonicalHash string // hash of the config with sorted keys; "" if that equals ConfigHash
	Needs         string // hive features that the config requires, separated by spaces
}

// Reported is one agent of a hive's report.
type Reported struct {
	Name           string
	fleet.Reported // State, ConfigHash and Error
	Warning        string
	Since          int64 // when the agent entered its state, in Unix ns by the hive's clock; 0 if unknown

	// The ages are in milliseconds, as of the time when the hive created the report.
	StateAge int64 // how long the agent had been in its state; -1 if unknown
	CheckAge int64 // time since the agent's last passed health check; 0 if unknown
}

// Append appends the encoding of a to b and returns the extended slice.
func (a Declared) Append(b []byte) []byte {
	return binary.AppendUvarint(appendStrings(b, a.Name, string(a.State), a.ConfigHash, a.CanonicalHash, a.Needs), a.Replaces)
}

// Append appends the encoding of a to b and returns the extended slice.
func (a Reported) Append(b []byte) []byte {
	b = appendStrings(b, a.Name, string(a.State), a.ConfigHash, a.Error, a.Warning)
	for _, n := range [...]int64{a.Since, a.StateAge + 1, a.CheckAge} { // +1 makes -1 fit in one byte
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

// Declaration is a packed list of declared agents, sorted by name. Reading consumes the list, so
// iterate over a copy. Copying is cheap and decoding does not allocate.
type Declaration string

// Report is a packed list of reported agents. It is sorted and read like a [Declaration].
type Report string

// Next removes the first agent from the list and returns it. The list must not be empty.
func (d *Declaration) Next() (a Declared) {
	r := (*reader)(d)
	a.Name, a.State, a.ConfigHash = r.string(), wire.State(r.string()), r.string()
	a.CanonicalHash, a.Needs, a.Replaces = r.string(), r.string(), r.uvarint()
	return a
}

// Next removes the first agent from the list and returns it. The list must not be empty.
func (p *Report) Next() (a Reported) {
	r := (*reader)(p)
	a.Name, a.State, a.ConfigHash, a.Error, a.Warning = r.string(), wire.State(r.string()), r.string(), r.string(), r.string()
	a.Since, a.StateAge, a.CheckAge = int64(r.uvarint()), int64(r.uvarint())-1, int64(r.uvarint())
	return a
}

// Seek returns the named agent, or the zero value if the list has none. It removes all agents up to
// and including that name, so successive calls must pass names in strictly ascending order.
func (d *Declaration) Seek(name string) (a Declared, found bool) {
	if _, found = (*reader)(d).skipTo(name, declaredNumbers); found {
		a = d.Next()
	}
	return a, found
}

// Seek is like [Declaration.Seek].
func (p *Report) Seek(name string) (a Reported, found bool) {
	if _, found = (*reader)(p).skipTo(name, reportedNumbers); found {
		a = p.Next()
	}
	return a, found
}

// Find returns the named agent and its position in the list, or the zero value and -1.
func (d Declaration) Find(name string) (Declared, int) {
	if at, found := (*reader)(&d).skipTo(name, declaredNumbers); found {
		return d.Next(), at
	}
	return Declared{}, -1
}

// appendStrings appends each string, prefixed with its length.
func appendStrings(b []byte, all ...string) []byte {
	for _, s := range all {
		b = append(binary.AppendUvarint(b, uint64(len(s))), s...)
	}
	return b
}

// reader consumes fields from the front of a packed list. It does not validate them, because only
// the Append methods produce lists.
type reader string

// An encoded agent is five strings, starting with its name, followed by one number (Declared) or
// three (Reported).
const agentStrings, declaredNumbers, reportedNumbers = 5, 1, 3

// skipTo drops the agents that sort before name, which is faster than decoding them. It reports
// whether the next agent has that name. numbers is the count of numeric fields per agent.
func (r *reader) skipTo(name string, numbers int) (dropped int, found bool) {
	for ; *r != "" && r.peek() < name; dropped++ {
		for range agentStrings {
			r.string()
		}
		for range numbers {
			r.uvarint()
		}
	}
	return dropped, *r != "" && r.peek() == name
}

// uvarint is [binary.Uvarint] for a string, which avoids a copy for every field.
func (r *reader) uvarint() (n uint64) {
	for shift := 0; ; shift += 7 {
		b := (*r)[0]
		*r, n = (*r)[1:], n|uint64(b&0x7f)<<shift
		if b < 0x80 {
			return n
		}
	}
}

// peek returns the next string without consuming it.
func (r reader) peek() string { return r.string() }

func (r *reader) string() (s string) {
	n := r.uvarint()
	s, *r = string((*r)[:n]), (*r)[n:]
	return s
}
