// Command crash kills real granary processes under load, at random moments. If the binary was built with
// failpoints, it also kills them between their durable steps. It freezes a node, fills a disk, and drops
// packets between the nodes.
//
// After every kill granary check must find no fault. At the end every acknowledged object must be there.
// Otherwise the exit code is 1.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"granary/bench/crash"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "crash:", err)
		os.Exit(1)
	}
}

func note(format string, args ...any) { fmt.Printf(format+"\n", args...) }

func run(ctx context.Context) error {
	binary := flag.String("granary", "bin/granary-failpoints", "path of the binary")
	kills := flag.Int("kills", 50, "number of kills")
	seed := flag.Uint64("seed", uint64(time.Now().UnixNano()),
		"seed of the random choices, but not of the moments of the kills")
	most := flag.Duration("most", 0, "approximate limit of the time for kills (none)")
	wan := flag.String("wan", "bin/wan", "path of netsim/cmd/wan")
	window := flag.Duration("window", 15*time.Second, "how long to measure under each network fault")
	only := flag.String("only", "",
		"run one part: kills, frozen, full, network, leaks (which takes 20 minutes)")
	flag.Parse()
	if !slices.Contains([]string{"", "kills", "frozen", "full", "network", "leaks"}, *only) {
		return fmt.Errorf("-only %s: want kills, frozen, full, network or leaks", *only)
	}
	path, err := filepath.Abs(*binary)
	if err != nil {
		return err
	}
	wanPath, err := filepath.Abs(*wan)
	if err != nil {
		return err
	}
	folder, err := os.MkdirTemp("", "granary-crash-")
	if err != nil {
		return err
	}
	note("binary %s, seed %d, folder %s", path, *seed, folder)
	o := crash.Options{Binary: path, Folder: folder, Kills: *kills, Most: *most, Seed: *seed, Note: note,
		Wan: wanPath, Window: *window}
	for _, part := range []struct {
		name string
		run  func() error
	}{
		{"kills", func() error { return killing(ctx, o) }},
		{"frozen", func() error { return crash.StandStill(ctx, o) }},
		{"full", func() error { return crash.FullDisk(ctx, o) }},
		{"network", func() error { return crash.NetworkFaults(ctx, o) }},
		{"leaks", func() error { return crash.Leaks(ctx, o) }},
	} {
		if *only != part.name && (*only != "" || part.name == "leaks") {
			continue
		}
		if err := part.run(); errors.Is(err, errors.ErrUnsupported) && *only == "" {
			note("%s is skipped: %v", part.name, err)
		} else if err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
	}
	note("all passed")
	return os.RemoveAll(folder)
}

func killing(ctx context.Context, o crash.Options) error {
	sums, err := crash.Run(ctx, o)
	show(sums)
	return err
}

var pass = regexp.MustCompile(`, pass \d+`)

// show prints the totals, and the number of kills at each point.
func show(s crash.Sums) {
	note("%d kills in %.0f s, %.1f a minute; longest start %.2f s, longest time without a success %.2f s",
		s.Kills, s.Took.Seconds(), float64(s.Kills)/s.Took.Minutes(), s.Ready.Seconds(), s.Stall.Seconds())
	where := map[string]int{}
	for cause, n := range s.Points {
		where[pass.ReplaceAllString(cause, "")] += n
	}
	for _, cause := range slices.Sorted(maps.Keys(where)) {
		note("%6d  %s", where[cause], cause)
	}
}
