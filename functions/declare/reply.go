package declare

import (
	"slices"
	"strconv"
)

// declarationReply is the reply to the set, create, apply, view and undo requests. It encodes as a
// [wire.Declaration], but reuses the already encoded agents instead of marshalling them for each reply.
type declarationReply struct {
	hive        string
	revision    uint64 // of the declaration in its KV bucket
	changed     bool   // the request changed the declaration, or would have in a dry run
	extraFields []byte // JSON object whose fields are merged into the reply; nil for none
	agents      []byte // JSON object; nil omits the field
}

// AppendJSON appends the reply's JSON to b, and so implements [payload.Appender]. A valid hive name
// has no characters that need escaping.
func (d declarationReply) AppendJSON(b []byte) []byte {
	b = slices.Grow(b, replyOverhead+len(d.extraFields)+len(d.agents))
	b = append(b, `{"hive":"`...)
	b = append(b, d.hive...)
	b = append(b, `","revision":`...)
	b = strconv.AppendUint(b, d.revision, 10)
	b = append(b, `,"changed":`...)
	b = strconv.AppendBool(b, d.changed)
	if len(d.extraFields) > len(`{}`) {
		b = append(b, ',')
		b = append(b, d.extraFields[1:len(d.extraFields)-1]...)
	}
	if d.agents != nil {
		b = append(b, `,"agents":`...)
		b = append(b, d.agents...)
	}
	return append(b, '}')
}
