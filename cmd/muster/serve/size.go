package serve

import "muster/cmd/muster/internal/cmdio"

// byteSize is the value of the --max-file-store flag.
type byteSize = cmdio.ByteSize
