package cluster

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// SumCounters returns the sum of the given Prometheus counters of the node, each named with its labels. A
// counter that is not exported yet counts as 0.
func (n *Node) SumCounters(ctx context.Context, counters ...string) (sum int64, err error) {
	text, err := n.Metrics(ctx)
	for line := range strings.Lines(text) {
		at := strings.LastIndexByte(line, ' ')
		if at < 0 || !slices.Contains(counters, line[:at]) {
			continue
		}
		value, err := strconv.ParseFloat(strings.TrimSpace(line[at:]), 64)
		if err != nil {
			return 0, fmt.Errorf("metrics of %s: %w", n.Name, err)
		}
		sum += int64(value)
	}
	return sum, err
}

// BlocksResynced counts the missing blocks that the node has fetched since its start.
func (n *Node) BlocksResynced(ctx context.Context) (int64, error) {
	return n.SumCounters(ctx, "granary_block_resync_total")
}
