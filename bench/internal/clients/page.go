//go:build linux

package clients

import (
	"fmt"
	"os"
	"regexp"
	"strings"
)

// resultsPage is the documentation page with the tables of client and suite results.
const resultsPage = "docs/reference/client-results.md"

// updateResultsRow rewrites a Markdown file, replacing the table row whose first cell is label.
func updateResultsRow(file, label string, cells []string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	row := regexp.MustCompile(`(?m)^\| ` + regexp.QuoteMeta(label) + ` \|.*$`)
	if !row.Match(text) {
		return fmt.Errorf("%s has no row for %s: add one", file, label)
	}
	line := "| " + label + " | " + strings.Join(cells, " | ") + " |"
	return os.WriteFile(file, row.ReplaceAllLiteral(text, []byte(line)), 0o644)
}
