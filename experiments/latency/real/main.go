//go:build linux

// Command real measures the latency of requests to real granary processes. They run on this machine, on a
// network of namespaces (netsim/wan) that has three sites with round trips of 100 ms. It puts the rows into
// the experiment's data, and the table into README.md beside it. It needs root.
//
// Nothing is left behind, however the command ends: the network and the nodes are child processes that end
// with it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/bench/s3lat"
	"granary/netsim/wan"
)

// run is the state of one run of the command.
type run struct {
	granary, wan string // paths of the binaries
	count        int    // requests of each operation
	restCount    int    // of each operation after a rest
	bigCount     int    // of each operation on the largest objects
	rest         time.Duration
	attempts     int // at a measurement, if the network was not exact
	congestion   string
	queue        time.Duration // longest wait for a link; packets that would wait longer are dropped
	resyncSpeed  int           // MiB/s
	only         string
	keep         bool
	rows         []s3lat.Row
	inexact      []string // measurements that were left out
	loads        loads
}

func main() {
	if err := realMain(); err != nil {
		fmt.Fprintln(os.Stderr, "real:", err)
		os.Exit(1)
	}
}

func realMain() (err error) {
	r := &run{}
	flag.StringVar(&r.granary, "granary", "bin/granary", "path of the `binary`")
	flag.StringVar(&r.wan, "wan", "bin/wan", "path of the `binary`")
	flag.IntVar(&r.count, "n", 100, "requests of each operation")
	flag.IntVar(&r.restCount, "rest-n", 5, "requests of each operation after a rest")
	flag.IntVar(&r.bigCount, "big-n", 5, "requests of each operation on objects of 64 MiB")
	flag.DurationVar(&r.rest, "rest", 10*time.Second, "before each of those")
	flag.IntVar(&r.attempts, "attempts", 3, "attempts at a measurement, if the network is not exact")
	flag.StringVar(&r.congestion, "congestion", "",
		"TCP congestion control `name`, which a namespace must be allowed to choose: rows apart")
	flag.DurationVar(&r.queue, "queue", 100*time.Millisecond, "longest wait for a link")
	flag.IntVar(&r.resyncSpeed, "resync-speed", 8, "limit of a resync in MiB/s; more needs more data")
	flag.StringVar(&r.only, "only", "", "make only the measurements whose names contain this")
	flag.BoolVar(&r.keep, "keep", false, "keep data folders and logs")
	out := flag.String("out", "experiments/latency", "the `folder` of the experiment; empty: only print")
	flag.Parse()
	if err := wan.Check(); err != nil {
		return err
	}
	for _, path := range []*string{&r.granary, &r.wan} {
		if *path, err = filepath.Abs(*path); err != nil {
			return err
		}
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	err = r.all(ctx)
	fmt.Print(s3lat.Table(r.rows))
	if *out != "" && len(r.rows) > 0 {
		// Measurements that were complete before a failure are published.
		err = errors.Join(err, r.publish(*out))
	}
	if len(r.inexact) > 0 {
		err = errors.Join(err, fmt.Errorf("left out, for the network was not exact because the machine is "+
			"too busy: %s", strings.Join(r.inexact, "; ")))
	}
	return err
}

// all plays every selected scene.
func (r *run) all(ctx context.Context) error {
	for _, s := range scenes(r) {
		s.measures = slices.DeleteFunc(s.measures, func(m measure) bool {
			return !strings.Contains(s.named(m), r.only)
		})
		if len(s.measures) == 0 {
			continue
		}
		if err := r.play(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

// play starts the network and the cluster of a scene, measures, and stops both.
func (r *run) play(ctx context.Context, s scene) (err error) {
	folder, err := os.MkdirTemp("", "granary-latency-")
	if err != nil {
		return err
	}
	defer func() {
		if r.keep {
			fmt.Println("kept:", folder)
			return
		}
		err = errors.Join(err, os.RemoveAll(folder))
	}()
	w, err := r.build(ctx, s, folder)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.close()) }()
	for _, m := range s.measures {
		if s.resync {
			err = r.duringResync(ctx, w, m, func() error { return r.measure(ctx, w, m) })
		} else {
			err = r.measure(ctx, w, m)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
