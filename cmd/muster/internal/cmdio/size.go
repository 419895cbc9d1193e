package cmdio

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// ByteSize is a limit on storage: a number of bytes, with the unit suffixes of a nats-server
// configuration file.
type ByteSize int64

var sizeUnits = map[string]int64{
	"":  1,
	"k": 1e3, "kb": 1 << 10, "ki": 1 << 10, "kib": 1 << 10,
	"m": 1e6, "mb": 1 << 20, "mi": 1 << 20, "mib": 1 << 20,
	"g": 1e9, "gb": 1 << 30, "gi": 1 << 30, "gib": 1 << 30,
	"t": 1e12, "tb": 1 << 40, "ti": 1 << 40, "tib": 1 << 40,
}

// minSize is the smallest accepted size. It catches a forgotten unit, as in "10" for "10GB", which
// would limit a stream to a few bytes.
const minSize = 1e6

// UnmarshalText implements [encoding.TextUnmarshaler]. Empty text leaves s unchanged.
func (s *ByteSize) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		return nil
	}
	suffix := strings.TrimLeft(string(text), "0123456789")
	n, err := strconv.ParseInt(strings.TrimSuffix(string(text), suffix), 10, 64)
	unit, isUnit := sizeUnits[strings.ToLower(suffix)]
	if err != nil || !isUnit || n > math.MaxInt64/unit || n*unit < minSize {
		return fmt.Errorf("invalid size %q: use a whole number and a unit, such as 10GB, and at least 1MB", text)
	}
	*s = ByteSize(n * unit)
	return nil
}
