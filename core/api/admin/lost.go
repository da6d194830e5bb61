package admin

import (
	"encoding/hex"
	"fmt"
	"net/http"

	"granary/core/store/block"
	"granary/core/store/bucket"
)

// LostBlocks are blocks that are referenced on the answering node and that no reachable replica holds.
type LostBlocks struct {
	Blocks []LostBlock `json:"blocks"` // ordered by hash
	// Next is the parameter `after` of the next page; empty at the end.
	Next string `json:"next,omitempty"`
}

// LostBlock is one of them.
type LostBlock struct {
	Block string `json:"block"` // its hash
	// MarkedLost says that no node waits for the block any more.
	MarkedLost bool `json:"marked_lost,omitempty"`
	// Objects are the objects, or parts of uploads, that need the block.
	Objects []LostObject `json:"objects"`
}

// LostObject is an object that needs a lost block.
type LostObject struct {
	Bucket string `json:"bucket"` // its name, or its id if it was deleted
	Key    string `json:"key"`
	Part   int    `json:"part,omitempty"` // of a multipart upload
}

// MarkLost asks to mark blocks lost.
type MarkLost struct {
	Blocks []string `json:"blocks"` // hashes
	// Yes confirms that the objects that need them become unreadable.
	Yes bool `json:"yes"`
}

// MarkedLost is the answer of mark-lost.
type MarkedLost struct {
	Marked  []string       `json:"marked_lost"`
	Refused []RefusedBlock `json:"refused"`
}

// RefusedBlock is a block that was not marked lost.
type RefusedBlock struct {
	Block string `json:"block"`
	Cause string `json:"cause"`
}

func (h *Handler) lostBlocks(r request, _ none) (LostBlocks, error) {
	out := LostBlocks{Blocks: []LostBlock{}}
	if h.Blocks == nil {
		return out, nil
	}
	var after block.Hash
	if text := r.http.URL.Query().Get("after"); text != "" {
		list, err := hashes([]string{text})
		if err != nil {
			return out, err
		}
		after = list[0]
	}
	list, err := h.Blocks.Lost(after)
	if err != nil {
		return out, err
	}
	buckets, err := h.Buckets.All()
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
			name := names[bucket.BucketID(ref.Bucket)]
			if name == "" {
				name = hex.EncodeToString(ref.Bucket[:])
			}
			b.Objects = append(b.Objects, LostObject{Bucket: name, Key: ref.Key, Part: ref.Part})
		}
		out.Blocks = append(out.Blocks, b)
	}
	if len(list) == block.LostMax {
		out.Next = list[len(list)-1].Hash.String()
	}
	return out, nil
}

func (h *Handler) markBlocksLost(r request, in MarkLost) (MarkedLost, error) {
	out := MarkedLost{Marked: []string{}, Refused: []RefusedBlock{}}
	if h.Blocks == nil {
		return out, &Error{Status: http.StatusNotFound, Code: "no_blocks",
			Message: "this node stores no blocks"}
	}
	list, err := hashes(in.Blocks)
	if err != nil {
		return out, err
	}
	if len(list) == 0 || len(list) > block.LostMax {
		return out, badRequest("%d blocks: want 1 to %d", len(list), block.LostMax)
	}
	if !in.Yes {
		e := badRequest("the objects that need these %d blocks could not be read any more: say yes to that",
			len(list))
		e.Hint = "granary block lost lists the objects"
		return out, e
	}
	op := operation{fmt.Sprintf("mark %d blocks as lost", len(list)), in.Blocks}
	err = h.protect(r, op, func() error { return h.markLost(r, list, &out) })
	return out, err
}

// markLost marks blocks lost, and adds the outcome for each to out.
func (h *Handler) markLost(r request, list []block.Hash, out *MarkedLost) error {
	why, err := h.Blocks.MarkLost(r.ctx, list)
	if err != nil {
		return &Error{Status: http.StatusServiceUnavailable, Code: "not_marked_lost",
			Message: err.Error(), Hint: "a node that does not answer, and a disk that is not in use, may " +
				"have the last copy: bring them back, or mark the node lost (granary node accept-loss), or " +
				"take the disk out of data.disks"}
	}
	for i, b := range list {
		if why[i] != nil {
			out.Refused = append(out.Refused, RefusedBlock{Block: b.String(), Cause: why[i].Error()})
			continue
		}
		h.Env.Warn("a block was marked lost", "block", b)
		out.Marked = append(out.Marked, b.String())
	}
	return nil
}

// hashes parses the hashes of blocks.
func hashes(list []string) (out []block.Hash, err error) {
	for _, text := range list {
		var h block.Hash
		raw, err := hex.DecodeString(text)
		if err != nil || copy(h[:], raw) != len(raw) || len(raw) != len(h) {
			return nil, badRequest("%.80q is not the hash of a block, 64 hexadecimal digits", text)
		}
		out = append(out, h)
	}
	return out, nil
}
