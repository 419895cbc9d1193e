package trigger

import (
	"strings"
	"testing"

	"muster/runtime/payload"
)

func TestTrigger_ErrorPositionsReferToTheEvent(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ event, message string }{
		{"{\"specversion\": \"1.0\", \"id\": \"é\",\n \"source\": \"/s\", \"type\": \"t\",\n \"data\": {\"state\": \"up\",\n  \"stat\": 1}}", "line 4, column 3"},
		{"{\"specversion\": \"1.0\", \"id\": \"1\", \"source\": \"/é\", \"type\": \"t\", \"data\": {\"stat\":\n 1}}", "line 1, column 73"},
	} {
		in, err := decodeRequest("muster.declare.set.h1.a", nil, []byte(c.event))
		if err != nil {
			t.Fatal(err)
		}
		if err := payload.Decode(in.Data, new(struct {
			State string `json:"state"`
		})); err == nil || !strings.Contains(err.Error(), c.message) {
			t.Errorf("%s\n%v, want %q", c.event, err, c.message)
		}
	}
}
