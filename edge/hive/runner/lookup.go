package runner

import (
	"bufio"
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"muster/internal/agentconfig"
)

// This file predicts whether the launcher can execute a config's program, without running anything.
// When in doubt it reports no error, because an error keeps the config from being tried.

// FindProgram returns an error if the directory, program or interpreter of next is certain to be
// missing or unusable when next replaces running. The files and secrets of next must be staged.
func (r *Runner) FindProgram(ctx context.Context, name string, next, running agentconfig.Spec) error {
	ctx, cancel := context.WithTimeoutCause(ctx, launchTimeout, errors.New("timed out looking for the program"))
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- r.findProgram(name, next, running) }() // it may block on a hung mount
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (r *Runner) findProgram(name string, next, running agentconfig.Spec) error {
	dir, env, err := r.dirAndEnv(name, program{Spec: next})
	if err != nil || next.Command == nil {
		return err
	}
	if next.Dir != "" {
		if err := unix.Access(dir+"/.", unix.X_OK); err != nil {
			return fmt.Errorf("dir %q: %w", dir, err)
		}
	}
	l := lookup{dir: dir, path: searchPath(env), shipped: map[string]string{}}
	for _, f := range running.Files {
		l.shipped[resolveDir(filepath.Join(r.workDir(name), f.Path))] = ""
	}
	for _, f := range next.Files {
		if path := resolveDir(filepath.Join(r.workDir(name), f.Path)); f.Directory || f.Template != nil {
			l.unknown = append(l.unknown, path)
		} else {
			l.shipped[path] = r.Assets(name).Entry(f)
		}
	}
	file, err := l.find(next.Command[0])
	if err == nil {
		err = l.findInterpreter(file)
	}
	if err != nil {
		return fmt.Errorf("program %q: %s", next.Command[0], r.Assets(name).Redact([]byte(err.Error())))
	}
	return nil
}

// searchPath returns the PATH in which the launcher looks for the program of an agent with env.
func searchPath(env []string) string {
	for _, v := range env {
		if path, ok := strings.CutPrefix(v, "PATH="); ok {
			return path
		}
	}
	return defaultPath
}

// lookup is the file system as an agent will see it once its files are installed.
type lookup struct {
	dir, path string // the agent's working directory and PATH
	// shipped maps the absolute path of each of the agent's files to its entry in the cache, or to ""
	// if the installation deletes the file.
	shipped map[string]string
	unknown []string // the absolute paths of directories and templates, which have no such entry
}

// resolveDir resolves the symbolic links in as much of an absolute path's directory as exists.
func resolveDir(path string) string {
	dir, base := filepath.Split(path)
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil && len(dir) > 1 {
		resolved = resolveDir(strings.TrimSuffix(dir, "/"))
	}
	return filepath.Join(resolved, base)
}

// find is like [os/exec.LookPath]. It returns a file that has the program's contents.
func (l lookup) find(program string) (string, error) {
	if strings.Contains(program, "/") {
		return l.executable(program)
	}
	for _, dir := range filepath.SplitList(l.path) {
		if file, err := l.executable(filepath.Join(dir, program)); err == nil {
			return file, nil
		}
	}
	if _, isShipped := l.shipped[resolveDir(filepath.Join(l.dir, program))]; isShipped {
		return "", fmt.Errorf("not found in $PATH; write ./%s to run the agent's file", program)
	}
	return "", errors.New("not found in $PATH")
}

// executable returns the file that has the contents of path, if it may be executed. It returns ""
// if that is unknown.
func (l lookup) executable(path string) (string, error) {
	if !filepath.IsAbs(path) {
		path = l.dir + "/" + path // not cleaned, because ".." may follow a symbolic link
	}
	entry, isShipped := l.shipped[resolveDir(path)]
	if entry == "" && slices.ContainsFunc(l.unknown, func(prefix string) bool { return strings.HasPrefix(filepath.Clean(path)+"/", prefix+"/") }) {
		return "", nil
	} else if isShipped {
		path = entry
	}
	info, err := os.Stat(path)
	switch {
	case isShipped && entry == "":
		return "", errors.New(`it is not among the new config's "files"`)
	case err != nil:
		return "", errors.Unwrap(err) // without the path
	case !info.Mode().IsRegular():
		return "", errors.New("not a regular file")
	case isShipped && info.Mode()&0o100 == 0:
		return "", errors.New(`its entry in "files" lacks "executable":true`)
	case errors.Is(unix.Faccessat(unix.AT_FDCWD, path, unix.X_OK, unix.AT_EACCESS), fs.ErrPermission):
		return "", errors.New("permission denied: it is not executable")
	}
	return path, nil
}

// findInterpreter returns an error if a script's interpreter or a binary's dynamic loader is missing.
// The kernel reports either as if the file itself did not exist.
func (l lookup) findInterpreter(file string) error {
	f, err := os.Open(file)
	if err != nil {
		return nil //nolint:nilerr // a binary can be executed without being readable
	}
	defer f.Close() //nolint:errcheck // read-only file
	needed := interpreters(f)
	for i, name := range needed {
		find := l.executable
		if i > 0 { // the argument of env
			find = l.find
		}
		if _, err := find(name); err != nil && strings.HasSuffix(name, "\r") {
			return fmt.Errorf("its interpreter is %q, because the script has CRLF line endings; convert them to LF", name)
		} else if err != nil {
			return fmt.Errorf("its interpreter %q: %w", name, err)
		}
	}
	return nil
}

// maxShebang is how much of a script's first line Linux reads.
const maxShebang = 256

// interpreters returns the interpreter that a program names, if any. For "#!/usr/bin/env NAME", NAME
// follows it.
func interpreters(f *os.File) []string {
	line, _ := bufio.NewReader(io.LimitReader(f, maxShebang)).ReadString('\n')
	if line, isScript := strings.CutPrefix(line, "#!"); isScript {
		words := strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || r == '\t' || r == '\n' })
		if len(words) == 2 && filepath.Base(words[0]) == "env" && words[1][0] != '-' {
			return words
		}
		return words[:min(len(words), 1)]
	}
	if binary, err := elf.NewFile(f); err == nil {
		for _, segment := range binary.Progs {
			if segment.Type == elf.PT_INTERP {
				loader, _ := bufio.NewReader(io.LimitReader(segment.Open(), unix.PathMax)).ReadString(0)
				return []string{strings.TrimSuffix(loader, "\x00")}
			}
		}
	}
	return nil
}
