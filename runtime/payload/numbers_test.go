package payload

import (
	"fmt"
	"testing"

	"muster/wire"
)

func TestDecode_NumbersAsText(t *testing.T) {
	for body, want := range map[string]string{
		`{"steps":["1", 20,"100%"],"hives":["a"]}`: "{[1 20 100%] [a]}",
		`{"steps":[1.50]}`:                         "{[1.50] []}",
		`{"steps":[1,true]}`:                       "field steps[1] must be a string",
		`{"steps":[1],"hives":["a",2]}`:            "field hives[1] must be a string",
		`{"steps":1}`:                              "field steps must be an array",
		`{"steps":[1],"x":1}`:                      "unknown field x; valid fields: steps, hives",
	} {
		var into struct {
			Steps []string `json:"steps" numbers:"as text"`
			Hives []string `json:"hives"`
		}
		err := Decode([]byte(body), &into)
		got := fmt.Sprint(into)
		if err != nil {
			got = wire.AsError(err).Message
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", body, got, want)
		}
	}
}
