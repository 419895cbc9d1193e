package main

import (
	"fmt"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/functions"
	"muster/edge/sled"
	"muster/runtime"
	"muster/wire"
)

// asyncapi is the command `muster asyncapi`, which prints a description of Muster's NATS API.
type asyncapi struct{}

// Help is printed by muster asyncapi --help.
func (asyncapi) Help() string {
	return `The document is AsyncAPI 3 in JSON. It is generated from the definitions of Muster's functions and needs no NATS connection.`
}

// apiVersion is the version of the API as a whole: all subjects and message bodies.
const apiVersion = "1.0.0"

func (asyncapi) Run(std cli.Streams) error {
	// functions.Values returns the definitions of Muster's functions (its NATS micro services), but
	// omits the sled function: each sled (a server in a rack) serves that one on subjects that
	// contain the sled's part and serial number. Describe it once, with placeholders for both.
	anySled := sled.Function(wire.Baseboard{PartNumber: "{part}", SerialNumber: "{serial}"})
	doc, err := runtime.AsyncAPI(append(functions.Values(), anySled), apiVersion)
	if err != nil {
		return fmt.Errorf("generate the AsyncAPI document: %w", err)
	}
	_, err = fmt.Fprintf(std.Out, "%s\n", doc)
	return err
}
