// Package source hands the embedded sources from the module's root package to `muster new function`.
package source

import "io/fs"

// Files holds part of Muster's source tree. It is nil unless the program imports the root package.
var Files fs.FS
