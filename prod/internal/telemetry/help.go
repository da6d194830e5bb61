package telemetry

import (
	_ "embed"
	"strings"
)

// catalog describes every metric. Its first lines explain the format.
//
//go:embed metrics.txt
var catalog string

// findHelpText returns a metric's help text from the catalog, or the words of its name if it is not listed.
func findHelpText(name string) string {
	for line := range strings.Lines(catalog) {
		cells := strings.Split(strings.TrimSpace(line), " | ")
		if listed, _, _ := strings.Cut(cells[0], "{"); listed == name && len(cells) > 1 {
			return cells[1]
		}
	}
	return strings.ReplaceAll(name, "_", " ")
}
