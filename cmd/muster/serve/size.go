package serve

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// byteSize is a number of bytes, written as in a nats-server configuration.
type byteSize int64

var sizeUnits = map[string]int64{
	"":  1,
	"k": 1e3, "kb": 1 << 10, "ki": 1 << 10, "kib": 1 << 10,
	"m": 1e6, "mb": 1 << 20, "mi": 1 << 20, "mib": 1 << 20,
	"g": 1e9, "gb": 1 << 30, "gi": 1 << 30, "gib": 1 << 30,
	"t": 1e12, "tb": 1 << 40, "ti": 1 << 40, "tib": 1 << 40,
}

// minStore catches a forgotten unit, which would leave the events stream with a few bytes.
const minStore = 1e6

// UnmarshalText implements [encoding.TextUnmarshaler]. An empty text means that no size is given.
func (s *byteSize) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		return nil
	}
	suffix := strings.TrimLeft(string(text), "0123456789")
	n, err := strconv.ParseInt(strings.TrimSuffix(string(text), suffix), 10, 64)
	unit, known := sizeUnits[strings.ToLower(suffix)]
	if err != nil || !known || n > math.MaxInt64/unit || n*unit < minStore {
		return fmt.Errorf("invalid size %q: use a whole number and a unit, such as 10GB, and at least 1MB", text)
	}
	*s = byteSize(n * unit)
	return nil
}
