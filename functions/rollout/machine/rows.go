package machine

// rows are the agents of a hive in order of name, packed, because a driver has those of all hives in memory.
// Each text of a row stands behind one byte that is its length.
type rows string

// row is one agent. Only a report has the last two.
type row struct{ name, state, hash, err, lasts string }

// appendTo cuts each text to what is shown of it. No valid name, state or hash is as long.
func (r row) appendTo(b []byte) []byte {
	for _, text := range [...]string{r.name, r.state, r.hash, r.err, r.lasts} {
		text = text[:min(len(text), maxTrouble)]
		b = append(append(b, byte(len(text)&0xff)), text...)
	}
	return b
}

// seek finds an agent and drops the rows before it, so agents are to be sought in order.
func (p *rows) seek(name string) (row, bool) {
	for rest := *p; rest != ""; *p = rest {
		switch r := (row{rest.text(), rest.text(), rest.text(), rest.text(), rest.text()}); {
		case r.name == name:
			return r, true
		case r.name > name:
			return row{}, false
		}
	}
	return row{}, false
}

// text takes the first text off.
func (p *rows) text() string {
	end := 1 + int((*p)[0])
	text := (*p)[1:end]
	*p = (*p)[end:]
	return string(text)
}
