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
	"time"

	"granary/bench/harness"
)

// scene holds the configuration and report shared by all stories.
type scene struct {
	binary string
	folder string // directory for data, logs and client files
	before string // commit to upgrade from; empty means the previous commit
	seed   uint64
	kills  int
	*report
}

// Main runs the e2e subcommand.
func Main(ctx context.Context, h *harness.Harness) error {
	var s scene
	only := h.Flags.String("only", "", "run one story: "+storyNames())
	budget := h.Flags.Duration("timeout", 10*time.Minute, "stop everything after this time")
	h.GranaryFlag(&s.binary)
	h.Flags.Uint64Var(&s.seed, "seed", uint64(time.Now().UnixNano()), "seed of the load under kills")
	h.Flags.IntVar(&s.kills, "kills", 20, "how often a node is killed")
	h.Flags.StringVar(&s.before, "before", "", "commit from which to upgrade (the last one)")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, *budget)
	defer cancel()
	s.folder, s.report = h.Dir, newReport(os.Stdout)
	fmt.Printf("binary %s, seed %d, folder %s\n", s.binary, s.seed, s.folder)
	for _, story := range stories {
		if *only == "" || *only == story.name {
			story.run(ctx, &s)
		}
	}
	return s.close()
}

// stories lists the end-to-end scenarios in execution order. Each starts and stops its own processes.
var stories = []struct {
	name string
	run  func(context.Context, *scene)
}{
	{"dev", devStory},
	{"expiry", expiryStory},
	{"join", joinStory},
	{"grow", growStory},
	{"upgrade", upgradeStory},
	{"mail", mailStory},
	{"kill", killStory},
}

func storyNames() string {
	names := ""
	for _, s := range stories {
		names += s.name + " "
	}
	return names
}
