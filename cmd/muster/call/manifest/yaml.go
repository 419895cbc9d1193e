package manifest

import "muster/cmd/muster/call/internal/document"

// IsYAML tells by a file's name.
func IsYAML(file string) bool { return document.IsYAML(file) }

// JSON is the one document of a YAML text as JSON.
func JSON(text []byte) ([]byte, error) {
	d, err := document.Single(text, nil)
	if err != nil {
		return nil, err
	}
	return d.JSON, nil
}
