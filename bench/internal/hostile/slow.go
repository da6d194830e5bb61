package hostile

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/internal/slow"
	"granary/bench/report"
)

// SlowMain runs the slow subcommand. Fast clients saturate a single node, first beside idle connections, then
// beside slow downloads, and then beside slow uploads. It fails if a request of a fast client fails.
//
// Unlike the hostile clients, the slow ones share the fast clients' address, so the node's per-address limits
// cannot tell them apart, and they transfer data at the rate of a poor but legitimate connection.
func SlowMain(ctx context.Context, h *harness.Harness) error {
	b := &benchmark{harness: h}
	h.GranaryFlag(&b.binary)
	h.ResultsFlag()
	h.Flags.IntVar(&b.hostile, "clients", 1000, "number of slow clients")
	h.Flags.IntVar(&b.honest, "quick", 10, "number of fast clients")
	rate := h.Flags.Int("rate", 16<<10, "transfer rate of a slow client, in bytes per second")
	h.Flags.DurationVar(&b.duration, "span", 20*time.Second, "duration of each measurement")
	h.Flags.DurationVar(&b.settle, "settle", 30*time.Second, "how long the slow clients run before each measurement")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	for _, kind := range []slow.TrafficPattern{slow.Idle, slow.Downloads, slow.Uploads} {
		if err := b.measureWithSlowClients(ctx, kind, *rate); err != nil {
			return fmt.Errorf("beside %s: %w", kind, err)
		}
	}
	text := fmt.Sprintf("# Slow clients\n\nWritten by `go run ./bench slow`. %s.\n\n"+
		"%d fast clients upload objects of 1 MiB and read them back for %v, beside clients that are idle or\n"+
		"transfer %d KiB per second each. All run on the same machine.\n\n",
		h.MachineInfo, b.honest, b.duration, *rate>>10) + report.MarkdownTable(requestColumns, b.requestRows)
	return errors.Join(append(b.violations, h.WriteReport("slow.md", text))...)
}

// measureWithSlowClients measures the fast clients on a new node, beside slow clients of one kind.
func (b *benchmark) measureWithSlowClients(ctx context.Context, kind slow.TrafficPattern, rate int) (err error) {
	c, _, err := cluster.StartDev(ctx, cluster.Options{
		Binary: b.binary,
		Folder: filepath.Join(b.harness.Dir,
			string(kind)),
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	crowd, err := slow.StartClients(ctx, c, kind, b.hostile, rate)
	if err != nil {
		return err
	}
	defer crowd.Close()
	select { // the node sees the clients as slow only once the kernel's socket buffers are full
	case <-time.After(b.settle):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	m, err := b.runHonestClients(ctx, c, b.duration)
	b.addRequestRows(string(kind), &m)
	return err
}
