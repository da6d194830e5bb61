package main

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

// TestNavigationIsComplete checks that the index lists every page in docs once, and that the site can include the
// target of every link.
func TestNavigationIsComplete(t *testing.T) {
	repo, err := openRepository("../../..")
	if err != nil {
		t.Skip("a source archive cannot build the site:", err)
	}
	if _, err := buildSources(repo); err != nil {
		t.Error(err)
	}
}

// folder keeps the repository's check of links from taking the paths below for real pages.
const folder = "docs/"

// newRepository returns a repository that tracks all of its files, except for those named "secret".
func newRepository(files map[string]string) repository {
	tree := fstest.MapFS{}
	for name, text := range files {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	isSecret := func(name string) bool { return strings.HasSuffix(name, "/secret") }
	return repository{FS: tree, files: slices.DeleteFunc(slices.Sorted(maps.Keys(files)), isSecret)}
}

func TestLinksLeadIntoTheBook(t *testing.T) {
	const code = "`[x](gone.md)`\n```\n[x](gone.md)\n```\n[x](https://example.org/a.md) [x](#top)\n"
	sources, err := buildSources(newRepository(map[string]string{
		indexPage:            "# Docs\n\n## Paths\n\n1. [First](how/a.md)\n\n## Guides\n\n* [A](how/a.md): text\n",
		folder + "how/a.md":  "[`x`](../../core/DESIGN.md#rules) [x](../README.md) [x](../../.ci/run)\n" + code,
		"core/DESIGN.md":     "# Core\n[x](.) [x](../bench) <img src=\"plot.svg\">",
		"core/a.go":          "if a < b {}",
		"core/plot.svg":      "<svg/>",
		"core/secret":        "",
		"core/deeper/b.go":   "",
		"bench/README.md":    "# Bench",
		".ci/run":            "",
		"unlinked/DESIGN.md": "",
	}))
	if err != nil {
		t.Fatal(err)
	}

	wantPaths := []string{"SUMMARY.md", "how/a.md", "index.md", "repository/bench/index.md",
		"repository/core/DESIGN.md", "repository/core/a.go.html",
		"repository/core/index.html", "repository/core/plot.svg",
		"repository/dot-ci/run.html", "sections/guides.md", "sections/more-from-the-repository.md"}
	if diff := cmp.Diff(wantPaths, slices.Sorted(maps.Keys(sources))); diff != "" {
		t.Errorf("files (-want +got):\n%s", diff)
	}
	for name, want := range map[string]string{
		"how/a.md": "[`x`](../repository/core/DESIGN.md#rules) [x](../index.md) " +
			"[x](../repository/dot-ci/run.html)\n" + code,
		"repository/core/DESIGN.md":  `[x](index.html) [x](../bench/index.md) <img src="plot.svg">`,
		"repository/core/index.html": `<a href="DESIGN.html">`,
		"repository/core/a.go.html":  "if a &lt; b {}",
		"index.md":                   "1. [First](how/a.md)\n\n## All topics\n\n* [Guides](sections/guides.md)\n",
		"sections/guides.md":         "* [A](../how/a.md): text",
		"SUMMARY.md": "[Start here](index.md)\n\n- [Guides](sections/guides.md)\n  - [A](how/a.md)\n" +
			"- [More from the repository](sections/more-from-the-repository.md)\n" +
			"  - [Bench](repository/bench/index.md)\n  - [Core](repository/core/DESIGN.md)\n",
	} {
		if got := string(sources[name]); !strings.Contains(got, want) {
			t.Errorf("%s is\n%s\nwant it to contain\n%s", name, got, want)
		}
	}
}

func TestFaultsAreReported(t *testing.T) {
	_, err := buildSources(newRepository(map[string]string{
		indexPage:            "# Docs\n\n## Guides\n\n* [A](twice.md), and [B](inline.md)\n* [A](twice.md)\n",
		folder + "twice.md":  "[x](../core/secret)",
		folder + "inline.md": "",
		"core/secret":        "",
	}))
	for _, want := range []string{"twice.md begins 2 bullets", "inline.md is not in the navigation", "../core/secret"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestViewsDoNotLookLikeChapters(t *testing.T) {
	if got, want := sitePathOf("a/jobs.md.tmpl"), "repository/a/jobs-md.tmpl.html"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
