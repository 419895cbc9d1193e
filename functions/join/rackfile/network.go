package rackfile

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/runtime/payload"
	"muster/wire"
)

// convertNetwork converts the network section of a rack's TOML file to the network config of a JSON
// request that sets up the rack. It rewrites, in place, the values whose shape differs between the
// two formats, and leaves other values, including malformed ones, to the strict JSON decoder.
// bgpKeys maps each auth_key_id to the BGP secret given on the command line.
func convertNetwork(file table, bgpKeys map[string]string) (*wire.RackNetworkConfig, error) {
	t, ok := file[networkKey].(table)
	if !ok {
		return nil, errors.New("table " + networkKey + " is required")
	}
	if err := rejectKeys(t, networkKey, "rack_subnet", "ports"); err != nil {
		return nil, err
	}
	address, ok := pop(t, "rack_subnet_address").(string)
	if address = strings.TrimSuffix(address, "/56"); !ok || strings.Contains(address, "/") {
		return nil, errors.New(networkKey + `.rack_subnet_address is required: the first address of the rack's /56, such as "fd00:1122:3344:200::"`)
	}
	ports := []wire.Port{}
	for _, name := range []string{"switch0", "switch1"} {
		v := pop(t, name)
		portTables, ok := v.(table)
		if v != nil && !ok {
			return nil, fmt.Errorf("%s.%s must be a table of ports", networkKey, name)
		}
		for _, key := range slices.Sorted(maps.Keys(portTables)) {
			p, err := convertPort(portTables[key], networkKey+"."+name+"."+wire.OneLine(key), bgpKeys)
			if err != nil {
				return nil, err
			}
			p.Switch, p.Port = name, key
			ports = append(ports, p)
		}
	}
	c := &wire.RackNetworkConfig{}
	err := decode(t, networkKey, c)
	c.RackSubnet, c.Ports = address+"/56", ports
	return c, err
}

// convertPort converts the table of one switch port; path names the table in errors. An empty
// table, or one with kind "ddm", is a port for DDM, the routing protocol between racks.
func convertPort(v any, path string, bgpKeys map[string]string) (p wire.Port, err error) {
	t, ok := v.(table)
	if !ok {
		return p, errors.New(path + " must be a table")
	}
	if err := rejectKeys(t, path, "switch", "port"); err != nil {
		return p, err
	}
	switch kind := pop(t, "kind"); {
	case kind == "ddm", kind == nil && len(t) == 0:
		if t["allow_ddm_traffic"] = true; t["uplink_port_speed"] == nil {
			t["uplink_port_speed"] = "speed100_g"
		}
	case kind != nil:
		return p, errors.New(path + `.kind must be "ddm", or left out for an uplink`)
	}
	for _, a := range tablesIn(t["addresses"]) {
		if text, ok := a["address"].(string); text == "addrconf" {
			a["address"] = table{"type": text}
		} else if ok {
			a["address"] = table{"type": "static", "ip_net": text}
		}
	}
	for i, b := range tablesIn(t["bgp_peers"]) {
		if err := rewritePeer(b, fmt.Sprintf("%s.bgp_peers[%d]", path, i), bgpKeys); err != nil {
			return p, err
		}
	}
	err = decode(t, path, &p)
	return p, err
}

// rewritePeer rewrites the table of a BGP peer, in place, to the shape that a request uses.
func rewritePeer(t table, path string, bgpKeys map[string]string) error {
	if t["md5_auth_key"] != nil {
		return errors.New(path + ".md5_auth_key: a secret key does not belong in this file; refer to it with auth_key_id")
	}
	if v := pop(t, "auth_key_id"); v != nil {
		id, _ := v.(string)
		if t["md5_auth_key"] = bgpKeys[id]; bgpKeys[id] == "" {
			return fmt.Errorf("%s.auth_key_id: give that key with --bgp-key %s=@FILE", path, wire.OneLine(fmt.Sprint(v)))
		}
	}
	addr := table{"type": "numbered", "target_addr": t["addr"]}
	if t["addr"] == "unnumbered" {
		addr = table{"type": "unnumbered"}
		if t["router_lifetime"] == nil {
			t["router_lifetime"] = 0
		}
	}
	t["addr"], addr["src_addr"], addr["router_lifetime"] = addr, pop(t, "src_addr"), pop(t, "router_lifetime")
	for _, key := range []string{"allowed_import", "allowed_export"} {
		if t[key] == nil {
			t[key] = table{"type": "no_filtering"}
		} else {
			t[key] = table{"type": "allow", "value": t[key]}
		}
	}
	return nil
}

// tablesIn returns the tables in the list v. It ignores other elements, and a v that is not a list.
func tablesIn(v any) (all []table) {
	list, _ := v.([]any)
	for _, e := range list {
		if t, ok := e.(table); ok {
			all = append(all, t)
		}
	}
	return all
}

// rejectKeys returns an error if t has any of the keys, which are valid in a request but not in a
// file.
func rejectKeys(t table, path string, keys ...string) error {
	for _, key := range keys {
		if t[key] != nil {
			return fmt.Errorf("%s.%s is not a valid key in a rack file", path, key)
		}
	}
	return nil
}

// decode decodes t with the strict rules for request bodies. It wraps t in a field named "table",
// whose struct tag "empty" makes the decoder accept empty strings in optional fields. In errors,
// that field name is replaced by path, and request field names by the file's keys.
func decode[T any](t table, path string, into *T) error {
	text, err := json.Marshal(table{"table": t}, json.Deterministic(true))
	if err != nil {
		return errors.New(path + " has a number that is not finite, or a key that is not valid text")
	}
	var in struct {
		Table T `json:"table" empty:"left out"`
	}
	if err := payload.Decode(text, &in); err != nil {
		return errors.New(fileKeys.Replace(strings.Replace(wire.AsError(err).Message, "table", path, 1)))
	}
	*into = in.Table
	return nil
}
