package board

import (
	"net/http"
	"testing"

	"muster/wire"
)

func TestPages_EachElementHasItsOwnGrade(t *testing.T) {
	withBoard(t, "x", func(_ *testing.T, f *fixture) {
		rolledBack := wire.AppLine{App: "web", State: wire.AppFailed, Version: 2, Good: 1, Hives: 3, Healthy: 3}
		f.reply("app.list", wire.Apps{Apps: []wire.AppLine{rolledBack}})
		f.reply("app.status.web", wire.AppStatus{AppLine: rolledBack})
		for _, path := range []string{"/apps", "/apps/web"} {
			f.expect(path, http.StatusOK, `<mark class="wrong">failed`, `class="well"><progress aria-label="healthy hives" value="3"`)
		}
		f.reply("join.status.r1", wire.RackStatus{Rack: "r1", State: "completed", Problems: []wire.SledProblem{{Problem: "x"}}})
		f.expect("/racks", http.StatusOK, `<mark class="wrong">in trouble`, `class="well"><progress aria-label="stages done" value="4"`)
		f.reply("declare.search", wire.HivesFound{Hives: []wire.HiveFound{{Hive: "h1", State: wire.HiveInSync, Error: "web: killed"}}})
		f.expect("/hives", http.StatusOK, `<mark class="well">in sync`, `<mark class="wrong">needs attention`)
	})
}

func TestHivePage_ShowsCrashesAndNotices(t *testing.T) {
	withBoard(t, "x", func(_ *testing.T, f *fixture) {
		f.reply("declare.status.h1", wire.HiveStatus{
			Hive: "h1", AgeMS: new(int64), InSync: true, NeedsAttention: []string{"web"}, Agents: map[string]wire.AgentStatus{
				"web": {InSync: true, Observed: &wire.Observed{Crashes: 4, LastExit: "exit status 1", Notice: "its directory is new"}},
			},
		})
		f.expect("/hives/h1", http.StatusOK, `<div id="banner" class="wrong">`, `<mark class="wrong">needs attention`,
			"crashed 4 times in 10 minutes; last exit: exit status 1", "its directory is new")
	})
}

func TestAppPage_ShowsThatItIsDownAndWhy(t *testing.T) {
	withBoard(t, "x", func(_ *testing.T, f *fixture) {
		down := wire.AppLine{App: "web", State: wire.AppUpdating, Down: true, Version: 2, Good: 1, Hives: 1}
		f.reply("app.list", wire.Apps{Apps: []wire.AppLine{down}})
		f.expect("/apps", http.StatusOK, `<mark class="wrong">down`, `!class="under_way"`)
		f.reply("app.status.web", wire.AppStatus{
			AppLine: down, Versions: []wire.AppVersion{{Version: 1, State: "good"}},
			Agents: []wire.AppAgent{{Hive: "h1", State: wire.AppHiveUnhealthy, Restarts: 17, LastExit: "exit status 1"}},
		})
		f.expect("/apps/web", http.StatusOK, `<div id="banner" class="wrong">`, `<mark class="wrong">down`, "updating", "<div>17</div>",
			"last exit: exit status 1", `!class="well"`)
	})
}
