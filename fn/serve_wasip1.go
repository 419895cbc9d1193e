package fn

import (
	"fmt"
	"os"

	"muster/internal/fn/core"
)

// replies is the real standard output. What the function prints goes to its log instead.
var replies = os.Stdout

func init() { os.Stdout = os.Stderr }

func serve(def *core.Function) (exitCode int) {
	if err := def.ServeAsGuest(os.Stdin, replies, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}
