package cli

import (
	"runtime/debug"
	"testing"
)

func TestRelease_IsDerivedFromBuildInfo(t *testing.T) {
	t.Parallel()
	built := func(version string, settings ...string) *debug.BuildInfo {
		info := &debug.BuildInfo{GoVersion: "go1.26.8", Main: debug.Module{Version: version}}
		for i := 0; i < len(settings); i += 2 {
			info.Settings = append(info.Settings, debug.BuildSetting{Key: settings[i], Value: settings[i+1]})
		}
		return info
	}
	const revision = "81a68dc5e1f2a3b4c5d6e7f8091a2b3c4d5e6f70"
	for name, c := range map[string]struct {
		info     *debug.BuildInfo
		id, text string
	}{
		"a revision": {
			built("v1.2.3", "vcs.revision", revision, "vcs.time", "2026-12-20T10:00:00Z", "vcs.modified", "false"),
			"81a68dc5e1f2", "muster 1.2.3 (revision " + revision + " of 2026-12-20T10:00:00Z), go1.26.8",
		},
		"no tag": {
			built("v0.0.0-20261220100000-81a68dc5e1f2", "vcs.revision", revision, "vcs.time", "2026-12-20T10:00:00Z"),
			"81a68dc5e1f2", "muster 1.0.0+20261220100000.g81a68dc5e1f2 (revision " + revision + " of 2026-12-20T10:00:00Z), go1.26.8",
		},
		"a modified checkout": {
			built("(devel)", "vcs.revision", revision, "vcs.time", "2026-12-20T10:00:00Z", "vcs.modified", "true"),
			"81a68dc5e1f2.modified", "muster 1.0.0+20261220100000.g81a68dc5e1f2.dirty (revision " + revision + " of 2026-12-20T10:00:00Z, with changes), go1.26.8",
		},
		"a module's version": {built("v1.2.3-rc.1+dirty"), "1.2.3-rc.1.dirty", "muster 1.2.3-rc.1+dirty, go1.26.8"},
		"nothing":            {built("(devel)"), "program.abc", "muster 1.0.0+program.abc, go1.26.8"},
		"no build info":      {&debug.BuildInfo{}, "program.abc", "muster 1.0.0+program.abc, unknown Go"},
	} {
		t.Run(name, func(t *testing.T) {
			if r := releaseOf(c.info, func() string { return "abc" }); r.id != c.id || r.text != c.text {
				t.Errorf("got %+v", r)
			}
		})
	}
}
