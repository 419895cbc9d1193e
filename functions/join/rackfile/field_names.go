package rackfile

import (
	"fmt"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// fileKeys translates the ends of field paths in a JSON request into the corresponding keys of a
// rack file.
var fileKeys = strings.NewReplacer(
	".addr.target_addr", ".addr", ".addr.src_addr", ".src_addr", ".addr.router_lifetime", ".router_lifetime",
	".address.ip_net", ".address", ".allowed_import.value", ".allowed_import", ".allowed_export.value", ".allowed_export",
	".md5_auth_key", ".auth_key_id",
)

// RenameFields rewrites errorJSON, the error reply to a request, so that it names the rack file's
// tables and keys, such as switch0.qsfp0 instead of ports[1]. request is the body that was built
// from the file. If the request has no network config, errorJSON is returned unchanged.
func RenameFields(request, errorJSON []byte) []byte {
	var r wire.RackConfigure
	if json.Unmarshal(request, &r) != nil || r.RackNetworkConfig == nil {
		return errorJSON
	}
	var names []string // old/new pairs; the first match wins, so a path must precede its prefixes
	for i, p := range r.RackNetworkConfig.Ports {
		quoted, _ := jsontext.AppendQuote(nil, networkKey+"."+p.Switch+"."+p.Port) // decoded text is valid UTF-8
		path, name := fmt.Sprintf("%s.ports[%d]", networkKey, i), string(quoted[1:len(quoted)-1])
		names = append(names, path+".port", name, path, name)
	}
	// The file has no key for the whole list of ports, so an error about that list names the first
	// switch's table.
	names = append(names, networkKey+".rack_subnet", networkKey+".rack_subnet_address", networkKey+".ports", networkKey+".switch0")
	return []byte(fileKeys.Replace(strings.NewReplacer(names...).Replace(string(errorJSON))))
}
