package main

import (
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A misspelled name would enable nothing, and look like a bug that is hard to find.
func TestMutantsExist(t *testing.T) {
	var patches strings.Builder
	files, _ := filepath.Glob("../../sim/mutants/*/*.patch")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		patches.Write(text)
	}
	names := slices.Clone(mutants[:])
	for _, m := range methods {
		names = append(names, m.mutants...)
	}
	for _, name := range names {
		if !strings.Contains(patches.String(), `Mutant("`+name+`")`) {
			t.Errorf("no patch defines the mutant %q", name)
		}
	}
}

func TestSearchThatGivesUpCountsAsTheLimit(t *testing.T) {
	trials := allTrials()
	all := results{trials[0]: {cpu: cpuLimit}, trials[1]: {cpu: 15 * time.Second, failure: "lost"}}
	if seconds, n, found := all.geometricMean(func(trial) bool { return true }); math.Abs(seconds-30) > 1e-9 ||
		n != 2 || found != 1 {
		t.Errorf("got a mean of %v s over %d trials with %d found, want 30 s, 2 and 1", seconds, n, found)
	}
}

func TestCommittedMeansFollowFromTheData(t *testing.T) {
	all, err := readResults("data.csv")
	if err != nil || len(all) == 0 {
		t.Fatalf("%d results: %v", len(all), err)
	}
	want, err := os.ReadFile("means.csv")
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(want), string(all.meansCSV())); d != "" {
		t.Errorf("means.csv (-committed +computed):\n%s", d)
	}
}
