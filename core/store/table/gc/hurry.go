package gc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// hurryFor is how long the nodes collect garbage in a hurry.
const hurryFor = 15 * time.Minute

type hurryRequest struct{}

type hurryResponse struct{}

// methodHurry goes from the node that an operator asked to every node: it lets garbage go after minutes, not
// hours, for a while.
var methodHurry = rpc.NewMethod[hurryRequest, hurryResponse]("table.hurry", rpc.Meta)

// Hurry has all nodes collect garbage now. For a quarter of an hour, requests may take only replica.HurryMax:
// longer uploads are refused, and the blocks of longer downloads may go.
//
// Errors: those of the nodes that did not answer, with their names. Their partitions keep their garbage.
func (c *Collector) Hurry(ctx context.Context) error {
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
			if _, err := methodHurry.Call(ctx, c.Endpoint, nodes[i], &hurryRequest{}); err != nil {
				fails[i] = fmt.Errorf("%s: %w", c.Topology.Describe(nodes[i]), err)
			}
			return nil
		})
	return errors.Join(append(fails, err)...)
}

func (c *Collector) handleHurry(context.Context, rt.NodeID, *hurryRequest) (*hurryResponse, error) {
	c.Rows.Hurry(hurryFor)
	if c.job != nil {
		c.job.Wake()
	}
	return &hurryResponse{}, nil
}

// limits returns the least age of a closed timestamp, and the mean time between two passes.
func (c *Collector) limits() (keep, every time.Duration) {
	if c.Rows.Hurrying() {
		return min(c.Keep, replica.HurryMax), min(c.Every, replica.HurryMax/4)
	}
	return c.Keep, c.Every
}
