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
	"testing/fstest"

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
	// citation matches a reference to a heading of a design page or of CONTRIBUTING.md. Its groups are the page and the
	// heading if the page comes first, and else the heading and the page.
	citation = regexp.MustCompile(citedPage + `(?:, | \()"([^"\n]+)"|"([^"\n]+)" (?:in|of) ` + citedPage)
	// commentBreak matches the end of a comment's line, and the start of its next one.
	commentBreak = regexp.MustCompile(`\n[ \t]*(?://|#|\*)[ \t]*`)
)

// untrackedDirs are the names of the directories that hold no sources.
var untrackedDirs = []string{".git", "bin", "granary-data", "node_modules"}

const citedPage = `([\w./-]*(?:DESIGN|CONTRIBUTING)\.md)`

// TestLinks checks that every relative link in a Markdown file, and every page of docs that another file
// mentions, refers to an existing file and heading. So must a comment that quotes a heading of a design page.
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

func TestLinksReportsBrokenCitations(t *testing.T) {
	source := strings.ReplaceAll(`// Source: PAGE, "Rules". See "Known
	// limits" in ../PAGE, a/PAGE ("The x flag") and "Rules" of c/PAGE.
	// See "Code" in PAGE, and PAGE,
	// "Known".
	// Source: gone/PAGE, "Rules".`, "PAGE", "DESIGN.md")
	tree := fstest.MapFS{
		"a/DESIGN.md":            {Data: []byte("## Rules\n## Known limits\n### The `x` flag\n```\n# Code\n```\n")},
		"a/internal/c/DESIGN.md": {Data: []byte("**Rules.** Text\n")},
		"a/b/b.go":               {Data: []byte(source)},
	}
	want := []string{`a/b/b.go: "Code" at DESIGN.md`, `a/b/b.go: "Known" at DESIGN.md`,
		`a/b/b.go: "Rules" at gone/DESIGN.md`}
	if diff := cmp.Diff(want, brokenLinks(t, tree)); diff != "" {
		t.Errorf("broken citations (-want +got):\n%s", diff)
	}
}

// brokenLinks returns "file: target" for each link in the tree that does not resolve.
func brokenLinks(t *testing.T, tree fs.FS) (broken []string) {
	t.Helper()
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && slices.Contains(untrackedDirs, entry.Name()) {
			return fs.SkipDir
		}
		if !slices.Contains([]string{".md", ".go", ".sh", ".js", ".toml", ".yaml", ".pml"}, path.Ext(name)) {
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		base, targets := ".", pageMention.FindAllString(string(text), -1)
		if path.Ext(name) == ".md" {
			base, targets = path.Dir(name), relativeLinks(string(text))
		} else {
			broken = append(broken, brokenCitations(tree, name, string(text))...)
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

// brokenCitations returns the citations in a source file whose page or heading does not exist. Emphasized words
// at the start of a paragraph count as a heading.
func brokenCitations(tree fs.FS, name, source string) (broken []string) {
	if !strings.Contains(source, ".md") {
		return nil
	}
	for _, m := range citation.FindAllStringSubmatch(commentBreak.ReplaceAllString(source, " "), -1) {
		page, title := m[1]+m[4], m[2]+m[3]
		file := findCitedPage(tree, path.Dir(name), page)
		text, _ := fs.ReadFile(tree, file) // a missing page has no headings
		if !targetExists(tree, file, anchorOf(title)) && !strings.Contains(string(text), "*"+title) {
			broken = append(broken, fmt.Sprintf("%s: %q at %s", name, title, page))
		}
	}
	return broken
}

// findCitedPage looks for a page in a directory and then in its parents. The path may omit a leading "internal".
// The result is empty if there is no such page.
func findCitedPage(tree fs.FS, dir, page string) string {
	for _, file := range []string{path.Join(dir, page), path.Join(dir, "internal", page)} {
		if targetExists(tree, file, "") {
			return file
		}
	}
	if dir == "." {
		return ""
	}
	return findCitedPage(tree, path.Dir(dir), page)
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
func targetExists(tree fs.FS, file, anchor string) bool {
	if _, err := fs.Stat(tree, file); err != nil || anchor == "" {
		return err == nil
	}
	page, _ := fs.ReadFile(tree, file)
	repeats := map[string]int{}
	for _, m := range heading.FindAllStringSubmatch(fencedCode.ReplaceAllString(string(page), ""), -1) {
		slug := anchorOf(m[1])
		if anchor == slug || anchor == fmt.Sprintf("%s-%d", slug, repeats[slug]) {
			return true
		}
		repeats[slug]++
	}
	return false
}

// anchorOf derives the anchor of a heading as GitHub does.
func anchorOf(title string) string {
	return strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(title), ""), " ", "-")
}
