package acceptance

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// markdownPage holds the link targets and heading anchors of one Markdown file.
type markdownPage struct {
	links, anchors []string
}

var (
	markdownFence   = regexp.MustCompile("(?ms)^```.*?^```")
	markdownCode    = regexp.MustCompile("`[^`]*`")
	markdownLink    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.*)`)
	notInAnchor     = regexp.MustCompile(`[^\pL\pN_ -]`)
)

// parseMarkdown ignores code and external links. It derives anchors as GitHub does.
func parseMarkdown(text string) (page markdownPage) {
	text = markdownFence.ReplaceAllString(text, "")
	seen := map[string]int{}
	for _, m := range markdownHeading.FindAllStringSubmatch(text, -1) {
		anchor := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		if seen[anchor]++; seen[anchor] > 1 {
			anchor = fmt.Sprint(anchor, "-", seen[anchor]-1)
		}
		page.anchors = append(page.anchors, anchor)
	}
	for _, m := range markdownLink.FindAllStringSubmatch(markdownCode.ReplaceAllString(text, ""), -1) {
		if !strings.Contains(m[1], "://") {
			page.links = append(page.links, m[1])
		}
	}
	return page
}

// readMarkdownPages parses the repository's Markdown files, by their paths from its root. It skips
// hidden directories, test data and built packages.
func readMarkdownPages(t *testing.T, repo fs.FS) map[string]markdownPage {
	t.Helper()
	pages := map[string]markdownPage{}
	err := fs.WalkDir(repo, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case entry.IsDir() && (entry.Name()[0] == '.' || entry.Name() == "testdata" || name == "dist"):
			return fs.SkipDir
		case path.Ext(name) != ".md":
			return nil
		}
		text, err := fs.ReadFile(repo, name)
		pages[name] = parseMarkdown(string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return pages
}

// TestManual_Links checks that every relative link and anchor resolves, and that the index lists
// every page of the manual.
func TestManual_Links(t *testing.T) {
	t.Parallel()
	const index = "docs/README.md"
	repo := os.DirFS("..")
	pages := readMarkdownPages(t, repo)
	if len(pages[index].links) == 0 {
		t.Fatalf("found no links in %s", index)
	}
	for name, page := range pages {
		if rest, ok := strings.CutPrefix(name, "docs/"); ok && name != index && !slices.Contains(pages[index].links, rest) {
			t.Errorf("%s does not list %s", index, name)
		}
		for _, link := range page.links {
			file, anchor, _ := strings.Cut(link, "#")
			target := name
			if file != "" {
				target = path.Join(path.Dir(name), file)
			}
			if _, err := fs.Stat(repo, target); err != nil {
				t.Errorf("%s links to %s: %v", name, link, err)
			} else if anchor != "" && !slices.Contains(pages[target].anchors, anchor) {
				t.Errorf("%s links to %s, but %s has no such heading", name, link, target)
			}
		}
	}
}
