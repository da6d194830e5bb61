//go:build linux

package wancmd

import (
	"strings"
	"testing"
)

// TestExecRequiresNodeAndProgram checks that incomplete arguments are reported before a network is contacted.
func TestExecRequiresNodeAndProgram(t *testing.T) {
	for _, args := range [][]string{{}, {"--"}, {"a"}, {"a", "--"}} {
		if err := run("exec", args); err == nil || !strings.Contains(err.Error(), "wan exec NODE -- PROGRAM") {
			t.Errorf("wan exec %q: got %v, want the usage", args, err)
		}
	}
}
