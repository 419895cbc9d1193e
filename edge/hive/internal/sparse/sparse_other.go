//go:build !linux

package sparse

import "os"

// SeekData and SeekHole are invalid on this system.
const SeekData, SeekHole = -1, -1

// PunchHole does nothing on this system.
func PunchHole(*os.File, int64) {}
