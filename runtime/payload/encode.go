package payload

import "github.com/go-json-experiment/json"

// Appender is implemented by replies that encode themselves, which is faster than reflection.
// AppendJSON must append exactly one JSON object.
type Appender interface {
	AppendJSON([]byte) []byte
}

// Encode appends the JSON encoding of reply to b.
func Encode(b []byte, reply any) ([]byte, error) {
	if a, ok := reply.(Appender); ok {
		return a.AppendJSON(b), nil
	}
	data, err := json.Marshal(reply, json.Deterministic(true))
	return append(b, data...), err
}
