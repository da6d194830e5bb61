package config

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"granary/core/lib/golden"
)

var (
	pagePath      = regexp.MustCompile(`\bdocs/([\w/-]+/([\w-]+\.md)(?:#[\w-]+)?)`)
	markdownPunct = regexp.MustCompile(`[\\*<|]`)
)

// TestReferencePage generates the reference of the settings, below its hand-written introduction.
func TestReferencePage(t *testing.T) {
	introduction, err := os.ReadFile("testdata/configuration.md.tmpl")
	if err != nil {
		t.Fatal(err)
	}
	page := string(introduction)
	c := Default()
	for _, s := range sections {
		page += fmt.Sprintf("\n## `[%s]`\n\n%s\n\n| Key and variable | Default | Description |\n|---|---|---|\n",
			s.name, formatMarkdown(s.doc))
		for _, k := range c.keySpecs() {
			if k.section() == s.name {
				page += fmt.Sprintf("| `%s`<br>`%s` | `%s` | %s |\n",
					k.name, k.envName(), k.formatTOML(), formatMarkdown(k.doc))
			}
		}
	}
	golden.Check(t, "../../../docs/reference/configuration.md", page)
}

// formatMarkdown turns a comment of the example file into one line of Markdown, with links to the pages that it names.
func formatMarkdown(comment string) string {
	line := markdownPunct.ReplaceAllString(strings.ReplaceAll(comment, "\n", " "), `\$0`)
	return pagePath.ReplaceAllString(line, "[$2](../$1)")
}
