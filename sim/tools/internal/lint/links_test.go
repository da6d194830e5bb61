package lint

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var (
	fencedCode = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	inlineCode = regexp.MustCompile("`[^`\n]*`")
	linkTarget = regexp.MustCompile(`\]\(([^)\s]+)\)|<(?:a|img) [^>]*?(?:href|src)="([^"]+)"`)
	heading    = regexp.MustCompile(`(?m)^#+ +(.*)$`)
	// notInAnchor matches the parts of a heading that its anchor omits: link targets and punctuation.
	notInAnchor = regexp.MustCompile(`\]\([^)]*\)|[^\pL\pN _-]`)
	// pageMention matches the path of a documentation page in a comment, a message or a script.
	pageMention = regexp.MustCompile(`\bdocs/[\w/-]+\.md(?:#[\w-]+)?`)
)

// TestLinks checks that every relative link in a Markdown file, and every page of docs that another file
// mentions, refers to an existing file and heading.
func TestLinks(t *testing.T) {
	for _, link := range brokenLinks(t, os.DirFS(rootOf(t))) {
		t.Errorf("broken link in %s", link)
	}
}

func TestLinksReportsBrokenTargets(t *testing.T) {
	const folder = "docs" // keeps TestLinks from reading the paths below as mentions
	t.Chdir(t.TempDir())
	page := "# SSE-C, `keys`\n# Twice\n# Twice\n```\n# Code\n[x](code.md)\n```\n" +
		"[x](#sse-c-keys) [x](a.md#twice-1) [x](../p.go) [x](https://example.org/x) `[x](code.md)`\n" +
		"[x](#code) [x](gone.md) <img src=\"gone.svg\">\n"
	source := "// See " + folder + "/a.md#twice and " + folder + "/b.md.\n"
	if err := errors.Join(os.Mkdir(folder, 0o755), os.WriteFile(folder+"/a.md", []byte(page), 0o644),
		os.WriteFile("p.go", []byte(source), 0o644)); err != nil {
		t.Fatal(err)
	}
	want := []string{folder + "/a.md: #code", folder + "/a.md: gone.md", folder + "/a.md: gone.svg",
		"p.go: " + folder + "/b.md"}
	if diff := cmp.Diff(want, brokenLinks(t, os.DirFS("."))); diff != "" {
		t.Errorf("broken links (-want +got):\n%s", diff)
	}
}

// brokenLinks returns "file: target" for each link in the tree that does not resolve.
func brokenLinks(t *testing.T, tree fs.FS) (broken []string) {
	t.Helper()
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && slices.Contains([]string{".git", "bin", "granary-data", "node_modules"}, entry.Name()) {
			return fs.SkipDir
		}
		if !slices.Contains([]string{".md", ".go", ".sh", ".js", ".toml", ".yaml"}, path.Ext(name)) {
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		base, targets := ".", pageMention.FindAllString(string(text), -1)
		if path.Ext(name) == ".md" {
			base, targets = path.Dir(name), relativeLinks(string(text))
		}
		for _, target := range targets {
			file, anchor, _ := strings.Cut(target, "#")
			if file == "" {
				file = path.Base(name)
			}
			if !targetExists(tree, path.Join(base, file), anchor) {
				broken = append(broken, name+": "+target)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return broken
}

// relativeLinks returns the targets of a page's links and images, except absolute URLs.
func relativeLinks(page string) (targets []string) {
	prose := inlineCode.ReplaceAllString(fencedCode.ReplaceAllString(page, ""), "")
	for _, m := range linkTarget.FindAllStringSubmatch(prose, -1) {
		if target := m[1] + m[2]; !strings.Contains(target, ":") {
			targets = append(targets, target)
		}
	}
	return targets
}

// targetExists reports whether the file exists and, unless anchor is empty, has a heading with that anchor.
// Anchors are derived from headings as on GitHub.
func targetExists(tree fs.FS, file, anchor string) bool {
	if _, err := fs.Stat(tree, file); err != nil || anchor == "" {
		return err == nil
	}
	page, _ := fs.ReadFile(tree, file)
	repeats := map[string]int{}
	for _, m := range heading.FindAllStringSubmatch(fencedCode.ReplaceAllString(string(page), ""), -1) {
		slug := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		if anchor == slug || anchor == fmt.Sprintf("%s-%d", slug, repeats[slug]) {
			return true
		}
		repeats[slug]++
	}
	return false
}
