package serve

import "muster/cmd/muster/internal/cmdio"

// byteSize is the value of the --max-file-store flag. It is no alias, because an exported field has it.
type byteSize cmdio.ByteSize

// UnmarshalText implements [encoding.TextUnmarshaler].
func (s *byteSize) UnmarshalText(text []byte) error { return (*cmdio.ByteSize)(s).UnmarshalText(text) }
