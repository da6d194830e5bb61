//go:build linux

package clients

import (
	"fmt"
	"os"
	"regexp"
	"strings"
)

// page has a table of clients, and one of suites.
const page = "docs/reference/clients.md"

// record replaces the row of a table whose first cell is label.
func record(file, label string, cells []string) error {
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
