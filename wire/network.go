package wire

// RackNetworkConfig describes how a rack's two switches connect to the outside network. The field
// names follow Oxide's API for joining racks. Muster validates the config and delivers it to the
// sleds, where a hook applies it.
//
// The Go types are deliberately loose, so that decoding succeeds and validation can report every
// mistake in one reply: addresses and networks are strings, and numbers of up to 32 bits are int64.
// Optional fields are pointers or slices, so that an explicit zero or empty value survives decoding
// and encoding.
type RackNetworkConfig struct {
	RackSubnet   string    `json:"rack_subnet"`    // an IPv6 /56, in CIDR notation
	InfraIPFirst string    `json:"infra_ip_first"` // first address of the infrastructure IP range
	InfraIPLast  string    `json:"infra_ip_last"`  // last address of that range
	Ports        []Port    `json:"ports"`
	BGP          []BGP     `json:"bgp,omitzero"`
	BFD          []BFDPeer `json:"bfd,omitzero"`
}

// Port configures an uplink port of one of the rack's switches.
type Port struct {
	Port            string          `json:"port"`   // the port's name, such as "qsfp0"
	Switch          string          `json:"switch"` // "switch0" or "switch1"
	Addresses       []UplinkAddress `json:"addresses"`
	Routes          []Route         `json:"routes"`
	BGPPeers        []BGPPeer       `json:"bgp_peers"`
	UplinkPortSpeed string          `json:"uplink_port_speed"` // "speed0_g", "speed1_g", … "speed400_g"
	// UplinkPortFEC selects forward error correction: "firecode", "none" or "rs".
	UplinkPortFEC *string `json:"uplink_port_fec,omitzero"`
	// Autoneg enables link autonegotiation.
	Autoneg bool `json:"autoneg,omitempty"`
	// AllowDDMTraffic permits DDM, the routing protocol that runs between racks, on this port.
	AllowDDMTraffic bool  `json:"allow_ddm_traffic,omitempty"`
	LLDP            *LLDP `json:"lldp,omitzero"`
	TxEq            *TxEq `json:"tx_eq,omitzero"`
}

// UplinkAddress is an IP address of a [Port], optionally on a VLAN.
type UplinkAddress struct {
	Address AddressSource `json:"address"`
	VLANID  *int64        `json:"vlan_id,omitzero"`
}

// AddressSource specifies whether a port's address is fixed or configured automatically.
type AddressSource struct {
	Type  string `json:"type"`             // "static", or "addrconf" for automatic configuration
	IPNet string `json:"ip_net,omitempty"` // address and prefix length, for "static" only
}

// Route is a static route through a [Port].
type Route struct {
	Destination string `json:"destination"`           // a network in CIDR notation
	Nexthop     string `json:"nexthop"`               // an IP address
	RIBPriority *int64 `json:"rib_priority,omitzero"` // priority in the routing table
	VLANID      *int64 `json:"vlan_id,omitzero"`
}

// BGP configures one of the rack's BGP routers.
type BGP struct {
	ASN       int64    `json:"asn"`                // the router's autonomous system number
	Originate []string `json:"originate"`          // networks to announce, in CIDR notation
	Checker   *string  `json:"checker,omitzero"`   // import policy script; opaque to Muster
	Shaper    *string  `json:"shaper,omitzero"`    // export policy script; opaque to Muster
	MaxPaths  *int64   `json:"max_paths,omitzero"` // equal-cost paths to use: 1 to 32, default 1
}

// BGPPeer configures a BGP session on a [Port]. ASN is the local AS number, and must be that of one
// of the rack's [BGP] routers. The field Port must name the port under which the peer is listed.
// ConnectRetry, DelayOpen, HoldTime, IdleHoldTime and Keepalive are the BGP timers of RFC 4271, in
// seconds. MD5AuthKey is a secret, which Muster redacts in replies to users.
type BGPPeer struct {
	ASN                    int64        `json:"asn"`
	Port                   string       `json:"port"`
	Addr                   BGPPeerAddr  `json:"addr"`
	AllowedExport          *RoutePolicy `json:"allowed_export,omitzero"`
	AllowedImport          *RoutePolicy `json:"allowed_import,omitzero"`
	Communities            []int64      `json:"communities,omitzero"`
	ConnectRetry           *uint64      `json:"connect_retry,omitzero"`
	DelayOpen              *uint64      `json:"delay_open,omitzero"`
	EnforceFirstAS         bool         `json:"enforce_first_as,omitempty"`
	HoldTime               *uint64      `json:"hold_time,omitzero"`
	IdleHoldTime           *uint64      `json:"idle_hold_time,omitzero"`
	Keepalive              *uint64      `json:"keepalive,omitzero"`
	LocalPref              *int64       `json:"local_pref,omitzero"`
	MD5AuthKey             *string      `json:"md5_auth_key,omitzero"`
	MinTTL                 *int64       `json:"min_ttl,omitzero"`
	MultiExitDiscriminator *int64       `json:"multi_exit_discriminator,omitzero"`
	RemoteASN              *int64       `json:"remote_asn,omitzero"`
	VLANID                 *int64       `json:"vlan_id,omitzero"`
}

// BGPPeerAddr specifies how a BGP peer is reached: at a given address ("numbered"), or by discovery
// on the link ("unnumbered").
type BGPPeerAddr struct {
	Type           string  `json:"type"`                     // "numbered" or "unnumbered"
	RouterLifetime *int64  `json:"router_lifetime,omitzero"` // "unnumbered" only: 0 to 9000 seconds
	TargetAddr     string  `json:"target_addr,omitempty"`    // "numbered" only: the peer's address
	SrcAddr        *string `json:"src_addr,omitzero"`        // "numbered" only: the local address
}

// RoutePolicy filters the routes that are imported from or exported to a BGP peer.
type RoutePolicy struct {
	Type  string   `json:"type"`           // "no_filtering" or "allow"
	Value []string `json:"value,omitzero"` // "allow" only: the permitted networks
}

// BFDPeer configures a Bidirectional Forwarding Detection session (RFC 5880).
type BFDPeer struct {
	Remote             string  `json:"remote"`              // the peer's address
	Local              *string `json:"local,omitzero"`      // the local address
	Switch             string  `json:"switch"`              // "switch0" or "switch1"
	Mode               string  `json:"mode"`                // "single_hop" or "multi_hop"
	DetectionThreshold int64   `json:"detection_threshold"` // missed packets that mean failure: 1 to 255
	RequiredRx         uint64  `json:"required_rx"`         // required minimum receive interval; at least 1
}

// LLDP configures the Link Layer Discovery Protocol on a [Port].
type LLDP struct {
	Status            string   `json:"status"` // "enabled", "disabled", "rx_only" or "tx_only"
	ChassisID         *string  `json:"chassis_id,omitzero"`
	ManagementAddrs   []string `json:"management_addrs,omitzero"`
	PortDescription   *string  `json:"port_description,omitzero"`
	PortID            *string  `json:"port_id,omitzero"`
	SystemDescription *string  `json:"system_description,omitzero"`
	SystemName        *string  `json:"system_name,omitzero"`
}

// TxEq overrides the transmit equalization of a port's transceiver: the main tap, the two taps
// after it (Post) and the two before it (Pre).
type TxEq struct {
	Main  *int64 `json:"main,omitzero"`
	Post1 *int64 `json:"post1,omitzero"`
	Post2 *int64 `json:"post2,omitzero"`
	Pre1  *int64 `json:"pre1,omitzero"`
	Pre2  *int64 `json:"pre2,omitzero"`
}

// Problem is one validation error in a request. If a request about a rack fails with
// [InvalidRequest], [Error.Details] lists all such errors under "problems".
type Problem struct {
	Field   string `json:"field"`   // path of the field, such as "rack_network_config.ports[0].port"
	Problem string `json:"problem"` // what is wrong with the field
}
