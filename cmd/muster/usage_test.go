package main

import (
	"strings"
	"testing"

	"muster/cmd/muster/cli"
)

func TestUsage_SuggestsFlagsButNotCommands(t *testing.T) {
	t.Parallel()
	for _, typed := range []string{"ls", "hives", "ups", "u", "server", "slede", "cal", "dead lst", "dead repla", "watch rac", "sled unlok"} {
		r := muster.Run(strings.Fields(typed)...)
		if r.Code != cli.Usage || strings.Contains(r.Err, "did you mean") || !strings.Contains(r.Err, "\nSee: muster") {
			t.Errorf("muster %s: %+v", typed, r)
		}
	}
	if r := muster.Run("serve", "--htp", ":0"); !strings.Contains(r.Err, `"--http"`) {
		t.Errorf("the error does not suggest the similar flag: %+v", r)
	}
}
