// Package bundle turns a function's JavaScript or TypeScript, with its imports, into one script that package
// script can run. Start with [Build].
package bundle

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/evanw/esbuild/pkg/api"
	"github.com/go-json-experiment/json"

	"muster/internal/fn/script"
)

// maxErrors is how many mistakes Build reports.
const maxErrors = 10

// Build bundles the file at an absolute path. Stack traces name files relative to root, so the result does not
// depend on where root is. modules holds the text of imports that are no files. inputs lists the files that
// were read, as far as it is known after an error.
func Build(root, main string, modules map[string]string) (text []byte, inputs []string, err error) {
	result := api.Build(api.BuildOptions{
		EntryPoints: []string{main}, AbsWorkingDir: root, Outfile: filepath.Join(root, "bundle.js"), Bundle: true, Metafile: true,
		Format: api.FormatIIFE, GlobalName: script.Exports, Banner: map[string]string{"js": `"use strict";`},
		// A package's build for browsers needs none of Node's modules.
		Platform: api.PlatformBrowser, Conditions: []string{"worker", "module"}, Define: map[string]string{"process.env.NODE_ENV": `"production"`},
		Target: api.ES2021, Supported: map[string]bool{"async-generator": false, "for-await": false, "dynamic-import": false},
		Sourcemap: api.SourceMapInline, SourcesContent: api.SourcesContentExclude, LegalComments: api.LegalCommentsNone,
		Plugins: []api.Plugin{virtual(modules)},
	})
	inputs = []string{main}
	var mistakes []error
	for _, m := range result.Errors[:min(len(result.Errors), maxErrors)] {
		if mistakes = append(mistakes, describe(m)); m.Location != nil {
			inputs = append(inputs, filepath.Join(root, m.Location.File))
		}
	}
	if mistakes != nil {
		return nil, inputs, errors.Join(mistakes...)
	}
	var meta struct {
		Inputs map[string]struct{} `json:"inputs"`
	}
	err = json.Unmarshal([]byte(result.Metafile), &meta)
	for name := range meta.Inputs {
		inputs = append(inputs, filepath.Join(root, name))
	}
	return result.OutputFiles[0].Contents, inputs, err
}

func describe(m api.Message) error {
	text := m.Text
	if len(m.Notes) > 0 && strings.Contains(m.Notes[0].Text, "built into node") {
		text += "; a function has none of Node's modules"
	} else if name, isImport := strings.CutPrefix(text, `Could not resolve "`); isImport && !strings.HasPrefix(name, ".") {
		text += "; install the package first, as with npm install"
	} else if strings.HasPrefix(text, "Top-level await") {
		text = "a function cannot use await at the top level"
	}
	if at := m.Location; at != nil {
		return fmt.Errorf("%s:%d:%d: %s", at.File, at.Line, at.Column+1, text)
	}
	return errors.New(text)
}

// virtual supplies Muster's own modules. "muster" has only types.
func virtual(modules map[string]string) api.Plugin {
	const namespace = "muster"
	return api.Plugin{Name: namespace, Setup: func(b api.PluginBuild) {
		b.OnResolve(api.OnResolveOptions{Filter: `^muster(/test)?$`}, func(a api.OnResolveArgs) (api.OnResolveResult, error) {
			if a.Path != namespace && modules[a.Path] == "" {
				return api.OnResolveResult{}, fmt.Errorf("only a test can import %s", a.Path)
			}
			return api.OnResolveResult{Path: a.Path, Namespace: namespace}, nil
		})
		b.OnLoad(api.OnLoadOptions{Filter: ".", Namespace: namespace}, func(a api.OnLoadArgs) (api.OnLoadResult, error) {
			return api.OnLoadResult{Contents: new(modules[a.Path])}, nil
		})
	}}
}
