package bolt

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"granary/sim/testtier"
)

// TestBuildNeeds64Bits checks that a 32-bit build of the program fails with one readable error (invariant 4). The flag
// -n keeps the go command from compiling, so the error precedes any that the compiler could report.
func TestBuildNeeds64Bits(t *testing.T) {
	testtier.SkipSlow(t)
	for _, arch := range []string{"386", "arm"} {
		build := exec.Command("go", "build", "-n", "-buildvcs=false", "granary/prod/cmd/granary")
		build.Env = append(os.Environ(), "GOOS=linux", "GOARCH="+arch)
		out, err := build.CombinedOutput()
		if err == nil || !strings.Contains(string(out), "needs a 64-bit") || strings.Count(string(out), "\n") > 1 {
			t.Errorf("%s: %v: %.500s", arch, err, out)
		}
	}
}
