package manifest

import "muster/cmd/muster/call/internal/document"

// IsYAML reports whether a file's name ends in .yaml or .yml.
func IsYAML(file string) bool { return document.IsYAML(file) }

// JSON converts YAML text, which must contain exactly one document, to JSON.
func JSON(text []byte) ([]byte, error) {
	d, err := document.Single(text, nil) // nil: the Go type that will decode the JSON is unknown
	if err != nil {
		return nil, err
	}
	return d.JSON, nil
}
