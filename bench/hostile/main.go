// Command hostile measures how a store fares among hostile clients.
//
// Thousands of them come from one address, and honest clients from another one. Half of the hostile ones
// leave their connections idle, a quarter uploads and a quarter downloads, very slowly. Honest requests may
// take at most twice as long as beside clients that are all idle. None of them may fail, also while the
// hostile ones arrive. The node must stay below 1 GB of memory.
//
// Then strangers hold connections to the port of peers, on each node of a cluster of three, while a member
// restarts. That may take at most twice as long as without them.
//
// The results go to a Markdown table. The command fails if a bound is broken.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/bench/report"
)

// The addresses of clients, all on loopback.
var (
	hostileAddress = [4]byte{127, 0, 0, 2}
	honestAddress  = net.IPv4(127, 0, 0, 3)
)

const (
	// slowdownMax is how many times as long honest requests, and restarts, may take.
	slowdownMax = 2
	// memoryMax bounds the resident size of a node, in bytes.
	memoryMax = 1 << 30
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "hostile:", err)
		os.Exit(1)
	}
}

// bench is one run.
type bench struct {
	binary, folder, out string
	hostile, honest     int // clients
	connections         int // that a node accepts; 0: its default
	restarts            int
	span, settle        time.Duration
	contents            uint64 // first number of the contents that were last used
	machine             string
	requests, members   [][]string // lines of the tables
	broken              []error    // bounds
}

func run() (err error) {
	b := &bench{}
	flag.StringVar(&b.binary, "granary", "bin/granary", "path of the binary")
	flag.StringVar(&b.out, "out", "bench/results/hostile.md", "file of the results; empty: only print them")
	flag.IntVar(&b.hostile, "clients", 10_000, "number of hostile clients")
	flag.IntVar(&b.honest, "honest", 10, "number of honest clients")
	flag.IntVar(&b.connections, "connections", 0, "connections that the node accepts; 0: its default")
	flag.IntVar(&b.restarts, "restarts", 3, "how often a member restarts")
	flag.DurationVar(&b.span, "span", time.Minute, "how long honest clients work")
	flag.DurationVar(&b.settle, "settle", 95*time.Second, "how long hostile clients arrive before that")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := raiseFileLimit(uint64(b.hostile + 4096)); err != nil {
		return err
	}
	if b.binary, err = filepath.Abs(b.binary); err != nil {
		return err
	}
	if b.folder, err = os.MkdirTemp("", "granary-hostile-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.folder)) }()
	if b.machine, err = report.Machine(ctx, b.folder); err != nil {
		return err
	}
	if err := b.clients(ctx); err != nil {
		return err
	}
	if err := b.peers(ctx); err != nil {
		return err
	}
	return errors.Join(append(b.broken, b.write())...)
}

// options are those of a store in a folder of its own.
func (b *bench) options(folder string) cluster.Options {
	o := cluster.Options{Binary: b.binary, Folder: filepath.Join(b.folder, folder),
		Env: []string{fmt.Sprint("GOMEMLIMIT=", memoryMax*9/10)}}
	if b.connections > 0 {
		o.Env = append(o.Env, fmt.Sprint("GRANARY_S3_CONNECTIONS_MAX=", b.connections))
	}
	return o
}

// bound notes a broken bound.
func (b *bench) bound(holds bool, format string, args ...any) {
	if !holds {
		b.broken = append(b.broken, fmt.Errorf(format, args...))
	}
}

// write writes the results to their file.
func (b *bench) write() error {
	text := fmt.Sprintf("# Hostile clients\n\nWritten by `go run ./bench/hostile`. %s.\n\n"+
		"%d honest clients put an object of 1 MiB and read it again every %v, for %v. Beside\n"+
		"them, %d connections come from one other address. They are all idle; or half are idle, a\n"+
		"quarter uploads and a quarter downloads %d KiB a second each. All run on the same machine.\n"+
		"The first %v, in which those arrive, are measured apart.\n\n",
		b.machine, b.honest, honestEvery, b.span, b.hostile, littleBytes>>10, b.settle) +
		report.Table([]string{"beside", "operation", "operations", "p50 ms", "p99 ms", "failed",
			"most memory MB", "server CPUs", "connections at the end"}, b.requests) +
		fmt.Sprintf("\nA member of a cluster of three restarts %d times, until it serves and all nodes\n"+
			"are connected. Strangers hold connections to the ports of peers, and send nothing.\n\n",
			b.restarts) +
		report.Table([]string{"strangers", "fastest s", "slowest s", "connections at the end"}, b.members) +
		"\nBounds: "
	if err := errors.Join(b.broken...); err != nil {
		text += "broken.\n\n```\n" + err.Error() + "\n```\n"
	} else {
		text += "all hold.\n"
	}
	fmt.Print(text)
	if b.out == "" {
		return nil
	}
	return os.WriteFile(b.out, []byte(text), 0o644)
}
