package repaircmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
	"granary/prod/internal/cli/internal/app"
)

type listLostBlocksCmd struct{}

// Run lists the blocks that have no reachable replica.
func (listLostBlocksCmd) Run(a *app.App) error {
	list, err := listLostBlocks(a)
	if err != nil {
		return err
	}

	return a.PrintResult(list, func() {
		t := a.NewTable("BLOCK", "STATE", "BUCKET", "KEY")
		for _, b := range list {
			state := "unavailable"
			if b.MarkedLost {
				state = "marked lost"
			} else if b.BeingChecked {
				state = "being checked"
			}
			for _, o := range b.Objects {
				key := fmt.Sprintf("%q", o.Key)
				if o.Part > 0 {
					key += fmt.Sprintf(" part %d", o.Part)
				}
				t.AddRow(b.Block, state, o.Bucket, key)
			}
		}
		t.Flush("no lost blocks")
	})
}

// listLostBlocks fetches all pages of the list of lost blocks, and warns about the nodes that did not report.
func listLostBlocks(a *app.App) ([]repairapi.LostBlock, error) {
	list, warned := []repairapi.LostBlock{}, map[string]bool{}
	for query := (repairapi.LostBlocksQuery{}); ; {
		var page repairapi.LostBlocks
		if err := app.Call(a, admin.ListLostBlocks, query, &page); err != nil {
			return nil, err
		}
		for _, n := range page.Unreachable {
			if !warned[n.ID] {
				fmt.Fprintf(a.Err, "warning: node %s did not report its lost blocks: %s\n", cmp.Or(n.Name, n.ID),
					n.Error)
			}
			warned[n.ID] = true
		}
		list = append(list, page.Blocks...)
		query.Cursor = page.Next
		if query.Cursor == "" {
			return list, nil
		}
	}
}

type blockMarkLostCmd struct {
	Blocks []string `arg:"" optional:"" help:"Block hashes, as shown by granary lost blocks."`
	All    bool     `help:"Mark all blocks that granary lost blocks lists."`
	Yes    bool     `help:"Confirm that the affected objects become unreadable."`
}

// markLostBatchSize is the maximum number of blocks in one mark-lost request.
const markLostBatchSize = 256

// Run marks data blocks that no node holds as permanently lost. The objects that contain them cannot be read.
func (c blockMarkLostCmd) Run(a *app.App) error {
	if c.All == (len(c.Blocks) > 0) {
		return app.UsageError(errors.New("specify either block hashes or --all"))
	}
	_, _ = warnOfUnions(a) // a damaged node must be repairable without its status
	if c.All {
		list, err := listLostBlocks(a)
		if err != nil {
			return err
		}
		for _, b := range list {
			if !b.MarkedLost {
				c.Blocks = append(c.Blocks, b.Block)
			}
		}
	}

	all := repairapi.MarkLostResult{Marked: []string{}, Refused: []repairapi.RefusedBlock{}}
	for batch := range slices.Chunk(c.Blocks, markLostBatchSize) {
		var done repairapi.MarkLostResult
		err := app.Call(a, admin.MarkBlocksLost, repairapi.MarkLostRequest{Blocks: batch, Yes: c.Yes}, &done)
		if err != nil {
			return err
		}
		all.Marked = append(all.Marked, done.Marked...)
		all.Refused = append(all.Refused, done.Refused...)
	}

	return a.PrintResult(all, func() {
		a.Printf("marked %d blocks as lost: the affected objects cannot be read\n", len(all.Marked))
		for _, r := range all.Refused {
			a.Printf("not marked: %s: %s\n", r.Block, r.Reason)
		}
	})
}
