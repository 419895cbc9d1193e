package acceptance

import (
	"errors"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"syscall"
)

// inheritedSetting matches the environment variables that change the behaviour of Muster or of a
// shell script. isolate unsets them. It keeps the proxy variables, because the go command may need
// them and Go never uses a proxy for loopback.
var inheritedSetting = regexp.MustCompile(`^(?:(?:NATS|MUSTER|OTEL|LC)_\w*|NO_COLOR|COLUMNS|NOTIFY_SOCKET|TERM|LANG|LANGUAGE|GOMAXPROCS)\b`)

// isolate gives the tests and their child processes the same signals, variables and umask, however
// the suite was started. configDir replaces the user's configuration, which may hold NATS contexts.
func isolate(configDir string) error {
	// A child inherits an ignored signal, as under nohup, but a handled one is reset to its default.
	// The Go runtime already handles all other signals.
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	syscall.Umask(0o022)

	var errs []error
	for _, variable := range os.Environ() {
		if name := inheritedSetting.FindString(variable); name != "" {
			errs = append(errs, os.Unsetenv(name))
		}
	}
	if dir, err := os.UserConfigDir(); err == nil && os.Getenv("GOENV") == "" {
		errs = append(errs, os.Setenv("GOENV", filepath.Join(dir, "go", "env"))) // the go command keeps its settings
	}
	return errors.Join(append(errs,
		os.Setenv("XDG_CONFIG_HOME", configDir),
		os.Setenv("TZ", "UTC"),
	)...)
}
