package main

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// indexPage is the front page of the site, and defines its navigation.
const indexPage = "docs/README.md"

var (
	// indexEntry matches a bullet that begins with a link to a page.
	indexEntry = regexp.MustCompile(`(?m)^\* \[([^\]]+)\]\(([^)#]+\.md)\)`)
	pageTitle  = regexp.MustCompile(`(?m)^# (.+)$`)
)

// section is a top-level entry of the navigation. It has a page of its own, which lists its entries.
type section struct {
	title   string
	text    string // Markdown, with links relative to indexPage
	entries []entry
}

// entry is a page in the navigation.
type entry struct {
	title string
	page  string // path in the repository
}

// parseIndex returns a section for each second-level heading of the index that has entries below it. The rest of the
// index is its introduction.
func parseIndex(index string) (introduction string, sections []section) {
	parts := strings.Split(index, "\n## ")
	introduction = parts[0]
	for _, text := range parts[1:] {
		title, body, _ := strings.Cut(text, "\n")
		s := section{title: title, text: body}
		for _, match := range indexEntry.FindAllStringSubmatch(body, -1) {
			s.entries = append(s.entries, entry{title: match[1], page: path.Join(path.Dir(indexPage), match[2])})
		}
		if len(s.entries) > 0 {
			sections = append(sections, s)
		} else {
			introduction += "\n## " + text
		}
	}
	return introduction, sections
}

// countEntries returns the number of times that each page is in the navigation.
func countEntries(sections []section) map[string]int {
	counts := map[string]int{indexPage: 1}
	for _, s := range sections {
		for _, e := range s.entries {
			counts[e.page]++
		}
	}
	return counts
}

// checkNavigation reports every page in docs that has no entry, and every page that has several.
func checkNavigation(sections []section, files []string) error {
	counts := countEntries(sections)
	var faults []error
	for _, file := range files {
		isGuide := strings.HasPrefix(file, "docs/") && path.Ext(file) == ".md"
		switch {
		case isGuide && counts[file] == 0:
			faults = append(faults, fmt.Errorf("%s is not in the navigation: begin a bullet in %s with a link to it",
				file, indexPage))
		case counts[file] > 1:
			faults = append(faults, fmt.Errorf("%s begins %d bullets in %s: keep one", file, counts[file], indexPage))
		}
	}
	return errors.Join(faults...)
}

// listUnindexedPages returns a section for the pages that links have led to, but that the index does not list, because
// mdBook renders only what is in the navigation. titles has the title of each page of the site, by its path.
func listUnindexedPages(sections []section, titles map[string]string) section {
	counts := countEntries(sections)
	s := section{
		title: "More from the repository",
		text:  "\nOther pages link to these design documents and results. The search does not cover them.\n\n",
	}
	for _, page := range slices.Sorted(maps.Keys(titles)) {
		if counts[page] == 0 {
			s.entries = append(s.entries, entry{title: titles[page], page: page})
			s.text += fmt.Sprintf("* [%s](../%s), in `%s`\n", titles[page], page, page)
		}
	}
	return s
}

// sitePath returns the path of the section's own page among the sources of the book.
func (s section) sitePath() string {
	return "sections/" + strings.ReplaceAll(strings.ToLower(s.title), " ", "-") + ".md"
}

// formatSummary returns the navigation in the format of mdBook's SUMMARY.md.
func formatSummary(sections []section) string {
	var b strings.Builder
	fmt.Fprintf(&b, "# Summary\n\n[Start here](%s)\n\n", sitePathOf(indexPage))
	for _, s := range sections {
		fmt.Fprintf(&b, "- [%s](%s)\n", s.title, s.sitePath())
		for _, e := range s.entries {
			fmt.Fprintf(&b, "  - [%s](%s)\n", e.title, sitePathOf(e.page))
		}
	}
	return b.String()
}
