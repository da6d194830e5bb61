package repairapi

import (
	"fmt"
	"time"

	"granary/core/api/admin/route"
	"granary/core/store/block/repair"
)

// ScrubStatus is the state of the block scrub on the responding node.
type ScrubStatus struct {
	// Current is the current or latest pass. It is absent if no scrub has run.
	Current *ScrubPass `json:"current,omitempty"`
	// Last is the last completed pass that read block contents. It is absent if there was none.
	Last *ScrubPass `json:"last,omitempty"`
	// Drains lists the disks in use whose size is set to 0.
	Drains []DiskDrain `json:"drains,omitempty"`
}

// DiskDrain is the progress of moving all blocks off a disk.
type DiskDrain struct {
	Name string `json:"name"`
	// State is running, finished once no block depends on the disk, or incomplete if some could not be moved.
	State string `json:"state"`
}

// ScrubPass is one pass over all blocks of a node.
type ScrubPass struct {
	Started time.Time  `json:"started"`
	Ended   *time.Time `json:"ended,omitempty"` // absent while the pass is running
	// NamesOnly is set if the pass only checked which block files exist, without reading them. Such a pass
	// runs when the set of disks changes.
	NamesOnly bool        `json:"names_only,omitempty"`
	Missing   int64       `json:"missing"`  // blocks that had no file
	Repaired  int64       `json:"repaired"` // corrupt and missing blocks that have since been fetched
	Disks     []ScrubDisk `json:"disks"`
}

// ScrubDisk is the result of a pass on one disk.
type ScrubDisk struct {
	Name    string `json:"name"`
	Checked int64  `json:"checked"` // blocks read and found intact
	Bytes   int64  `json:"bytes"`   // size of the checked blocks
	Corrupt int64  `json:"corrupt"`
	Unknown int64  `json:"unknown"` // files on the disk that the metadata store has no record of
	Removed int64  `json:"removed"` // unknown files that were removed
	Adopted int64  `json:"adopted"` // unknown files that were needed, and recorded as present
	Moved   int64  `json:"moved"`   // blocks moved to another disk
	Failed  string `json:"failed,omitempty"`
	// ReadErrors counts the blocks that the disk has failed to read.
	ReadErrors int64 `json:"read_errors,omitempty"`
}

// GetScrubStatus serves GET /v1/scrub.
func (h *Handler) GetScrubStatus(route.Request, route.NoBody) (ScrubStatus, error) {
	now, last := h.Blocks.ScrubStatus()
	out := ScrubStatus{Current: scrubPassOf(now), Last: scrubPassOf(last)}
	for _, d := range h.Blocks.Drains() {
		out.Drains = append(out.Drains, DiskDrain{Name: d.Name, State: string(d.State)})
	}
	return out, nil
}

// StartScrub serves POST /v1/scrub.
func (h *Handler) StartScrub(r route.Request, _ route.NoBody) (ScrubStatus, error) {
	h.Blocks.StartScrub()
	h.Tables.Repairer.StartScrub()
	if err := h.Losses.RestoreItemIndex(r.Ctx); err != nil {
		return ScrubStatus{}, fmt.Errorf("the scrub has started, but the K2V index may stay incomplete: %w", err)
	}
	return h.GetScrubStatus(r, nil)
}

func scrubPassOf(p repair.ScrubPass) *ScrubPass {
	if p.Began == 0 || len(p.Disks) == 0 { // no scrub has run yet
		return nil
	}
	out := &ScrubPass{
		Started:   time.UnixMilli(p.Began).UTC(),
		NamesOnly: p.Names,
		Missing:   p.Missing,
		Repaired:  p.Healed,
		Disks:     []ScrubDisk{},
	}
	if p.Ended != 0 {
		out.Ended = new(time.UnixMilli(p.Ended).UTC())
	}
	for _, d := range p.Disks {
		out.Disks = append(out.Disks, ScrubDisk{
			Name:       d.Name,
			Checked:    d.Checked,
			Bytes:      d.Bytes,
			Corrupt:    d.Bad - d.ReadErrors,
			ReadErrors: d.ReadErrors,
			Unknown:    d.Unknown,
			Removed:    d.Removed,
			Adopted:    d.Adopted,
			Moved:      d.Moved,
			Failed:     d.Failed,
		})
	}
	return out
}
