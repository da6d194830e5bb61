package report

import (
	"encoding/csv"
	"fmt"
	"os"
	"strings"
	"time"
)

// Millis converts a duration to milliseconds.
func Millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// FormatNumber formats a number with three significant digits, or as an integer if it is at least 100.
func FormatNumber(x float64) string {
	if x >= 100 {
		return fmt.Sprintf("%.0f", x)
	}
	return fmt.Sprintf("%.3g", x)
}

// WriteCSV writes a CSV file with a header and the given records.
func WriteCSV(path string, head []string, lines [][]string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	w := csv.NewWriter(f)
	if err := w.Write(head); err != nil {
		return err
	}
	if err := w.WriteAll(lines); err != nil { // WriteAll also flushes
		return err
	}
	return f.Close()
}

// MarkdownTable returns lines as a Markdown table.
func MarkdownTable(head []string, lines [][]string) string {
	var b strings.Builder
	b.WriteString("| " + strings.Join(head, " | ") + " |\n|" + strings.Repeat(" --- |", len(head)) + "\n")
	for _, line := range lines {
		b.WriteString("| " + strings.Join(line, " | ") + " |\n")
	}
	return b.String()
}
