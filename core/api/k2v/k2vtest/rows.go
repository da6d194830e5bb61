package k2vtest

import (
	"strings"
	"testing"

	_ "embed"
)

//go:embed testdata/rows.txt
var rowsFile string

// guaranteeCoverage tracks which of the named guarantees in rows.txt have been exercised.
type guaranteeCoverage struct {
	t       *testing.T
	names   []string
	covered map[string]bool
}

func newCoverage(t *testing.T) *guaranteeCoverage {
	r := &guaranteeCoverage{t: t, covered: map[string]bool{}}
	for line := range strings.Lines(rowsFile) {
		if name, text, ok := strings.Cut(strings.TrimSpace(line), " "); ok && name != "#" {
			if _, twice := r.covered[name]; twice || strings.TrimSpace(text) == "" {
				t.Errorf("row %s is duplicated or has no description", name)
			}
			r.names, r.covered[name] = append(r.names, name), false
		}
	}
	return r
}

// markCovered records that the named guarantees are exercised.
func (c *guaranteeCoverage) markCovered(names ...string) {
	c.t.Helper()
	for _, name := range names {
		if _, ok := c.covered[name]; !ok {
			c.t.Errorf("there is no row %q in rows.txt", name)
		}
		c.covered[name] = true
	}
}

// reportUncovered fails the test for each guarantee that was not exercised.
func (c *guaranteeCoverage) reportUncovered() {
	for _, name := range c.names {
		if !c.covered[name] {
			c.t.Errorf("row %s of rows.txt has no test", name)
		}
	}
}
