package k2v

import (
	"fmt"
	"path/filepath"
	"strings"

	"granary/bench/internal/harness"
	"granary/bench/report"
)

// results collects the measurements and prints each as it is added.
type results struct {
	rows, metrics [][]string
}

var columns = []string{"nodes", "operation", "clients", "operations", "CPU ms/op", "op/s", "p50 ms", "p99 ms"}

func (r *results) addRow(fields ...string) {
	r.rows = append(r.rows, fields)
	fmt.Println(strings.Join(fields, "  "))
}

func (r *results) addMetric(name, format string, args ...any) {
	f := []string{name, fmt.Sprintf(format, args...)}
	r.metrics = append(r.metrics, f)
	fmt.Println(f[0] + ": " + f[1])
}

// write writes k2v.md and k2v.csv to the results directory.
func (r *results) write(h *harness.Harness) error {
	text := "# K2V\n\nWritten by `make bench` (`go run ./bench k2v`). " + h.MachineInfo + ".\n\n" +
		"Values have 100 bytes. CPU is that of all server processes; the clients run on the same machine.\n" +
		"Writes are durable: synced before they are acknowledged. The memory of a poll is the growth\n" +
		"of all servers while the polls waited, connections included.\n\n" +
		report.MarkdownTable(columns, r.rows) + "\n" + report.MarkdownTable([]string{"what", "value"}, r.metrics)
	if err := h.WriteReport("k2v.md", text); err != nil {
		return err
	}
	return report.WriteCSV(filepath.Join(h.ResultsDir, "k2v.csv"), columns, r.rows)
}
