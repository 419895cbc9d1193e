// Package docfiles finds the YAML and JSON files in a directory, for `muster apply`.
package docfiles

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Walk calls visit for each YAML and JSON file in and below the directory path, and for each entry that it
// cannot read. It follows symbolic links and skips hidden entries. It visits the files of a directory
// before it enters the subdirectories, and does not enter those for which skip is true.
func Walk(path string, skip func(dir string) bool, visit func(file string, err error)) {
	seen := map[string]bool{} // real paths, against cycles of links
	for queue := []string{path}; len(queue) > 0; queue = queue[1:] {
		dir := queue[0]
		if skip(dir) {
			continue
		}
		resolved, err := filepath.EvalSymlinks(dir)
		var entries []os.DirEntry
		if err == nil && !seen[resolved] {
			seen[resolved] = true
			entries, err = os.ReadDir(dir)
		}
		if err != nil {
			visit(dir, err)
		}
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), ".") {
				continue
			}
			file := filepath.Join(dir, e.Name())
			switch info, err := os.Stat(file); {
			case err != nil:
				visit(file, err)
			case info.IsDir():
				queue = append(queue, file)
			case info.Mode().IsRegular() && slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(file))):
				visit(file, nil)
			}
		}
	}
}

// Compare orders paths by name, directory by directory.
func Compare(a, b string) int {
	return slices.Compare(strings.Split(a, string(filepath.Separator)), strings.Split(b, string(filepath.Separator)))
}
