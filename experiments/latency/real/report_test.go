//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"granary/bench/s3lat"
)

// publishResults changes only the rows in the data file and the marked table in README.md, and the committed
// files have the format that it expects.
func TestPublish(t *testing.T) {
	folder := t.TempDir()
	if err := os.Mkdir(filepath.Join(folder, "real"), 0o755); err != nil {
		t.Fatal(err)
	}
	read := func(name string) string {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	for _, name := range []string{"data.csv", "large.csv", "real/README.md"} {
		if err := os.WriteFile(filepath.Join(folder, name), []byte(read("../"+name)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	bar := s3lat.RowKey{
		Source:    s3lat.Real,
		System:    "granary",
		Topology:  "200mbit",
		Operation: s3lat.PutObject,
		Size:      largeSize,
	}
	row := s3lat.Summarize(bar, []time.Duration{4321 * time.Millisecond}, 0, time.Second)
	row.Version = "9.8.7"
	r := &experiment{rows: []s3lat.Row{row}}
	for range 2 { // the second time changes nothing
		if err := r.publishResults(folder); err != nil {
			t.Fatal(err)
		}
		page := read(filepath.Join(folder, "real", "README.md"))
		head, _, _ := strings.Cut(read("README.md"), tableBegins)
		if !strings.HasPrefix(page, head) || !strings.Contains(page, "Measured with granary 9.8.7:") ||
			strings.Count(page, "| 4321.0 | 4.32 |") != 1 ||
			!strings.Contains(page, "| over its bound at most 1.25: **missed** |") {
			t.Errorf("the page is\n%s", page)
		}
		data := read(filepath.Join(folder, "data.csv"))
		if strings.Count(data, ",1,4321.000,4321.000,") != 1 {
			t.Errorf("the row is not once in the data")
		}
	}
	if _, err := replaceTable("a page without marks", ""); err == nil {
		t.Error("a page without marks was taken")
	}
}
