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

// RowsCopiedTo estimates the rows copied to the node late: the rows it has fetched, plus the rows that the
// other running nodes have sent to any peer. Rows are counted at the end of an anti-entropy session, and some
// are counted twice.
func (c *Cluster) RowsCopiedTo(ctx context.Context, late *Node) (sum int64, err error) {
	for _, n := range c.Nodes {
		if !n.Running() {
			continue
		}
		counters := []string{`granary_table_entropy_rows_total{to="others"}`}
		if n == late {
			counters = []string{`granary_table_entropy_rows_total{to="this node"}`,
				"granary_layout_taken_rows_total"}
		}
		rows, err := n.SumCounters(ctx, counters...)
		if err != nil {
			return 0, err
		}
		sum += rows
	}
	return sum, nil
}

// BlocksResynced counts the missing blocks that the node has fetched since its start.
func (n *Node) BlocksResynced(ctx context.Context) (int64, error) {
	return n.SumCounters(ctx, "granary_block_resync_total")
}
