// Package malformed lists records that only a manual write produces. The tests of every reader use the
// same lists, so the readers cannot disagree on what is unreadable.
package malformed

import "strings"

// Readability says how much of a declaration is readable.
type Readability int

// Values of Readability. The agent is always named web.
const (
	UnreadableRecord Readability = iota
	UnreadableAgent
	Up // the agent is declared up, with the config that was passed to [Declarations]
)

// Declarations returns the readability of each of some declarations that give web the config.
func Declarations(config string) map[string]Readability {
	all := map[string]Readability{}
	for record, readability := range map[string]Readability{
		`null`:                                UnreadableRecord,
		`[{"agents":{"web":UP}}]`:             UnreadableRecord,
		`{"agents":null}`:                     UnreadableRecord,
		`{"agents":[UP]}`:                     UnreadableRecord,
		`{"agents":{"web":UP}`:                UnreadableRecord,
		`{"agents":{"web":UP}} x`:             UnreadableRecord,
		`{"agents":{},"agents":{"web":UP}}`:   UnreadableRecord,
		`{"agents":{"web":UP,"web":UP}}`:      UnreadableRecord,
		`{"agents":{"web":UP,"w\u0065b":UP}}`: UnreadableRecord,

		`{"agents":{"web":null}}`:                               UnreadableAgent,
		`{"agents":{"web":"up"}}`:                               UnreadableAgent,
		`{"agents":{"web":{CONFIG}}}`:                           UnreadableAgent,
		`{"agents":{"web":{"state":7,CONFIG}}}`:                 UnreadableAgent,
		`{"agents":{"web":{"state":"sideways",CONFIG}}}`:        UnreadableAgent,
		`{"agents":{"web":{"state":"up","state":"up",CONFIG}}}`: UnreadableAgent,

		`{"agents":{"web":UP}}`:                                     Up,
		`{"x":1,"x":{"y":1,"y":2},"agents":{"web":UP}}`:             Up,
		`{"restored":7,"agents":{"web":UP}}`:                        Up,
		`{"agents":{"web":{"state":"up","replaces":"x",CONFIG}}}`:   Up,
		`{"agents":{"web":{"state":"\u0075p","patch":[1],CONFIG}}}`: Up,
	} {
		all[strings.NewReplacer("UP", `{"state":"up","config":`+config+`}`, "CONFIG", `"config":`+config).Replace(record)] = readability
	}
	return all
}

// Reports returns unreadable reports.
func Reports() []string {
	return []string{
		`null`, `[]`, `{"agents":`, `{"agents":[]}`, `{"wanted_revision":"1"}`, `{"agents":{"web":{"state":7}}}`,
		`{"wanted_revision":1,"agents":{"web":{"state":"up"},"web":{"state":"up"}}}`,
	}
}
