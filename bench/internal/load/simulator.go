package load

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// measureSimulator runs the benchmarks of the simulator, and records their metrics.
func (b *benchmark) measureSimulator(ctx context.Context) error {
	if !b.isSelected("simulator") {
		return nil
	}
	cmd := exec.CommandContext(ctx, "go", "test", "-run", "^$", "-bench", ".", "-benchtime",
		b.duration.String(), "./sim/world/integration")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("%s: %w: %s%s", strings.Join(cmd.Args, " "), err, out, stderr.String())
	}
	for line := range strings.Lines(string(out)) {
		if name, metrics, ok := parseBenchLine(line); ok {
			b.notef("simulator, "+name, "%s", metrics)
		}
	}
	return nil
}

// parseBenchLine parses a line of `go test -bench`: name, count, and pairs of value and unit.
func parseBenchLine(line string) (name, metrics string, ok bool) {
	fields := strings.Fields(line)
	if len(fields) < 4 || !strings.HasPrefix(fields[0], "Benchmark") {
		return "", "", false
	}
	name = strings.TrimPrefix(fields[0], "Benchmark")
	if i := strings.LastIndexByte(name, '-'); i >= 0 && strings.Trim(name[i+1:], "0123456789") == "" {
		name = name[:i] // strip the GOMAXPROCS suffix
	}
	var pairs []string
	for i := 2; i+1 < len(fields); i += 2 {
		pairs = append(pairs, fields[i]+" "+fields[i+1])
	}
	return name, strings.Join(pairs, ", "), true
}
