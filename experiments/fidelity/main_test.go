package main

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/experiments/study"
)

func TestCompare(t *testing.T) {
	row := func(clients, p50, p99 string) study.Row {
		return study.Row{"clients": clients, "operation": "get", "phase": "all", "p50_ms": p50, "p99_ms": p99}
	}
	rows, misses := compare("s",
		study.Table{row("near", "90", "125"), row("far", "80", ""), row("few", "", "")},
		study.Table{row("few", "100", ""), row("far", "100", ""), row("near", "100", "100")})
	want := `| s | near, get | 90 / 100 (-10 %) | – | 125 / 100 (+25 %) | yes |
| s | far, get | 80 / 100 (-20 %) | – | – | **no** |
| s | few, get | – | – | – | **no** |
`
	if diff := cmp.Diff(want, rows); diff != "" || misses != 2 {
		t.Errorf("%d misses, want 2; rows (-want +got):\n%s", misses, diff)
	}
}

// With a context that has ended, Run only checks a study.
func TestStudiesAreValid(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	files, _ := filepath.Glob("*.toml")
	if len(files) == 0 {
		t.Fatal("no studies")
	}
	for _, file := range files {
		o := study.Options{Out: t.TempDir(), Stores: ownStores[strings.TrimSuffix(file, ".toml")]}
		if _, err := study.Run(ctx, file, o); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", file, err)
		}
	}
}
