package cli

import (
	"errors"
	"io"
	"log/slog"

	"muster/cmd/muster/internal/cmdline"
)

// logFlags holds the log flags, which every command accepts. Help shows them only for daemons,
// because other commands log very little.
type logFlags struct {
	LogLevel  logLevel  `env:"MUSTER_LOG_LEVEL" placeholder:"debug|info|warn|error" group:"Log:" help:"Minimum level to log (default info)."`
	LogFormat logFormat `env:"MUSTER_LOG_FORMAT" placeholder:"text|json" group:"Log:" help:"Format of log lines (default text)."`
}

// logGroup is the help group of the log flags. It must match the group tags above.
const logGroup = "Log:"

// logLevel is the value of --log-level. The zero value is info.
type logLevel struct{ level slog.Level }

func (l *logLevel) UnmarshalText(text []byte) error {
	if len(text) > 0 && l.level.UnmarshalText(text) != nil {
		return errors.New("must be debug, info, warn or error")
	}
	return nil
}

// logFormat is the value of --log-format. The zero value is text.
type logFormat struct{ json bool }

func (f *logFormat) UnmarshalText(text []byte) error {
	if f.json = string(text) == "json"; !f.json && len(text) > 0 && string(text) != "text" {
		return errors.New("must be text or json")
	}
	return nil
}

// newLogger returns a logger that writes to w with the level and format of the flags.
func (l logFlags) newLogger(w io.Writer) *slog.Logger {
	options := &slog.HandlerOptions{Level: l.LogLevel.level}
	if l.LogFormat.json {
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}

// logWriter is a command's standard error together with its log flags. [Run] installs it as
// Streams.Err, so that [Log] can recover the flags from the writer.
type logWriter struct {
	io.Writer
	logFlags
}

// Log returns a structured logger that writes to w. If w is a command's Streams.Err, the logger
// obeys --log-level and --log-format. Otherwise it writes text at level info.
func Log(w io.Writer) *slog.Logger {
	l, _ := w.(logWriter)
	return l.newLogger(w)
}

// CommandName returns the name of the command in args, or "" if there is none. It skips the flags
// that may precede a command, such as --context.
func CommandName(args []string) string {
	if _, rest := cmdline.CutShared(args); len(rest) > 0 {
		return rest[0]
	}
	return ""
}
