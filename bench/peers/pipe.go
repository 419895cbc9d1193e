package main

import (
	"errors"
	"io"
)

// pipe combines a reader and a writer, such as a child process's standard output and input, into
// the io.ReadWriteCloser that net/rpc needs.
type pipe struct {
	io.ReadCloser
	out io.WriteCloser
}

func (p pipe) Write(b []byte) (int, error) { return p.out.Write(b) }
func (p pipe) Close() error                { return errors.Join(p.ReadCloser.Close(), p.out.Close()) }
