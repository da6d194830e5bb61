// Package e2e implements "bench e2e", which starts real granary processes, drives them with real S3 clients,
// kills them, and checks what the clients observed. It prints one line per step and a summary, and fails if
// any step failed.
//
// It always uses minio-go, and also the AWS CLI, boto3, rclone, s3cmd, restic, mbsync and swaks if they are
// installed.
package e2e

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"granary/bench/internal/harness"
)

// testEnv holds the configuration and report shared by all end-to-end scenarios.
type testEnv struct {
	binary        string
	folder        string // directory for data, logs and client files
	nextBinary    string // built by make e2e
	foreignBinary string // runs a build for another architecture; may be empty
	oldRelease    string // a version before the previous one, from which to migrate; may be empty
	seed          uint64
	kills         int
	*stepReport
}

// Main runs the e2e subcommand.
func Main(ctx context.Context, h *harness.Harness) error {
	var s testEnv
	only := h.Flags.String("only", "", "run one story: "+scenarioNames())
	budget := h.Flags.Duration("timeout", 20*time.Minute, "stop everything after this time")
	concurrency := h.Flags.Int("parallel", 3, "number of scenarios that run at once")
	h.GranaryFlag(&s.binary)
	h.Flags.Uint64Var(&s.seed, "seed", uint64(time.Now().UnixNano()), "seed of the load under kills")
	h.Flags.IntVar(&s.kills, "kills", 20, "how often a node is killed")
	h.Flags.StringVar(&s.nextBinary, "next", "bin/granary-next", "`path` of the binary that make e2e builds")
	h.Flags.StringVar(&s.oldRelease, "old-release", "", "also migrate clusters of this old `version`, such as 0.1.0")
	h.ProgramFlag(&s.foreignBinary, "foreign", "", "`path` of a script that runs a build for another architecture")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	if *concurrency < 1 {
		return fmt.Errorf("-parallel is %d, but must be at least 1", *concurrency)
	}
	ctx, cancel := context.WithTimeout(ctx, *budget)
	defer cancel()
	s.folder, s.stepReport = h.Dir, newStepReport(os.Stdout)
	fmt.Printf("binary %s, seed %d, folder %s\n", s.binary, s.seed, s.folder)
	s.runScenarios(ctx, *only, *concurrency)
	return s.printSummary()
}

// runScenarios runs the scenario with the given name, or all if it is empty. Scenarios mostly wait for timers, so
// several run at once. The output of each is printed when it ends.
func (e *testEnv) runScenarios(ctx context.Context, only string, concurrency int) {
	var running sync.WaitGroup
	var reporting sync.Mutex
	slots := make(chan struct{}, concurrency)
	for _, scenario := range scenarios {
		if only != "" && only != scenario.name {
			continue
		}
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			var output strings.Builder
			own := *e
			own.stepReport = newStepReport(&output)
			scenario.run(ctx, &own)

			reporting.Lock()
			defer reporting.Unlock()
			fmt.Fprint(e.out, output.String())
			e.addTotals(own.stepReport)
		})
	}
	running.Wait()
}

// scenarios lists the end-to-end scenarios in starting order. Each starts and stops its own processes.
var scenarios = []struct {
	name string
	run  func(context.Context, *testEnv)
}{
	{"secondloss", runSecondLossScenario}, // first, because it mostly waits
	{"dev", runDevScenario},
	{"kill", runKillScenario},
	{"expiry", runExpiryScenario},
	{"offline", runOfflineScenario},
	{"limit", runLimitScenario},
	{"join", runJoinScenario},
	{"grow", runGrowthScenario},
	{"erasure", runErasureScenario},
	{"upgrade", runUpgradeScenario},
	{"architectures", runArchitectureScenario},
	{"household", runHouseholdScenario},
	{"mail", runMailScenario},
	{"mailbackup", runMailBackupScenario},
	{"mailown", runOwnMailScenario},
	{"mailupgrade", runMailUpgradeScenario},
	{"rollback", runRollbackScenario}, // late, so that the build cache has the release from "upgrade"
	{"cipher", runCipherScenario},
}

func scenarioNames() string {
	names := ""
	for _, s := range scenarios {
		names += s.name + " "
	}
	return names
}
