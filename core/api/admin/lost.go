package admin

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"net/http"

	"granary/core/store/block"
	"granary/core/store/bucket"
)

// LostBlocks is a page of the blocks that are referenced on the responding node but held by no reachable
// replica.
type LostBlocks struct {
	Blocks []LostBlock `json:"blocks"` // ordered by hash
	// Next is the `after` parameter for the next page, or empty on the last page.
	Next string `json:"next,omitempty"`
}

// LostBlocksQuery selects a page of lost blocks.
type LostBlocksQuery struct {
	After string `query:"after" json:"-"` // value of next in the previous page
}

// LostBlock is a referenced block that no reachable replica holds.
type LostBlock struct {
	Block string `json:"block"` // block hash
	// MarkedLost is set if the block was marked lost, so that nodes no longer wait for it.
	MarkedLost bool `json:"marked_lost,omitempty"`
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
	Block string `json:"block"`
	Cause string `json:"cause"`
}

func (h *Handler) lostBlocks(_ request, q LostBlocksQuery) (LostBlocks, error) {
	out := LostBlocks{Blocks: []LostBlock{}}
	if h.Blocks == nil {
		return out, nil
	}
	var after block.Hash
	if q.After != "" {
		list, err := parseHashes([]string{q.After})
		if err != nil {
			return out, err
		}
		after = list[0]
	}
	list, err := h.Blocks.ListLost(after)
	if err != nil {
		return out, err
	}
	buckets, err := h.Buckets.LocalBuckets()
	if err != nil {
		return out, err
	}
	names := map[bucket.BucketID]string{}
	for _, b := range buckets {
		names[b.ID] = b.Name
	}
	for _, l := range list {
		b := LostBlock{Block: l.Hash.String(), MarkedLost: l.MarkedLost, Objects: []LostObject{}}
		for _, ref := range l.Refs {
			name := cmp.Or(names[bucket.BucketID(ref.Bucket)], hex.EncodeToString(ref.Bucket[:]))
			b.Objects = append(b.Objects, LostObject{Bucket: name, Key: ref.Key, Part: ref.Part})
		}
		out.Blocks = append(out.Blocks, b)
	}
	if len(list) == block.LostMax {
		out.Next = list[len(list)-1].Hash.String()
	}
	return out, nil
}

func (h *Handler) markBlocksLost(r request, in MarkLostRequest) (MarkLostResult, error) {
	out := MarkLostResult{Marked: []string{}, Refused: []RefusedBlock{}}
	if h.Blocks == nil {
		return out, &Error{Status: http.StatusNotFound, Code: "no_blocks",
			Message: "this node stores no blocks"}
	}
	list, err := parseHashes(in.Blocks)
	if err != nil {
		return out, err
	}
	if len(list) == 0 || len(list) > block.LostMax {
		return out, badRequest("%d blocks: want 1 to %d", len(list), block.LostMax)
	}
	if !in.Yes {
		e := badRequest("objects that reference these %d blocks would become unreadable: confirmation is required",
			len(list))
		e.Hint = "granary block lost lists the affected objects"
		return out, e
	}
	op := protectedOperation{fmt.Sprintf("mark %d blocks as lost", len(list)), in.Blocks}
	err = h.runProtected(r, op, func() error { return h.markLost(r, list, &out) })
	return out, err
}

// markLost marks blocks as permanently lost, and records each block in out as either marked or refused.
func (h *Handler) markLost(r request, list []block.Hash, out *MarkLostResult) error {
	causes, err := h.Blocks.MarkLost(r.ctx, list)
	if err != nil {
		return &Error{Status: http.StatusServiceUnavailable, Code: "not_marked_lost",
			Message: err.Error(), Hint: "an offline node or disk may hold the last replica: bring it back " +
				"online, mark the node lost (granary node accept-loss), or remove the disk from data.disks"}
	}
	for i, b := range list {
		if causes[i] != nil {
			out.Refused = append(out.Refused, RefusedBlock{Block: b.String(), Cause: causes[i].Error()})
			continue
		}
		h.Env.Warn("block marked lost", "block", b)
		out.Marked = append(out.Marked, b.String())
	}
	return nil
}

// parseHashes parses hexadecimal block hashes.
func parseHashes(list []string) (out []block.Hash, err error) {
	for _, text := range list {
		var h block.Hash
		raw, err := hex.DecodeString(text)
		if err != nil || copy(h[:], raw) != len(raw) || len(raw) != len(h) {
			return nil, badRequest("%.80q is not a block hash: want 64 hexadecimal digits", text)
		}
		out = append(out, h)
	}
	return out, nil
}
