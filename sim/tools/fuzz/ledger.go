package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"
)

// readCPUTimes sets each target's accumulated fuzzing time from the Markdown table at path. A missing file
// means zero.
func readCPUTimes(path string, targets []*target) error {
	raw, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	spent := map[string]string{}
	for line := range strings.Lines(string(raw)) {
		if cells := strings.Split(line, " | "); len(cells) > 2 {
			spent[strings.TrimPrefix(cells[0], "| ")] = cells[1]
		}
	}
	for _, t := range targets {
		if text, ok := spent[t.String()]; ok {
			if t.spent, err = time.ParseDuration(text); err != nil {
				return fmt.Errorf("%s: %s: %w", path, t, err)
			}
		}
	}
	return nil
}

// writeCPUTimes saves the accumulated CPU time of all targets as a Markdown table.
func writeCPUTimes(path string, targets []*target) error {
	var b strings.Builder
	b.WriteString("# Fuzzing\n\n`sim/tools/fuzz` writes this file and resumes from the CPU times recorded in it. " +
		"Parsers of unauthenticated input\n(`strangers`), which run before any signature check, have a " +
		"longer goal than the rest (`others`).\n\n| target | time | goal | input from |\n| --- | --- | " +
		"--- | --- |\n")
	for _, t := range targets {
		fmt.Fprintf(&b, "| %s | %v | %v | %s |\n", t, t.spent.Round(time.Second), t.timeGoal(), t.source)
	}
	return os.WriteFile(path, []byte(b.String()), 0o644)
}
