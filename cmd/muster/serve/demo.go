package serve

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/edge/hive"
	"muster/edge/sled"
	"muster/runtime"
	"muster/wire"
)

// demoFleet runs the demo machines of `muster up` as goroutines: hives and sleds. Each has its own
// NATS connection.
type demoFleet struct {
	url     string // of the NATS server
	log     *slog.Logger
	running sync.WaitGroup
}

// start connects to NATS and calls run in a new goroutine, passing it the connection as a
// runtime.Bus. run must return when ctx ends. name identifies the machine in logs and in the
// connection's name.
func (d *demoFleet) start(ctx context.Context, name string, run func(context.Context, *runtime.Bus, *slog.Logger) error) error {
	log := d.log.With("demo", name)
	bus, err := runtime.Connect(runtime.Options{Name: "muster " + name, Version: cli.Release(), Dial: runtime.URL(d.url), Log: log})
	if err != nil {
		return err
	}
	d.running.Go(func() {
		if err := run(ctx, bus, log); err != nil {
			log.Error("demo machine failed", "cause", err)
		}
		if err := connection.CloseBus(bus, 2*time.Second); err != nil {
			log.Warn("failed to close the connection", "cause", err)
		}
	})
	return nil
}

// startHives starts n hives named h1, h2 and so on, with their state under dir. If runCommands is
// true, the hives execute the commands in their agents' configs. Otherwise they can run only a
// placeholder program.
func (d *demoFleet) startHives(ctx context.Context, n int, dir string, runCommands bool) error {
	for i := range n {
		name := "h" + strconv.Itoa(i+1)
		err := d.start(ctx, "hive "+name, func(ctx context.Context, bus *runtime.Bus, log *slog.Logger) error {
			h, err := hive.Open(hive.Config{Name: name, Store: filepath.Join(dir, name), Demo: true, Run: runCommands, Version: cli.Release(), Bus: bus, Log: log})
			if err != nil {
				return err
			}
			h.Run(ctx)
			return h.Close()
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// startSleds starts n sleds with made-up serial numbers in slots 1 to n, with their state under
// dir.
func (d *demoFleet) startSleds(ctx context.Context, n int, dir string) error {
	for i := range n {
		baseboard := wire.Baseboard{PartNumber: "913-0000019", SerialNumber: fmt.Sprintf("2FAKE%03d", i+1)}
		err := d.start(ctx, "sled "+baseboard.String(), func(ctx context.Context, bus *runtime.Bus, log *slog.Logger) error {
			return sled.Run(ctx, sled.Config{Baseboard: baseboard, Slot: new(i + 1), Dir: filepath.Join(dir, baseboard.SerialNumber), Bus: bus, Log: log})
		})
		if err != nil {
			return err
		}
	}
	return nil
}
