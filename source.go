// Package muster embeds the sources that a custom function needs, so that `muster new function`
// works from an installed binary. It is at the module's root because an embed pattern cannot reach a
// parent directory. It exports nothing; to write a function, start with package muster/fn.
package muster

import (
	"embed"

	"muster/internal/source"
)

//go:embed go.mod go.sum LICENSE client fn internal runtime wire
var files embed.FS

func init() { source.Files = files }
