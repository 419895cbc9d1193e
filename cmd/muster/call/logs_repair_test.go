package call

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/wire"
)

// releasedLog answers queries as a hive of release acf60c8 does.
func releasedLog(log *string) func(wire.LogQuery) (wire.Logs, error) {
	return func(q wire.LogQuery) (wire.Logs, error) {
		var offset int
		if q.After != "" {
			if _, err := fmt.Sscanf(q.After, "0.%d", &offset); err != nil {
				return wire.Logs{}, err
			}
		}
		return wire.Logs{Text: strings.ToValidUTF8((*log)[offset:], replacement), Next: fmt.Sprint("0.", len(*log))}, nil
	}
}

func TestLogs_FollowRepairsCharactersThatAnOlderHiveCuts(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		pieces := rapid.SliceOf(rapid.SampledFrom([]string{"a", "\n", "é", "€", "😀", "\xffb", "c\xe2d"})).Draw(t, "pieces")
		all := strings.Join(pieces, "") + "\n"
		var log, shown string
		joiner := logJoiner{fetch: releasedLog(&log)}
		for q := (wire.LogQuery{}); log != all; {
			log = all[:min(len(all), len(log)+rapid.IntRange(0, 5).Draw(t, "written"))]
			logs, err := joiner.next(q, true)
			if err != nil {
				t.Fatal(err)
			}
			shown, q.After = shown+logs.Text, logs.Next
		}
		if want := strings.ToValidUTF8(all, replacement); shown != want {
			t.Fatalf("got %q, want %q", shown, want)
		}
	})
}

func TestLogs_TailOfAnOlderHiveStartsWithAWholeCharacter(t *testing.T) {
	joiner := logJoiner{fetch: func(wire.LogQuery) (wire.Logs, error) { return wire.Logs{Text: "\uFFFD€\uFFFD", Skipped: true}, nil }}
	if logs, err := joiner.next(wire.LogQuery{}, false); err != nil || logs.Text != "€\uFFFD" {
		t.Errorf("%+v, %v", logs, err)
	}
}
