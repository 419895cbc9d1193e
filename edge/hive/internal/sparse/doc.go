// Package sparse makes and finds holes in files. It works only on Linux, as does the runner that needs it.
package sparse
