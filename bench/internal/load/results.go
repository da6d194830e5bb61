package load

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"granary/bench/report"
)

// workloadResult holds the operation count, CPU time and latency measured for one workload.
type workloadResult struct {
	store string
	workload
	ops      int // successful operations
	failures failureCounter
	cpu      time.Duration // total CPU time of all servers
	elapsed  time.Duration
	p50, p99 time.Duration
}

// metric is a single named result, such as a memory size or startup time, that is not part of the workload
// table.
type metric struct{ name, value string }

// results collects the measurements and prints each as it is added.
type results struct {
	machine string
	quick   bool
	failed  int // number of failed operations
	rows    []workloadResult
	metrics []metric
}

// cpuTargets holds the target CPU time per operation on three nodes, in ms: half of what the best comparable
// store needs.
var cpuTargets = map[string]float64{
	"PUT 4 KiB": 1.6, "GET 4 KiB": 0.45, "LIST 1,000 keys": 17.5, "DELETE 4 KiB": 0.3,
	"PUT 1 MiB": 9.5, "GET 1 MiB": 0.5, "PUT 64 MiB": 410, "GET 64 MiB": 52,
}

func (r *results) addRow(one workloadResult) {
	r.rows = append(r.rows, one)
	fmt.Println(strings.Join(one.formatFields(), "  "))
	if one.failures.count > 0 {
		r.failed += one.failures.count
		fmt.Println("  the first failure:", one.failures.first)
	}
}

func (r *results) addMetric(name, format string, args ...any) {
	f := metric{name, fmt.Sprintf(format, args...)}
	r.metrics = append(r.metrics, f)
	fmt.Println(f.name + ": " + f.value)
}

var columns = []string{"nodes", "operation", "size", "clients", "operations", "CPU ms/op", "aim", "op/s",
	"MB/s", "p50 ms", "p99 ms", "failed"}

// formatFields returns the result as strings, one for each column of the results table.
func (r workloadResult) formatFields() []string {
	seconds := r.elapsed.Seconds()
	moved, aim := "", ""
	if r.bytes > 0 {
		moved = fmt.Sprintf("%.1f", float64(r.bytes)*float64(r.ops)/seconds/1e6)
	}
	if a, ok := cpuTargets[r.op+" "+r.size]; ok && r.store == "three" {
		aim = fmt.Sprint(a)
	}
	perOp := report.FormatNumber(report.Millis(r.cpu) / float64(r.ops))
	return []string{r.store, r.op, r.size, fmt.Sprint(r.clients), fmt.Sprint(r.ops), perOp, aim,
		fmt.Sprintf("%.1f", float64(r.ops)/seconds), moved, fmt.Sprintf("%.2f", report.Millis(r.p50)),
		fmt.Sprintf("%.2f", report.Millis(r.p99)), fmt.Sprint(r.failures.count)}
}

// write writes load.md, load.csv and facts.csv into a folder.
func (r *results) write(folder string) error {
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return err
	}
	var cells, facts [][]string
	for _, one := range r.rows {
		cells = append(cells, one.formatFields())
	}
	for _, f := range r.metrics {
		facts = append(facts, []string{f.name, f.value})
	}
	if err := report.WriteCSV(filepath.Join(folder, "load.csv"), columns, cells); err != nil {
		return err
	}
	factColumns := []string{"what", "value"}
	if err := report.WriteCSV(filepath.Join(folder, "facts.csv"), factColumns, facts); err != nil {
		return err
	}
	command := "make bench"
	if r.quick {
		command = "go run ./bench load -quick"
	}
	text := "# Load\n\nWritten by `" + command + "`. " + r.machine + ".\n\n" +
		"CPU is that of all server processes; the clients (minio-go) run on the same machine. Writes are\n" +
		"durable: synced before they are acknowledged. Aim: half of what the best comparable store needs\n" +
		"on three nodes. Objects are random bytes, except for the source code, which is cut from a tar archive of\n" +
		"the Go distribution.\n\n" +
		report.MarkdownTable(columns, cells) + "\n" + report.MarkdownTable(factColumns, facts)
	path := filepath.Join(folder, "load.md")
	fmt.Println("written:", path)
	return os.WriteFile(path, []byte(text), 0o644)
}
