package cluster

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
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

// TrafficDelay is the time after which Cluster.BytesSent includes everything that the nodes have sent.
const TrafficDelay = 2 * time.Second

// BytesSent returns the bytes that granary's nodes have sent to each other, without the headers of TLS and TCP.
func (c *Cluster) BytesSent(ctx context.Context) (total int64, err error) {
	for _, n := range c.Nodes {
		sent, err := n.SumCounters(ctx, "granary_rpc_sent_bytes_total")
		if err != nil {
			return 0, err
		}
		total += sent
	}
	return total, nil
}

// BlocksResynced counts the missing blocks that the node has fetched since its start.
func (n *Node) BlocksResynced(ctx context.Context) (int64, error) {
	return n.SumCounters(ctx, "granary_block_resync_total")
}
