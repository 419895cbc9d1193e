package fleet

import "testing"

func check[T any](t *testing.T, decode func([]byte) (T, error), readable string, unreadable ...string) {
	t.Helper()
	if _, err := decode([]byte(readable)); err != nil {
		t.Errorf("%s: %v", readable, err)
	}
	for _, record := range append(unreadable, ``, `null`, `[]`, `7`, readable+`x`, `{"x":1,"x":2,`+readable[1:]) {
		if got, err := decode([]byte(record)); err == nil {
			t.Errorf("%s is read as %+v", record, got)
		}
	}
}

func TestDecoders_RejectMalformedRecordsAndTolerateUnknownFields(t *testing.T) {
	check(t, DecodeReport, `{"new":1,"agents":{"web":{"state":"up","new":1}}}`, `{"agents":[]}`)
	check(t, DecodeLabels, `{"new":1,"labels":{"zone":"b"}}`, `{"labels":{"zone":1}}`, `{"labels":{"zone":"a","zone":"b"}}`)
	check(t, DecodeApp, `{"new":1,"good":{"version":1,"config":{}}}`, `{}`, `{"good":null}`, `{"good":{"version":1,"config":7}}`)
	check(t, DecodeRolloutHives, `{"new":1,"hives":[{"hive":"h1"}]}`, `{}`, `{"hives":null}`, `{"hives":[{}]}`)
	const rest = `"plan":{"agents":{"web":{"state":"up"}}},"blocks":[1]}`
	check(t, DecodeRollout, `{"new":1,"state":"running",`+rest, `{"state":"sideways",`+rest, `{"state":"returned","actual":{"state":"sideways"},`+rest,
		`{"state":"running","plan":{"agents":null},"blocks":[1]}`, `{"state":"running","plan":{"agents":{"web":{}}}}`)
}
