package reply

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"muster/cmd/muster/screen"
	"muster/wire"
)

// newView returns a View with a fixed time for replies with the type of the value of.
func newView(of any) View {
	now := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	return View{Now: now, Named: strings.NewReplacer("UKEY", "alice").Replace, Type: reflect.TypeOf(of), Next: "--before"}
}

// replyCases holds JSON replies and their expected rendering. want starts with an extra newline.
var replyCases = map[string]struct {
	of           any
	answer, want string
}{
	"a cursor that is a key can be pasted into a shell": {wire.Hives{}, `{"next":"-a'; $b"}`, `
Next page: --before='-a'\''; $b'
`},
	"problems come first, and agent names are not field names": {wire.HiveStatus{}, `{"hive":"h1","reported_at":"2030-01-01T00:00:00Z","age_ms":4100,
		"in_sync":false,"features":["scalars"],"agents":{"config":{"in_sync":true,"error":""},"error":{"in_sync":true},
		"web":{"in_sync":false,"error":"a\u001b[2J\nb","since":"2026-01-01T09:00:00Z"}}}`, `
hive     h1
in sync  no
age      4 s

AGENT   IN SYNC  SINCE    ERROR
web     no       3 h ago  a\x1b[2J\nb
config  yes
error   yes
`},
	"a repeated name hides nothing": {wire.History{}, `{"hive":"h1","changes":[{"revision":2,"agents":{"a":{"from":null,"to":{"state":"up","state":"offline"}}}},{"revision":1}]}`, `
hive  h1

REVISION  AGENTS
2         a: to: up, offline
1
`},
	"a history keeps its order": {wire.History{}, `{"hive":"h1","changes":[{"revision":18446744073709551615,"time":"2026-01-01T11:55:00Z","by":"UKEY",
		"agents":{"a":{"from":{"state":"up"},"to":null}}},{"revision":9,"error_code":"CorruptRecord"}],"next":9}`, `
hive  h1

REVISION              TIME       BY     AGENTS          ERROR CODE
18446744073709551615  5 min ago  alice  a: up → (gone)
9                                                       CorruptRecord

Next page: --before 9
`},
	"a dry run is a diff": {wire.RolloutStarted{}, `{"rollout":"v2","preview":{"changes":[{"hives":["a","b"],"count":12,"agents":{"web":{
		"from":{"state":"paused","config":{"env":{"A":1,"V":1},"l":[{"x":1,"y":2}]}},"to":{"state":"up","config":{"l":[{"y":2,"x":1}],"env":{"V":2,"A":1}}}}}},
		{"hives":["c"],"count":1,"error":"upgrade this hive"}],"unchanged":3,"omitted":4}}`, `
rollout  v2

HIVES             AGENT  CHANGE
c                        skipped: upgrade this hive
a, b and 10 more  web    paused → up
                  web    config.env.V 1 → 2

12 hives would change, 1 skipped, 3 unchanged, 4 more not shown.
`},
	"prune lists the agents that it kept": {struct{}{}, `{"hive":"h1","pruned":["a"],"kept":[{"agent":"b","reason":"unconfirmed"},{"agent":"c","reason":"rollout","rollout":"v2"}]}`, `
hive    h1
kept    b (unconfirmed); c (rollout v2)
pruned  a
`},
	"members of a newer function": {struct{}{}, `{"racks":[],"change":{"kind":"members","missing":[{"part_number":"p","serial_number":"s"}]}}`, `
racks           none
change kind     members
change missing  p:s
`},
}

func TestReply(t *testing.T) {
	for name, p := range replyCases {
		if got := newView(p.of).Reply([]byte(p.answer)); got != p.want[1:] {
			t.Errorf("%s:\n%s", name, got)
		}
	}
}

func FuzzReply(f *testing.F) {
	for _, p := range replyCases {
		f.Add([]byte(p.answer))
	}
	f.Fuzz(func(t *testing.T, answer []byte) {
		v := newView(wire.HiveStatus{})
		v.Screen.Width = 40
		all := v.Reply(answer) + v.Error(answer) + v.Rows("hive", []string{"h1"}, [][]byte{answer})
		if strings.ContainsFunc(strings.ReplaceAll(all, "\n", ""), screen.Acts) {
			t.Errorf("a terminal would act on %q", all)
		}
	})
}
