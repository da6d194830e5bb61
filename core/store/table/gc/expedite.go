package gc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// expediteDuration is how long garbage collection stays expedited after an operator's request.
const expediteDuration = 15 * time.Minute

type expediteRequest struct{}

type expediteResponse struct{}

// methodExpedite asks a node to temporarily shorten the garbage collection delay from hours to minutes. It is
// sent to every node at an operator's request.
var methodExpedite = rpc.NewMethod[expediteRequest, expediteResponse]("table.gc_expedite", rpc.Meta)

// Expedite asks all nodes to collect garbage now. For the next 15 minutes, requests are limited to
// replica.ExpeditedRequestMax: longer uploads are refused, and the blocks of longer downloads may be deleted.
//
// Errors: one for each storage node that did not answer, naming the node. The partitions of these nodes
// are not collected.
func (c *Collector) Expedite(ctx context.Context) error {
	view, err := c.Topology.GlobalView()
	if err != nil {
		return err
	}
	nodes := view.Targets()
	fails := make([]error, len(nodes))
	err = rt.Each(ctx, c.Env, "collect garbage now", len(nodes), len(nodes),
		func(ctx context.Context, i int) error {
			ctx, cancel := c.Env.WithTimeout(ctx, replica.ReadTimeout)
			defer cancel()
			_, err := methodExpedite.Call(ctx, c.Endpoint, nodes[i], &expediteRequest{})

			// A dead node that has been replaced is still a member, but holds nothing up.
			includesNode := func(set layout.QuorumSet) bool { return slices.Contains(set.Nodes, nodes[i]) }
			if err != nil && slices.ContainsFunc(view.Live, includesNode) {
				fails[i] = fmt.Errorf("%s: %w", c.Topology.Describe(nodes[i]), err)
			}
			return nil
		})
	return errors.Join(append(fails, err)...)
}

func (c *Collector) handleExpedite(context.Context, rt.NodeID, *expediteRequest) (*expediteResponse, error) {
	c.Rows.ExpediteGC(expediteDuration)
	if c.job != nil {
		c.job.Wake()
	}
	return &expediteResponse{}, nil
}

// currentSettings returns the minimum age of a closed timestamp and the mean interval between passes. Both
// are shorter while garbage collection is expedited.
func (c *Collector) currentSettings() (minAge, interval time.Duration) {
	if c.Rows.GCExpedited() {
		return min(c.MinAge, replica.ExpeditedRequestMax), min(c.Interval, replica.ExpeditedRequestMax/4)
	}
	return c.MinAge, c.Interval
}
