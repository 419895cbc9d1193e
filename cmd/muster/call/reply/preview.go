package reply

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/screen"
	"muster/wire"
)

// preview shows a dry run on many hives as a diff: a row for each changed field of each group of
// hives, skipped groups first. Values are not shortened, since the difference may be at their end.
func (v View) preview(n node) string {
	var rows [][]screen.Cell
	changed, skipped := 0, 0
	for _, group := range worstFirst(n.member("changes").inner) {
		count, _ := strconv.Atoi(group.member("count").text())
		hives := v.cell(group.member("hives"))
		if more := count - len(group.member("hives").inner); more > 0 {
			hives.Text += fmt.Sprintf(" and %d more", more)
		}
		if why := group.member("error"); !why.nothing() {
			rows = append(rows, []screen.Cell{hives, {}, {Text: "skipped: " + why.text(), Tone: screen.Bad}})
			skipped += count
			continue
		}
		changed += count
		for _, agent := range group.member("agents").inner {
			var change wire.AgentChange
			lines := []string{string(agent.raw)}
			if json.Unmarshal(agent.raw, &change) == nil {
				lines = Change(change, 0)
			}
			for _, line := range lines {
				rows = append(rows, []screen.Cell{hives, {Text: agent.name}, {Text: line, Tone: screen.Warn}})
				hives = screen.Cell{}
			}
		}
		if warning := group.member("warning"); !warning.nothing() {
			rows = append(rows, []screen.Cell{{}, {}, {Text: "warning: " + warning.text(), Tone: screen.Bad}})
		}
	}
	sum := []string{screen.Count(changed, "hive") + " would change"}
	if skipped > 0 {
		sum = append(sum, fmt.Sprint(skipped, " skipped"))
	}
	if m := n.member("unchanged"); !m.nothing() {
		sum = append(sum, m.text()+" unchanged")
	}
	if m := n.member("omitted"); !m.nothing() {
		sum = append(sum, m.text()+" more not shown")
	}
	text := v.lines(strings.Join(sum, ", ") + ".")
	if len(rows) > 0 {
		text = v.Screen.Table([]string{"hives", "agent", "change"}, rows) + "\n" + text
	}
	return text
}
