package acceptance

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"muster/internal/testing/tier"
)

// Files may use 8 MB of this store. That holds the five kept releases of 1.2 MB and a new one.
func TestApps_ReleasesInASmallStore(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 1, nodePorts(t))
	c.startAll("--max-file-store", "20MB")
	c.startHive("h1", "--token", c.asAdmin("user", "add", "hive:h1"))
	setLabel(t, c.connect(c.admin(0)), "h1", "role", "web")
	release := func(n, size int) []string {
		name := fmt.Sprint("web-", n)
		c.writeFile(name, strings.Repeat(fmt.Sprint(n), size))
		app := fmt.Sprintf(`{"app":"web","select":{"role":"web"},"rollout":{"healthy_for":"100ms"},"config":{"command":["sleep","600"],"files":{"web":{"from":%q}}}}`, name)
		return []string{"apply", "-f", c.writeFile("app.json", app), "--yes", "--context", c.admin(0)}
	}
	for n := 1; n <= 7; n++ {
		c.must(release(n, 1200<<10)...)
	}
	list := c.asAdmin("file", "list", "-o", "table")
	if !regexp.MustCompile(`web-7 +app web v7`).MatchString(list) || !strings.Contains(list, "web-2") || strings.Contains(list, "web-1") {
		t.Errorf("the files:\n%s", list)
	}

	large := release(8, 3000<<10)
	refusal := c.run(large...).err.String()
	advice := regexp.MustCompile(`to version 3: muster (file remove --force \w+)`).FindStringSubmatch(refusal)
	if advice == nil {
		t.Fatalf("the refusal: %s", refusal)
	}
	c.asAdmin(strings.Fields(advice[1])...)
	c.must(large...)
	c.asAdmin("app", "rollback", "web", "--to", "4")
	t.Log(list, refusal)
}
