package crash

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"

	"granary/bench/internal/harness"
	"granary/bench/internal/proctest"
)

var faultCount = flag.Int("faults", 50, "number of kills, power cuts or histories of disk errors in each test")

// childCommands are the programs that tests run as child processes, by starting the test binary again.
var childCommands []harness.Command

func TestMain(m *testing.M) {
	for _, c := range childCommands {
		if len(os.Args) < 2 || os.Args[1] != c.Name {
			continue
		}
		if err := c.Run(os.Args[2:]); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		return
	}
	proctest.Main(m)
}

// skipIfUnsupported takes the reason why this machine cannot run a test, or nil.
func skipIfUnsupported(t *proctest.T, reason error) {
	if reason != nil {
		t.Skip(reason)
	}
}

// startLoad starts three nodes, and creates clients for them.
func startLoad(t *proctest.T, env ...string) *Load {
	return t.Get(NewLoad(t.Context(), t.StartThreeNodes(t.Options(env...)), t.Seed, operationPause))
}

// verifyAndStop ends a test in which no operation may have failed through a node that was up.
func verifyAndStop(t *proctest.T, l *Load) {
	t.Helper()
	t.Must(l.Verify(t.Context()))
	t.Log("verified:", l.Summary())
	t.Check(l.CheckFailures())
	t.Must(l.cluster.Stop(t.Context()))
}

func logCounts(t *proctest.T, counts map[string]int) {
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("%6d  %s", counts[name], name)
	}
}
