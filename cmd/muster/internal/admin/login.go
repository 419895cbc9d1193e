package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/prompt"
	"muster/internal/server/enrol"
	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/internal/textfile"
	"muster/runtime/disk"
)

// Login is the command `muster login`.
type Login struct {
	Token string `arg:"" optional:"" confidential:"give the token as one word, or - to read it from standard input" help:"Token from muster user add, or - to read it from standard input. Defaults to $$MUSTER_TOKEN."`
	Out   string `placeholder:"FILE.json" help:"Write the context to this file, with the key and the CA beside it, and do not select it."`
}

// Help is printed by muster login --help.
func (Login) Help() string {
	return `It generates a key, enrols it, and saves a NATS context. Without --out it selects that context, so that muster and the nats tool use it by default. Go programs pass it to client.Connect.`
}

// Run enrols the token's user.
func (c Login) Run(ctx context.Context, std cli.Streams) error {
	token, r, err := c.readToken(ctx, std)
	if _, hasCode := errors.AsType[*cli.Ended](err); hasCode {
		return err
	} else if err != nil {
		return cli.Exit(cli.Usage, err)
	}
	if c.Out == "" && (r.Kind == role.Hive || r.Kind == role.Sled) {
		return cli.Exit(cli.Usage, fmt.Errorf("this token is for a %s; pass it to muster %[1]s --token, or give --out to write a context for an older release", r.Kind))
	}
	if c.Out == "" && r.Kind == role.Function {
		return cli.Exit(cli.Usage, fmt.Errorf("this token is for a function; add --out %s.json, and start the function with --context %[1]s.json", r.Names[0]))
	}
	name, file := "muster-"+strings.ReplaceAll(r.User(), ".", "-"), c.Out
	if file == "" {
		if file, err = natsConfigDir(); err != nil {
			return cli.Exit(cli.Usage, err)
		}
		file = filepath.Join(file, "context", name+".json")
	} else if filepath.Ext(file) != ".json" {
		return cli.Exit(cli.Usage, errors.New("--out must end in .json, or the nats tool takes it for a context's name"))
	}
	if err := enrol.CheckFile(file); err != nil {
		return cli.Exit(cli.Usage, fmt.Errorf("%w; choose another file with --out", err))
	}
	switch saved, err := enrol.Load(file); {
	case err != nil:
		return cli.Exit(cli.Usage, err)
	case saved != nil && saved.Pin != token.Pin:
		return cli.Exit(cli.Usage, fmt.Errorf("%s is for another cluster, or for an earlier secret of this one; delete it, or choose a file with --out", file))
	case saved != nil && saved.Role.String() != r.String():
		return cli.Exit(cli.Usage, fmt.Errorf("%s is the context of %s; choose another file with --out", file, saved.Role))
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, err := enrol.Enrol(ctx, file, token, "", func(error) {}); err != nil {
		return err
	}
	if c.Out != "" {
		fmt.Fprintf(std.Out, "logged in as %s; use --context %s\n", r, file)
		return nil
	}
	return selectContext(std.Out, filepath.Dir(filepath.Dir(file)), name, r)
}

func (c Login) readToken(ctx context.Context, std cli.Streams) (token users.Token, r role.Role, err error) {
	text := cmp.Or(c.Token, os.Getenv(enrol.TokenVariable))
	switch text {
	case "":
		return token, r, errors.New("give a token from muster user add")
	case "-":
		data, err := readInput(ctx, std)
		if err != nil {
			return token, r, err
		}
		text = string(data)
	}
	if strings.Contains(text, enrol.BearerPrefix) {
		return token, r, errors.New("this token is for the HTTP ingress; send it in the header Authorization: Bearer TOKEN")
	}
	if token, err = users.ParseToken(text); err != nil {
		return token, r, err
	}
	if token.Role == users.AnyHive {
		return token, r, errors.New("this token is for hosts; pass it to muster hive --token")
	}
	r, err = role.Parse(token.Role)
	return token, r, err
}

// readInput reads a token from standard input. On a terminal, it prompts without echo.
func readInput(ctx context.Context, std cli.Streams) ([]byte, error) {
	const limit = 64 << 10
	if prompt.IsTerminal(std.In) {
		return prompt.Secret(ctx, std, "Token", limit)
	}
	data, err := io.ReadAll(io.LimitReader(std.In, limit))
	if err == nil {
		data, err = textfile.Decode(data)
	}
	if err != nil {
		return nil, fmt.Errorf("read the token: %w", err)
	}
	return data, nil
}

// natsConfigDir returns the directory of the nats tool's configuration.
func natsConfigDir() (string, error) {
	if dir := os.Getenv("XDG_CONFIG_HOME"); dir != "" {
		return filepath.Join(dir, "nats"), nil
	}
	u, err := user.Current()
	if err != nil || u.HomeDir == "" {
		return "", errors.New("this user has no home directory; choose a file with --out")
	}
	return filepath.Join(u.HomeDir, ".config", "nats"), nil
}

// selectContext does what `nats context select` does.
func selectContext(out io.Writer, configDir, name string, r role.Role) error {
	file := filepath.Join(configDir, "context.txt")
	previous, _ := textfile.Read(file) // there may be none
	if err := disk.Replace(file, []byte(name)); err != nil {
		return fmt.Errorf("select the context %s: %w", name, err)
	}
	fmt.Fprintf(out, "logged in as %s; selected the NATS context %s\n", r, name)
	if previous := strings.TrimSpace(string(previous)); previous != "" && previous != name {
		fmt.Fprintf(out, "to switch back: nats context select %s\n", previous)
	}
	for _, variable := range []string{"NATS_CONTEXT", "NATS_URL", "NATS_CREDS"} {
		if os.Getenv(variable) != "" {
			fmt.Fprintf(out, "unset %s, which overrides the selected context\n", variable)
		}
	}
	return nil
}
