package repairapi

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
)

// lostPageBytesMax bounds the object keys in one node's page of lost blocks, so that the page fits into an RPC.
const lostPageBytesMax = 128 << 10

// LostBlocks is a page of the blocks that objects reference, but that the reachable nodes cannot restore.
type LostBlocks struct {
	Blocks []LostBlock `json:"blocks"` // ordered by hash
	// Next is the `after` parameter for the next page, or empty on the last page.
	Next string `json:"next,omitempty"`
	// Unreachable lists the members that did not report. A block that only they reference is not listed.
	Unreachable []peer.UnreachableNode `json:"unreachable,omitempty"`
}

// LostBlocksQuery selects a page of lost blocks.
type LostBlocksQuery struct {
	Cursor string `query:"cursor" json:"-"` // value of next in the previous page
}

// LostBlock is a referenced block that no reachable replica holds.
type LostBlock struct {
	Block string `json:"block"` // block hash
	// MarkedLost is set if the block was marked lost, so that nodes no longer wait for it.
	MarkedLost bool `json:"marked_lost,omitempty"`
	// BeingChecked is set if the block may be on a node or a disk that has returned since it was last looked for.
	BeingChecked bool `json:"being_checked,omitempty"`
	// Objects lists the objects and multipart upload parts that reference the block.
	Objects []LostObject `json:"objects"`
}

// LostObject is an object that references a lost block.
type LostObject struct {
	Bucket string `json:"bucket"` // bucket name, or its ID if the bucket was deleted
	Key    string `json:"key"`
	Part   int    `json:"part,omitempty"` // part number in a multipart upload
}

// MarkLostRequest is a request to mark blocks as lost.
type MarkLostRequest struct {
	Blocks []string `json:"blocks"` // block hashes
	// Yes confirms that the objects that reference these blocks become unreadable.
	Yes bool `json:"yes"`
}

// MarkLostResult is the response to a MarkLostRequest.
type MarkLostResult struct {
	Marked  []string       `json:"marked_lost"`
	Refused []RefusedBlock `json:"refused"`
}

// RefusedBlock is a block that could not be marked lost, with the reason.
type RefusedBlock struct {
	Block  string `json:"block"`
	Reason string `json:"reason"`
}

// ListLostBlocks merges the lists of all nodes. A node knows only of the blocks that it lacks itself, which excludes
// those of other partitions and those of which it holds one of the last fragments.
func (h *Handler) ListLostBlocks(r route.Request, q LostBlocksQuery) (out LostBlocks, err error) {
	after := []string{cmp.Or(q.Cursor, block.Hash{}.String())}
	if _, err := parseHashes(after); err != nil {
		return out, err
	}
	pages, unreachable, err := peer.AskAll[LostBlocks](r.Ctx, h.Peers, peer.Request{
		Action: peer.ActionLostBlocks,
		Blocks: after,
	})
	out = mergeLostBlocks(pages)
	out.Unreachable = unreachable
	return out, err
}

// mergeLostBlocks returns the union of the pages, up to the end of the one that ends first.
func mergeLostBlocks(pages []LostBlocks) LostBlocks {
	out := LostBlocks{Blocks: []LostBlock{}}
	for _, page := range pages {
		if page.Next != "" {
			out.Next = min(page.Next, cmp.Or(out.Next, page.Next))
		}
		out.Blocks = append(out.Blocks, page.Blocks...)
	}

	// Beyond the end of a page, the blocks of its node are not known yet.
	out.Blocks = slices.DeleteFunc(out.Blocks, func(b LostBlock) bool { return out.Next != "" && b.Block > out.Next })
	slices.SortStableFunc(out.Blocks, func(a, b LostBlock) int { return strings.Compare(a.Block, b.Block) })

	merged := out.Blocks[:0]
	for _, b := range out.Blocks {
		if len(merged) == 0 || merged[len(merged)-1].Block != b.Block {
			merged = append(merged, b)
			continue
		}
		last := &merged[len(merged)-1]
		last.MarkedLost = last.MarkedLost && b.MarkedLost
		last.BeingChecked = last.BeingChecked || b.BeingChecked
		for _, o := range b.Objects {
			if !slices.Contains(last.Objects, o) {
				last.Objects = append(last.Objects, o)
			}
		}
	}
	out.Blocks = merged
	return out
}

// LocalLostBlocks returns a page of this node's lost blocks. It starts after the only hash in start.
func (h *Handler) LocalLostBlocks(start []string) (out LostBlocks, err error) {
	after, err := parseHashes(start)
	if err == nil && len(after) != 1 {
		err = route.BadRequest("%d hashes to start after, want one", len(after))
	}
	if err != nil {
		return out, err
	}

	list, err := h.Blocks.ListLost(after[0])
	if err != nil {
		return out, err
	}

	size, isRechecking := 0, h.Blocks.IsRechecking()
	for _, l := range list {
		b := LostBlock{
			Block:        l.Hash.String(),
			MarkedLost:   l.MarkedLost,
			BeingChecked: isRechecking && !l.MarkedLost,
			Objects:      []LostObject{},
		}
		for _, ref := range l.Refs {
			found, err := h.Buckets.Search(bucket.SearchQuery{In: bucket.WithID(bucket.BucketID(ref.Bucket))})
			if err != nil {
				return out, err
			}
			name := hex.EncodeToString(ref.Bucket[:])
			if len(found) > 0 {
				name = found[0].Name
			}
			b.Objects = append(b.Objects, LostObject{Bucket: name, Key: ref.Key, Part: ref.Part})
			size += len(name) + len(ref.Key)
		}
		out.Blocks = append(out.Blocks, b)
		if size > lostPageBytesMax || len(out.Blocks) == repair.LostMax {
			out.Next = b.Block
			break
		}
	}
	return out, nil
}

// MarkBlocksLost serves POST /v1/blocks/mark-lost.
func (h *Handler) MarkBlocksLost(r route.Request, in MarkLostRequest) (MarkLostResult, error) {
	out := MarkLostResult{Marked: []string{}, Refused: []RefusedBlock{}}
	list, err := parseHashes(in.Blocks)
	if err != nil {
		return out, err
	}
	if len(list) == 0 || len(list) > repair.LostMax {
		return out, route.BadRequest("%d blocks: want 1 to %d", len(list), repair.LostMax)
	}
	if !in.Yes {
		e := route.BadRequest(
			"objects that reference these %d blocks would become unreadable: confirmation is required", len(list))
		e.Hint = "granary lost blocks lists the affected objects; to give them up, repeat with --yes"
		return out, e
	}
	op := lockapi.Operation{Text: fmt.Sprintf("mark %d blocks as lost", len(list)), Arguments: in.Blocks}
	err = h.Delays.RunProtected(r, op, func() error { return h.markLost(r.Ctx, in.Blocks, &out) })
	return out, err
}

// markLost marks blocks as permanently lost, and records each block in out as either marked or refused. Only a
// replica of a block can mark it, so the blocks to which this node has no reference are passed on to the others.
func (h *Handler) markLost(ctx context.Context, blocks []string, out *MarkLostResult) error {
	done, err := h.MarkLostLocally(ctx, blocks)
	others := slices.DeleteFunc(slices.Clone(h.Cluster.Status().Nodes), func(n membership.NodeStatus) bool {
		return n.ID == h.Env.Self() || !n.Connected || n.Lost || n.Removed
	})

	for ; err == nil; others = others[1:] {
		out.Marked, blocks = append(out.Marked, done.Marked...), nil
		for _, b := range done.Refused {
			if b.Reason == repair.ErrNoReference.Error() && len(others) > 0 {
				blocks = append(blocks, b.Block)
			} else {
				out.Refused = append(out.Refused, b)
			}
		}
		if len(blocks) == 0 {
			break
		}
		done, err = peer.Ask[MarkLostResult](ctx, h.Peers, others[0], peer.Request{
			Action: peer.ActionMarkLost,
			Blocks: blocks,
		})
	}
	return err
}

// MarkLostLocally marks those of the blocks as lost that no node holds, and to which this node has references.
func (h *Handler) MarkLostLocally(ctx context.Context, blocks []string) (out MarkLostResult, err error) {
	list, err := parseHashes(blocks)
	if err != nil {
		return out, err
	}

	causes, err := h.Blocks.MarkLost(ctx, list)
	if err != nil {
		return out, &route.Error{
			Status:  http.StatusServiceUnavailable,
			Code:    "not_marked_lost",
			Message: err.Error(),
			Hint: "an offline node or disk may hold the last replica: bring it back " +
				"online, mark the node lost (granary node accept-loss), or remove the disk from data.disks",
		}
	}

	for i, b := range list {
		if causes[i] != nil {
			out.Refused = append(out.Refused, RefusedBlock{Block: b.String(), Reason: causes[i].Error()})
			continue
		}
		h.Env.Warn("block marked lost", "block", b)
		out.Marked = append(out.Marked, b.String())
	}
	return out, nil
}

// parseHashes parses hexadecimal block hashes.
func parseHashes(list []string) (out []block.Hash, err error) {
	for _, text := range list {
		var h block.Hash
		raw, err := hex.DecodeString(text)
		if err != nil || copy(h[:], raw) != len(raw) || len(raw) != len(h) {
			return nil, route.BadRequest("%.80q is not a block hash: want 64 hexadecimal digits", text)
		}
		out = append(out, h)
	}
	return out, nil
}
