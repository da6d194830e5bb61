// Package hostile implements "bench hostile" and "bench slow", which measure how misbehaving clients affect
// well-behaved ones.
//
// In "bench hostile", thousands of hostile clients connect from one address and the honest clients from
// another. Half of the hostile connections are idle, a quarter upload very slowly and a quarter download very
// slowly. Honest requests may take at most twice as long as they do when all those connections are idle, and
// none may fail, even while the hostile clients are still arriving. The node must use less than 1 GB of
// memory.
//
// Next, unauthenticated clients hold connections to the peer port of each node of a three-node cluster while
// one member restarts. The restart may take at most twice as long as without them. The subcommand fails if
// any of these bounds is exceeded.
//
// "bench slow" measures lost throughput instead; see [SlowMain].
package hostile

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/report"
)

// The addresses of clients, all on loopback.
var (
	hostileAddress = [4]byte{127, 0, 0, 2}
	honestAddress  = net.IPv4(127, 0, 0, 3)
)

const (
	// slowdownMax is the maximum factor by which hostile clients may slow down honest requests and restarts.
	slowdownMax = 2
	// memoryMax bounds the resident size of a node, in bytes.
	memoryMax = 1 << 30
)

// benchmark holds the options and results of one run.
type benchmark struct {
	harness                  *harness.Harness
	binary                   string
	hostile, honest          int // number of clients of each kind
	connections              int // the node's connection limit; 0 means its default
	restarts                 int
	duration, settle         time.Duration
	interval                 time.Duration // between the uploads of each honest client; 0: no pause
	firstContentID           uint64        // first content ID of the most recent measurement
	requestRows, restartRows [][]string    // rows of the two result tables
	violations               []error       // bounds that were exceeded
}

// Main runs the hostile subcommand.
func Main(ctx context.Context, h *harness.Harness) error {
	b := &benchmark{harness: h, interval: honestInterval}
	h.GranaryFlag(&b.binary)
	h.ResultsFlag()
	h.Flags.IntVar(&b.hostile, "clients", 10_000, "number of hostile clients")
	h.Flags.IntVar(&b.honest, "honest", 10, "number of honest clients")
	h.Flags.IntVar(&b.connections, "connections", 0, "connections that the node accepts; 0: its default")
	h.Flags.IntVar(&b.restarts, "restarts", 3, "how often a member restarts")
	h.Flags.DurationVar(&b.duration, "span", 2*time.Minute, "how long honest clients work")
	h.Flags.DurationVar(&b.settle, "settle", 95*time.Second, "how long hostile clients arrive before that")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	if err := raiseFileLimit(uint64(b.hostile + 4096)); err != nil {
		return err
	}
	if err := b.measureClients(ctx); err != nil {
		return err
	}
	if err := b.measurePeerPort(ctx); err != nil {
		return err
	}
	return errors.Join(append(b.violations, b.writeReport())...)
}

// clusterOptions returns the options for a cluster in the given subdirectory.
func (b *benchmark) clusterOptions(folder string) cluster.Options {
	o := cluster.Options{
		Binary: b.binary,
		Folder: filepath.Join(b.harness.Dir, folder),
		Env:    []string{fmt.Sprint("GOMEMLIMIT=", memoryMax*9/10)},
	}
	if b.connections > 0 {
		o.Env = append(o.Env, fmt.Sprint("GRANARY_S3_MAX_CONNECTIONS=", b.connections))
	}
	return o
}

// recordViolationUnless records an error with the given message, which fails the benchmark at its end, unless
// holds is true.
func (b *benchmark) recordViolationUnless(holds bool, format string, args ...any) {
	if !holds {
		b.violations = append(b.violations, fmt.Errorf(format, args...))
	}
}

// writeReport writes the results as Markdown.
func (b *benchmark) writeReport() error {
	text := fmt.Sprintf("# Hostile clients\n\nWritten by `go run ./bench hostile`. %s.\n\n"+
		"%d honest clients put an object of 1 MiB and read it again every %v, for %v. Beside\n"+
		"them, %d connections come from one other address. They are all idle; or half are idle, a\n"+
		"quarter uploads and a quarter downloads %d KiB a second each. All run on the same machine.\n"+
		"The first %v, in which those arrive, are measured apart.\n\n",
		b.harness.MachineInfo, b.honest, b.interval, b.duration, b.hostile, trickleBytes>>10, b.settle) +
		report.MarkdownTable(slices.Concat(requestColumns, []string{"connections at the end"}), b.requestRows) +
		fmt.Sprintf("\nA member of a cluster of three restarts %d times, until it serves and all nodes\n"+
			"are connected. Strangers hold connections to the ports of peers, and send nothing.\n\n", b.restarts) +
		report.MarkdownTable([]string{"strangers", "fastest s", "slowest s", "connections at the end"}, b.restartRows) +
		"\nBounds: "
	if err := errors.Join(b.violations...); err != nil {
		text += "broken.\n\n```\n" + err.Error() + "\n```\n"
	} else {
		text += "all hold.\n"
	}
	return b.harness.WriteReport("hostile.md", text)
}
