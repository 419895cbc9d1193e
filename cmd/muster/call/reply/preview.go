package reply

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/screen"
	"muster/wire"
)

// preview renders n, the parsed "preview" field in the reply to the dry run of a rollout. The field
// groups the hives that would get the same change. The result is a table with a row for each agent
// field that a group would change, and then a summary line. Groups that the rollout would skip
// because of an error come first. Old and new values are not truncated, because they may differ
// only at the end.
func (v View) preview(n node) string {
	var rows [][]screen.Cell
	changed, skipped := 0, 0
	for _, group := range worstFirst(n.field("changes").children) {
		count, _ := strconv.Atoi(group.field("count").text())
		hives := v.cell(group.field("hives"))
		if more := count - len(group.field("hives").children); more > 0 { // the reply names only some hives of a large group
			hives.Text += fmt.Sprintf(" and %d more", more)
		}
		if errField := group.field("error"); !errField.isZero() {
			rows = append(rows, []screen.Cell{hives, {}, {Text: "skipped: " + errField.text(), Tone: screen.Bad}})
			skipped += count
			continue
		}
		changed += count
		for _, agent := range group.field("agents").children {
			var change wire.AgentChange
			lines := []string{string(agent.raw)}
			if json.Unmarshal(agent.raw, &change) == nil {
				lines = Change(change, 0) // one "old → new" line per field; 0 means no width limit
			}
			for _, line := range lines {
				rows = append(rows, []screen.Cell{hives, {Text: agent.name}, {Text: line, Tone: screen.Warn}})
				hives = screen.Cell{} // name the hives only in the group's first row
			}
		}
		if warning := group.field("warning"); !warning.isZero() {
			rows = append(rows, []screen.Cell{{}, {}, {Text: "warning: " + warning.text(), Tone: screen.Bad}})
		}
	}
	summary := []string{screen.Count(changed, "hive") + " would change"}
	if skipped > 0 {
		summary = append(summary, fmt.Sprint(skipped, " skipped"))
	}
	if m := n.field("unchanged"); !m.isZero() {
		summary = append(summary, m.text()+" unchanged")
	}
	if m := n.field("omitted"); !m.isZero() { // hives left out to limit the reply's size
		summary = append(summary, m.text()+" more not shown")
	}
	text := v.wrapLines(strings.Join(summary, ", ") + ".")
	if len(rows) > 0 {
		text = v.Screen.Table([]string{"hives", "agent", "change"}, rows) + "\n" + text
	}
	return text
}
