package agentconfig

import (
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// Stop says how to stop an agent's processes.
type Stop struct {
	Signal  string        // such as "SIGINT"; "" for SIGTERM
	Timeout time.Duration // delay between Signal and SIGKILL; 0 for [DefaultStopTimeout]
}

const (
	// DefaultStopTimeout applies to a config without stop.timeout.
	DefaultStopTimeout = 10 * time.Second

	maxStopTimeout = time.Hour
	stopField      = "stop"
)

// stopSignals are the signals that programs use for a graceful shutdown.
var stopSignals = []string{"SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH"}

func (s *Spec) parseStop(value jsontext.Value) (err error) {
	var c struct {
		Signal  *string `json:"signal"`
		Timeout *scalar `json:"timeout"`
	}
	if json.Unmarshal(value, &c, json.RejectUnknownMembers(true)) != nil {
		return &Error{stopField, `must be {"signal":"SIGINT","timeout":"1m"}, or have one of these fields`}
	}
	s.require(wire.FeatureStop)
	if c.Signal != nil {
		s.Stop.Signal = "SIG" + strings.TrimPrefix(strings.ToUpper(*c.Signal), "SIG")
		if !slices.Contains(stopSignals, s.Stop.Signal) {
			return &Error{"stop.signal", "must be one of " + strings.Join(stopSignals, ", ")}
		}
	}
	if c.Timeout != nil {
		s.Stop.Timeout, err = parseDuration("stop.timeout", c.Timeout.text, time.Millisecond, maxStopTimeout)
	}
	return err
}
