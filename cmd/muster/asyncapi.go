package main

import (
	"context"
	"fmt"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/discover"
	"muster/edge/sled"
	"muster/internal/server/builtin"
	"muster/runtime"
	"muster/wire"
)

// asyncapi is the command `muster asyncapi`, which prints a description of Muster's NATS API.
type asyncapi struct {
	connection.Flags
	Custom bool `help:"Also describe the custom functions that are running. Any connection flag implies it."`
}

// Help is printed by muster asyncapi --help.
func (asyncapi) Help() string {
	return `The document is AsyncAPI 3 in JSON. Without --custom it covers the built-in functions, and needs no NATS connection.`
}

// apiVersion is the version of the API as a whole: all subjects and message bodies.
const apiVersion = "1.0.0"

func (c asyncapi) Run(ctx context.Context, std cli.Streams) error {
	// builtin.Values omits the sled function, because each sled serves it on subjects that contain
	// the sled's baseboard. Describe it once, with placeholders for the part and serial number.
	anySled := sled.Function(wire.Baseboard{PartNumber: "{part}", SerialNumber: "{serial}"})
	fns := append(builtin.Values(), anySled)
	if c.Custom || c.Flags != (connection.Flags{}) {
		running, err := discover.All(ctx, c.Flags, std.Err)
		if err != nil {
			return err
		}
		fns = append(fns, running...)
	}
	doc, err := runtime.AsyncAPI(fns, apiVersion)
	if err != nil {
		return fmt.Errorf("generate the AsyncAPI document: %w", err)
	}
	_, err = fmt.Fprintf(std.Out, "%s\n", doc)
	return err
}
