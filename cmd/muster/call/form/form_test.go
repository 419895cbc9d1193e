package form

import (
	"math/big"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// readFakeFile is a [Files] with a fixed set of files.
func readFakeFile(name string) ([]byte, error) {
	text, ok := map[string]string{
		"steps.yaml": "- 4\n- 9%", "p.yaml": "env: {A: True}",
		"web": "\uFEFF{\"z\": 1.0,\n\"a\":null}", "list": "h1\r\n# none\n\nh2 # two\n", "empty": "", "broken": "{\n,}",
	}[name]
	if !ok {
		return nil, os.ErrNotExist
	}
	return []byte(text), nil
}

var cases = []struct {
	into  any    // a value of the target type
	input string // the values of a repeated flag, separated by |
	want  string // the expected JSON, or ! and a substring of the expected error
}{
	{"", "@a,b=c", `"@a,b=c"`},
	{uint64(0), "18446744073709551615", "18446744073709551615"},
	{uint64(0), "-1", "!must be a number"},
	{big.Int{}, "-123456789012345678901234567890", "-123456789012345678901234567890"},
	{big.Int{}, "1.5", "!must be an integer"},
	{[]big.Int{}, "18446744073709551615,1|[9007199254740993]", "[18446744073709551615,1,9007199254740993]"},
	{[]float64{}, "-.5,1e-7|[0.10, 9007199254740993]", "[-0.5,1e-7,0.10,9007199254740993]"},
	{0.0, "NaN", "!must be a number"},
	{map[string]int{}, `10.0.0.7=1,a\.b=2`, `{"10.0.0.7":1,"a.b":2}`},
	{map[string]*wire.Agent{}, `a\.org.state=up,b\.org=up`, `{"a.org":{"state":"up"},"b.org":{"state":"up"}}`},
	{map[string]*wire.Agent{}, "a.org.state=up", `!write \. for a dot within a key`},
	{map[string]jsontext.Value{}, `a.b=1234567890123456789,c=01234,d="1",e=[1,2],f=@steps.yaml`, `{"a.b":1234567890123456789,"c":"01234","d":"1","e":[1,2],"f":[4,"9%"]}`},
	{map[string]jsontext.Value{}, "a={b}", "!a is not valid JSON"},
	{0, "null", "!must be a number"},
	{[]string{}, "1,10%|100%", `["1","10%","100%"]`},
	{[]string{}, `@list|["a,b"]`, `["h1","h2","a,b"]`},
	{[]string{}, "[::1]:53,[2001::1]:53", `["[::1]:53","[2001::1]:53"]`},
	{[]string{}, `[1, 100%]|[2,"5%"]|[3]|@steps.yaml`, `["1","100%","2","5%","3","4","9%"]`},
	{map[string]*wire.Agent{}, "web.patch=@p.yaml", `{"web":{"patch":{"env":{"A":"True"}}}}`},
	{[]string{}, "a,,b", "!item 2 is empty"},
	{[]string{}, "@empty", "!empty is empty"},
	{[]wire.Baseboard{}, "p:s", `[{"part_number":"p","serial_number":"s"}]`},
	{[]wire.Baseboard{}, "p", "!PART_NUMBER:SERIAL_NUMBER"},
	{map[string]string{}, "a=b=c|d=e", `{"a":"b=c","d":"e"}`},
	{map[string]string{}, "a=b,a=c", "!a is given twice"},
	{map[string]string{}, "{}|a=c", "!given twice"},
	{map[string]string{}, "a", "!NAME=VALUE"},
	{map[string]*wire.Agent{}, "web=up,web.config=@web", `{"web":{"config":{"z":1.0,"a":null},"state":"up"}}`},
	{map[string]*wire.Agent{}, `a.config={"x":"}\",","y":1},b=up`, `{"a":{"config":{"x":"}\",","y":1}},"b":{"state":"up"}}`},
	{map[string]*wire.Agent{}, "web.stat=up", "!unknown field web.stat; valid fields: state, config"},
	{wire.DNSSource{}, "_a._tcp.b,servers=[::1]:53,servers=x:53", `{"name":"_a._tcp.b","servers":["[::1]:53","x:53"]}`},
	{wire.NoConfig, "@broken", "!broken: line 2"},
	{wire.NoConfig, "@empty", "!empty is empty"},
}

func TestValue(t *testing.T) {
	for _, c := range cases {
		got, err := Value(reflect.TypeOf(c.into), strings.Split(c.input, "|"), readFakeFile)
		if wantErr, fails := strings.CutPrefix(c.want, "!"); fails && (err == nil || !strings.Contains(err.Error(), wantErr)) || !fails && string(got) != c.want {
			t.Errorf("%T of %s: %s, %v; want %s", c.into, c.input, got, err, c.want)
		}
	}
}

func FuzzValue(f *testing.F) {
	for _, c := range cases {
		f.Add(c.input)
	}
	f.Fuzz(func(t *testing.T, typed string) {
		for _, c := range cases {
			if got, err := Value(reflect.TypeOf(c.into), strings.Split(typed, "|"), readFakeFile); err == nil && (!got.IsValid() || got.Kind() == 'n') {
				t.Errorf("%T: %s, which a function would reject or treat as absent", c.into, got)
			}
		}
	})
}
