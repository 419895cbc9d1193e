package dial

import (
	"encoding/base64"
	"encoding/json"
	"os"
	"os/exec"
	"os/user"
	"slices"
	"strings"

	"muster/internal/textfile"
)

// This file resolves NATS connection settings, such as credentials, whose value refers to data
// stored elsewhere. It accepts the same forms as the nats CLI: a file path, file://PATH,
// env://VARIABLE, data:;base64,DATA, and nsc://OPERATOR/ACCOUNT/USER for credentials managed by the
// nsc tool. s.errorf begins each error with the flag, variable or context field that supplied the
// value.

// path returns the file that the setting names, or "" if the value is another kind of reference.
func (s setting) path() string {
	scheme, rest, found := strings.Cut(s.value, "://")
	switch {
	case found && scheme == "file":
		return expandPath(rest)
	case found, strings.HasPrefix(s.value, "data:"):
		return ""
	}
	return expandPath(s.value)
}

// expandPath expands environment variables and a leading ~, as the nats CLI does. That syntax has no
// escape, so the path of an existing file is taken literally.
func expandPath(path string) string {
	if _, err := os.Stat(path); err == nil {
		return path
	}
	path = os.ExpandEnv(path)
	if rest, ok := strings.CutPrefix(path, "~"); ok {
		if home := homeDir(); home != "" {
			return home + rest
		}
	}
	return path
}

// homeDir returns the current user's home directory, or "" if it is unknown. Like the nats CLI, it
// uses the operating system's user database rather than $HOME.
func homeDir() string {
	u, err := user.Current()
	if err != nil {
		return ""
	}
	return u.HomeDir
}

// isReference reports whether the value is a reference rather than a literal, for settings such as
// passwords that may be either. The 1Password scheme op:// counts as a reference, so that read
// rejects it instead of the client sending it as a password.
func (s setting) isReference() bool {
	schemes := []string{"data:", "env://", "file://", "nsc://", "op://"}
	return slices.ContainsFunc(schemes, func(scheme string) bool { return strings.HasPrefix(s.value, scheme) })
}

// read returns the data that the setting refers to.
func (s setting) read() ([]byte, error) {
	if path := s.path(); path != "" {
		return s.readFile(path)
	}
	scheme, rest, _ := strings.Cut(s.value, ":")
	rest = strings.TrimPrefix(rest, "//")
	switch scheme {
	case "data":
		kind, text, found := strings.Cut(rest, ",")
		if !found || !strings.HasSuffix(strings.TrimSpace(kind), ";base64") {
			return nil, s.errorf("must have the form data:;base64,DATA")
		}
		data, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text))
		if err != nil {
			return nil, s.errorf("contains invalid base64: %w", err)
		}
		return data, nil
	case "env":
		if value := os.Getenv(rest); value != "" {
			return []byte(value), nil
		}
		return nil, s.errorf("refers to an environment variable that is unset or empty")
	case "nsc":
		profile, err := s.loadNSCProfile()
		if err != nil {
			return nil, err
		}
		return s.readFile(profile.Creds)
	}
	return nil, s.errorf("has an unsupported scheme; use a file path, file://, env://, nsc:// or data:;base64,DATA")
}

// readFile reads the text file at path.
func (s setting) readFile(path string) ([]byte, error) {
	data, err := textfile.Read(path)
	if err != nil {
		return nil, s.errorf("names a file that cannot be read: %w", err)
	}
	return data, nil
}

// nscProfile is the output of `nsc generate profile`.
type nscProfile struct {
	Creds    string `json:"user_creds"` // path of the credentials file
	Operator struct {
		Service []string `json:"service"` // server URLs
	} `json:"operator"`
}

// loadNSCProfile runs nsc to look up the user that the setting refers to.
func (s setting) loadNSCProfile() (nscProfile, error) {
	var p nscProfile
	out, err := exec.Command("nsc", "generate", "profile", "nsc://"+strings.TrimPrefix(s.value, "nsc://")).Output() //nolint:gosec // the value is one argument, and no shell is involved
	if err != nil {
		return p, s.errorf("refers to an nsc user, but `nsc generate profile` failed: %w", withoutPath(err))
	}
	if json.Unmarshal(out, &p) != nil || p.Creds == "" {
		return p, s.errorf("refers to an nsc user whose profile has no user_creds")
	}
	return p, nil
}
