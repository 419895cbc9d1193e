package store

import (
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/rawjson"
)

// EachMember calls f for each field of a JSON object. It passes the decoded name, and the encoded
// name (quoted) and value (raw) as subslices of object. Duplicate names are allowed at any depth.
func EachMember(object []byte, f func(name string, quoted, raw jsontext.Value) error) error {
	return rawjson.EachMember(object, f)
}
