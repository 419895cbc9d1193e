package rackfile

import (
	"context"
	"strings"
	"testing"

	"github.com/go-json-experiment/json"

	"muster/functions/join/rackconfig"
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/wire"
)

const exampleFile = `bootstrap_slots = [0, 1, 2]
ntp_servers = ["ntp.example"]
[rack_network_config]
rack_subnet_address = "fd00:1122:3344:200::"
infra_ip_first = "172.20.15.21"
infra_ip_last = "172.20.15.22"
[rack_network_config.switch1.qsfp9]
[rack_network_config.switch1.qsfp8]
kind = "ddm"
uplink_port_speed = "speed40_g"
[rack_network_config.switch0.qsfp0]
routes = [{ nexthop = "172.20.15.51", destination = "0.0.0.0/0" }]
addresses = [{ address = "172.20.15.53/24" }, { address = "addrconf", vlan_id = 7 }]
uplink_port_speed = "speed100_g"
autoneg = false
lldp = { status = "enabled", system_name = "" }
tx_eq = { main = 3 }
[[rack_network_config.switch0.qsfp0.bgp_peers]]
asn = 65001
port = "qsfp0"
addr = "172.20.15.51"
src_addr = "172.20.15.53"
auth_key_id = "uplink"
hold_time = 9
allowed_import = []
[[rack_network_config.switch0.qsfp0.bgp_peers]]
asn = 65001
port = "qsfp0"
addr = "unnumbered"
router_lifetime = 30
allowed_export = ["172.20.0.0/16"]
[[rack_network_config.bgp]]
asn = 65001
originate = ["172.20.0.0/16"]
`

// translate runs Join on text against a fake cluster that lists its sleds in two pages.
func translate(text string) (body []byte, notes string, err error) {
	sled := func(serial string, slot int, rack string) wire.SledLine {
		l := wire.SledLine{Baseboard: wire.Baseboard{PartNumber: "p", SerialNumber: serial}, Slot: &slot, Rack: rack}
		if rack != "" {
			l.RackID = &rack
		}
		return l
	}
	pages := map[string]wire.Sleds{
		"":  {Sleds: []wire.SledLine{sled("a", 0, ""), sled("b", 1, "r2"), sled("x", 1, "r1"), sled("y", 4, "r1"), {}}, Next: "n"},
		"n": {Sleds: []wire.SledLine{sled("c", 2, ""), sled("d", 3, ""), sled("e", 3, "r2")}},
	}
	body, err = Join(context.Background(), spec.File{
		Text: []byte(text), IDs: []string{"r2"}, Keys: map[string]string{"uplink": "hush"}, Note: func(s string) { notes += s },
		Ask: func(_ context.Context, _ string, body, reply any) error {
			*reply.(*wire.Sleds) = pages[body.(wire.Page).After]
			return nil
		},
	})
	return body, notes, err
}

func TestJoin(t *testing.T) {
	for _, text := range []string{exampleFile, "\uFEFF" + strings.Replace(exampleFile, slotsKey, oldSlotsKey, 1)} {
		body, notes, err := translate(text)
		if err != nil || notes != `"ntp_servers" is ignored` {
			t.Fatal(err, notes)
		}
		var r wire.JoinRequest
		if err := payload.Decode(body, &r); err != nil || rackconfig.Check(&r) != nil {
			t.Errorf("%v, %v", err, rackconfig.Check(&r))
		}
		for _, want := range []string{
			`"a"},{"part_number":"p","serial_number":"b"},{"part_number":"p","serial_number":"c"}]`, `"fd00:1122:3344:200::/56"`,
			`{"type":"static","ip_net":"172.20.15.53/24"}`, `{"type":"addrconf"},"vlan_id":7`, `"md5_auth_key":"hush"`, `"hold_time":9`,
			`"src_addr":"172.20.15.53"},"allowed_export":{"type":"no_filtering"},"allowed_import":{"type":"allow","value":[]}`,
			`{"type":"unnumbered","router_lifetime":30},"allowed_export":{"type":"allow","value":["172.20.0.0/16"]}`, `"tx_eq":{"main":3}`,
			`"speed40_g","autoneg":false,"allow_ddm_traffic":true`, `"speed100_g","autoneg":false,"allow_ddm_traffic":true`,
		} {
			if !strings.Contains(string(body), want) {
				t.Errorf("no %s in %s", want, body)
			}
		}
	}
}

func TestJoin_ErrorsNameTheMistake(t *testing.T) {
	for _, x := range [][3]string{
		{"1, 2]", "1, 3]", "[p:d p:e]"}, {"1, 2]", "1, 4]", "--slot 4"}, {"1, 2]", "1, 1]", "twice"}, {"1, 2]", "1, [2]]", "list of slots"},
		{"ntp_servers", oldSlotsKey, "not both"}, {"rack_subnet_address", "#", "rack_subnet_address is required"},
		{"autoneg", "autonge", "switch0.qsfp0.autonge"}, {"switch1", "switch2", "rack_network_config.switch2"},
		{"= 9", `= "9"`, "qsfp0.bgp_peers[0].hold_time"}, {"= 9", "= nan", "finite"}, {"= 9", "=", "line 24"}, {`"ddm"`, `"dmm"`, "kind"},
		{`"uplink"`, `"other"`, "--bgp-key other=@FILE"}, {"auth_key_id", "md5_auth_key", "does not belong"},
	} {
		if _, _, err := translate(strings.Replace(exampleFile, x[0], x[1], 1)); err == nil || !strings.Contains(err.Error(), x[2]) {
			t.Errorf("%q: %v", x, err)
		}
	}
}

func problemsOf(t *testing.T, text string) string {
	t.Helper()
	var r wire.JoinRequest
	body, _, err := translate(text)
	if err != nil || payload.Decode(body, &r) != nil {
		t.Fatal(err)
	}
	refusal, err := json.Marshal(rackconfig.Check(&r))
	if err != nil {
		t.Fatal(err)
	}
	return string(RenameFields(body, refusal))
}

func TestJoin_RouterLifetimeIsOptional(t *testing.T) {
	if got := problemsOf(t, strings.Replace(exampleFile, "router_lifetime = 30", "", 1)); got != "[]" {
		t.Error(got)
	}
}

func TestRenameFields(t *testing.T) {
	for _, x := range [][3]string{
		{"speed40_g", "fast", "switch1.qsfp8.uplink_port_speed"},
		{"= 30", "= 9001", "switch0.qsfp0.bgp_peers[1].router_lifetime"},
		{`"unnumbered"`, `"x"`, "switch0.qsfp0.bgp_peers[1].addr"},
		{"53/24", "53", "switch0.qsfp0.addresses[0].address"},
		{"import = []", `import = ["x"]`, "switch0.qsfp0.bgp_peers[0].allowed_import[0]"},
		{`port = "qsfp0"`, `port = "qsfp1"`, "switch0.qsfp0"},
		{"200::", "201::", "rack_subnet_address"},
	} {
		got := problemsOf(t, strings.Replace(exampleFile, x[0], x[1], 1))
		if !strings.Contains(got, `"`+networkKey+"."+x[2]+`"`) || strings.Contains(got, "ports[") {
			t.Errorf("%q: %s", x, got)
		}
	}
}

func TestParse_NamesLineAndCause(t *testing.T) {
	for line, cause := range map[string]string{
		"\u00A0b = 1": "no-break space", "b\u00A0= 1": "no-break space", "b =\u00A01": "no-break space", "b = 1\u00A0": "no-break space",
		"b = “x”": "curly quote", "b = 'x\xE9'": "not UTF-8", "a = 2": "already", "[t]": "already",
		"b = [1, 2": "closing", "b = {c = 1": "closing", `b = "x`: "quote", "b = rs": "quotes", "b = 10.0.0.1": "quotes", "b = fd00::": "quotes", "b: 1": "=",
	} {
		_, err := parse([]byte("[t]\n\ta = 1\n" + line + "\n\nz = 1\n"))
		if err == nil || !strings.HasPrefix(err.Error(), "line 3") || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q: got %v, want %s", line, err, cause)
		}
	}
}

func FuzzJoin(f *testing.F) {
	f.Add(exampleFile)
	f.Fuzz(func(t *testing.T, text string) {
		body, _, err := translate(text)
		if err == nil && json.Unmarshal(body, &wire.JoinRequest{}) != nil || err != nil && strings.Contains(err.Error(), "hush") && !strings.Contains(text, "hush") {
			t.Errorf("%s, %v", body, err)
		}
	})
}
