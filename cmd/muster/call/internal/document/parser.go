package document

import (
	"regexp"
	"strings"

	"go.yaml.in/yaml/v4"
)

// This file makes the YAML library accept input that is valid in YAML 1.2. Its later versions and
// goccy/go-yaml are no alternative, because they refuse or change files that Muster accepts.
//
// Inside brackets and braces, the library takes the punctuation of unquoted values such as `:8080`
// and `ready?` for syntax. The parser therefore gets noncharacters in its place, and the punctuation
// is put back in the parsed values. That has no effect in quotes, comments and block style.

const colonMask, questionMask = "\uFDD0", "\uFDD1"

var (
	// version12 matches a directive that the library rejects, although it reads scalars as YAML 1.2 does.
	version12 = regexp.MustCompile(`(?m)^%YAML 1\.2\b`)
	// leadingColon matches a colon that begins a word. After a closing quote or bracket it is syntax,
	// as in {"a" :1}.
	leadingColon = regexp.MustCompile(`([\[{,]|[^\s"'\]}]\s+):([^\s,\[\]{}])`)
	// trailingQuestion matches a question mark that ends a word, other than an anchor, alias or tag.
	trailingQuestion = regexp.MustCompile(`([\s\[{,][^\s,&*!]*[\pL\pN])\?`)
	// ownMask matches a mask in the user's text, which is then parsed without masks.
	ownMask = regexp.MustCompile(`(?i)[\x{FDD0}\x{FDD1}]|\\u(0000)?FDD[01]`)

	unmasker = strings.NewReplacer(colonMask, ":", questionMask, "?")
)

// parser reads the documents of a YAML text.
type parser struct {
	dec      *yaml.Decoder
	isMasked bool
}

func newParser(text string) parser {
	text = version12.ReplaceAllString(text, "%YAML 1.1")
	masked := text
	if !ownMask.MatchString(text) {
		masked = trailingQuestion.ReplaceAllString(masked, "${1}"+questionMask)
		masked = leadingColon.ReplaceAllString(masked, "${1}"+colonMask+"${2}")
	}
	return parser{yaml.NewDecoder(strings.NewReader(masked)), masked != text}
}

// next returns the next document, or [io.EOF].
func (p parser) next() (*yaml.Node, error) {
	var root yaml.Node
	err := p.dec.Decode(&root)
	if p.isMasked {
		unmask(&root)
	}
	return &root, err
}

func unmask(n *yaml.Node) {
	n.Value = unmasker.Replace(n.Value)
	for _, child := range n.Content {
		unmask(child)
	}
}
