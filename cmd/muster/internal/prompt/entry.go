package prompt

import (
	"bytes"
	"errors"
	"fmt"
	"unicode/utf8"

	"muster/cmd/muster/cli"
)

// This file turns keys into a value.

const (
	ctrlC, ctrlD, ctrlU  = 0x03, 0x04, 0x15
	backspace, del       = 0x08, 0x7f
	pasteStart, pasteEnd = "\x1b[200~", "\x1b[201~"
)

var (
	errInterrupted = cli.Exit(cli.Interrupted, errors.New("interrupted; nothing was sent"))
	errEarly       = cli.Exit(cli.Refused, errors.New("the value was pasted before the prompt, so the terminal may have cut it; run the command again"))
	errControl     = cli.Exit(cli.Refused, errors.New("the value has a control character, such as an arrow key; enter it again, or read it from a file"))
)

// entry is a value that is being entered.
type entry struct {
	limit int
	value []byte
	err   error

	// ended means that the entry is complete unless more input follows at once.
	ended   bool
	enters  int  // presses of Enter that are line breaks if more input follows
	afterCR bool // a line feed would be the second half of a line break
	pasting bool // between pasteStart and pasteEnd
	// multiline means that several lines were pasted without brackets. Enter cannot be told from their
	// line breaks, and a slow link may pause anywhere, so only Ctrl-D ends the entry.
	multiline bool
}

// fail ends the entry. All further input is discarded.
func (e *entry) fail(err error) { e.err, e.ended = err, true }

func (e *entry) add(keys []byte) {
	for _, key := range keys {
		isSecondHalf := e.afterCR && key == '\n'
		if e.afterCR = key == '\r'; e.err == nil && !isSecondHalf {
			e.press(key)
		}
	}
}

func (e *entry) press(key byte) {
	isEnter := key == '\r' || key == '\n'
	switch {
	case key == ctrlC:
		e.fail(errInterrupted)
	case e.pasting && isEnter:
		e.insert('\n')
	case e.pasting:
		e.insert(key)
	case key == ctrlD:
		e.ended = true
	case isEnter && (e.multiline || isOpenPEM(e.value)):
		e.multiline = true
		e.insert('\n')
	case isEnter:
		e.enters, e.ended = e.enters+1, true
	case e.ended && e.enters == 0: // Ctrl-D was part of a paste
		e.fail(errControl)
	case e.ended:
		e.value = append(e.value, bytes.Repeat([]byte("\n"), e.enters)...)
		e.enters, e.ended, e.multiline = 0, false, true
		e.press(key)
	case key == backspace || key == del:
		_, size := utf8.DecodeLastRune(e.value)
		e.value = e.value[:len(e.value)-size]
	case key == ctrlU:
		e.value = nil
	default:
		e.insert(key)
	}
}

// isOpenPEM reports whether value is a key or certificate that lacks its last line.
func isOpenPEM(value []byte) bool {
	return bytes.HasPrefix(value, []byte("-----BEGIN ")) && !bytes.Contains(value, []byte("-----END "))
}

func (e *entry) insert(key byte) {
	e.value = append(e.value, key)
	if rest, ok := bytes.CutSuffix(e.value, []byte(pasteStart)); ok {
		e.value, e.pasting = rest, true
	} else if rest, ok := bytes.CutSuffix(e.value, []byte(pasteEnd)); ok {
		e.value, e.pasting = rest, false
	}
}

// result returns the value of an entry that has ended.
func (e *entry) result() ([]byte, error) {
	value := e.value
	if line := bytes.TrimRight(value, "\n"); !bytes.Contains(line, []byte("\n")) {
		value = line
	}
	switch {
	case e.err != nil:
		return nil, e.err
	case len(value) > e.limit:
		return nil, cli.Exit(cli.Refused, fmt.Errorf("the value has more than %d bytes, which is the limit", e.limit))
	case bytes.ContainsFunc(value, func(r rune) bool { return r < ' ' && r != '\n' && r != '\t' }):
		return nil, errControl
	}
	return value, nil
}
