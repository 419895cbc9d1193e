package cli

import (
	"errors"
	"io"
	"log/slog"

	"muster/cmd/muster/internal/cmdline"
)

// logging are the flags that every command takes. Help shows them for daemons, since others have little to log.
type logging struct {
	LogLevel  logLevel  `env:"MUSTER_LOG_LEVEL" placeholder:"debug|info|warn|error" group:"Log:" help:"The least that is logged, info by default."`
	LogFormat logFormat `env:"MUSTER_LOG_FORMAT" placeholder:"text|json" group:"Log:" help:"How a line is written, text by default."`
}

const logGroup = "Log:"

type logLevel struct{ level slog.Level }

func (l *logLevel) UnmarshalText(text []byte) error {
	if len(text) > 0 && l.level.UnmarshalText(text) != nil {
		return errors.New("must be debug, info, warn or error")
	}
	return nil
}

type logFormat struct{ json bool }

func (f *logFormat) UnmarshalText(text []byte) error {
	if f.json = string(text) == "json"; !f.json && len(text) > 0 && string(text) != "text" {
		return errors.New("must be text or json")
	}
	return nil
}

func (l logging) to(w io.Writer) *slog.Logger {
	options := &slog.HandlerOptions{Level: l.LogLevel.level}
	if l.LogFormat.json {
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}

// logged is a command's standard error, which knows what its flags say of the log.
type logged struct {
	io.Writer
	logging
}

// Log is the log of a command, in lines for people and machines. On its standard error it follows --log-level and --log-format.
func Log(w io.Writer) *slog.Logger {
	l, _ := w.(logged)
	return l.to(w)
}

// CommandName returns the command that args name after any shared flags, or "".
func CommandName(args []string) string {
	if _, rest := cmdline.CutShared(args); len(rest) > 0 {
		return rest[0]
	}
	return ""
}
