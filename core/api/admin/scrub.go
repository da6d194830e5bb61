package admin

import (
	"net/http"
	"time"

	"granary/core/store/block"
)

// Scrubs is the state of the scrub of the answering node.
type Scrubs struct {
	// Now is the current or latest pass; absent: there was none.
	Now *ScrubPass `json:"now,omitempty"`
	// Last is the last finished pass that read content; absent: there was none.
	Last *ScrubPass `json:"last,omitempty"`
}

// ScrubPass is one pass over all blocks of a node.
type ScrubPass struct {
	Began time.Time  `json:"began"`
	Ended *time.Time `json:"ended,omitempty"` // absent: it is running
	// Names says that only names were compared, because the set of disks has changed.
	Names   bool        `json:"names_only,omitempty"`
	Missing int64       `json:"missing"` // blocks that had no file
	Healed  int64       `json:"healed"`  // damaged and missing blocks that were fetched since
	Disks   []ScrubDisk `json:"disks"`
}

// ScrubDisk is the result of a pass on one disk.
type ScrubDisk struct {
	Name    string `json:"name"`
	Checked int64  `json:"checked"` // blocks read and whole
	Bytes   int64  `json:"bytes"`   // of them
	Bad     int64  `json:"bad"`
	Unknown int64  `json:"unknown"` // files without a record
	Removed int64  `json:"removed"` // of the unknown: removed
	Adopted int64  `json:"adopted"` // of the unknown: needed, so recorded as present
	Moved   int64  `json:"moved"`   // blocks moved to another disk
	Failed  string `json:"failed,omitempty"`
}

func (h *Handler) scrub(request, none) (Scrubs, error) {
	if h.Blocks == nil {
		return Scrubs{}, &Error{Status: http.StatusNotFound, Code: "no_blocks",
			Message: "this node stores no blocks"}
	}
	now, last := h.Blocks.Scrubs()
	return Scrubs{Now: passOf(now), Last: passOf(last)}, nil
}

func (h *Handler) startScrub(r request, _ none) (Scrubs, error) {
	if h.Blocks != nil {
		h.Blocks.StartScrub()
	}
	if h.Rows != nil {
		h.Rows.StartScrub()
	}
	return h.scrub(r, none{})
}

func passOf(p block.ScrubPass) *ScrubPass {
	if p.Began == 0 || len(p.Disks) == 0 { // none yet
		return nil
	}
	out := &ScrubPass{Began: time.UnixMilli(p.Began).UTC(), Names: p.Names, Missing: p.Missing,
		Healed: p.Healed, Disks: []ScrubDisk{}}
	if p.Ended != 0 {
		ended := time.UnixMilli(p.Ended).UTC()
		out.Ended = &ended
	}
	for _, d := range p.Disks {
		out.Disks = append(out.Disks, ScrubDisk{Name: d.Name, Checked: d.Checked, Bytes: d.Bytes, Bad: d.Bad,
			Unknown: d.Unknown, Removed: d.Removed, Adopted: d.Adopted, Moved: d.Moved, Failed: d.Failed})
	}
	return out
}
