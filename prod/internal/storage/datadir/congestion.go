package datadir

import (
	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/prod/internal/config"
)

// checkCongestion returns a warning if the metadata disk is the bottleneck, and the disk state that tells other nodes
// of it.
func (st *Storage) checkCongestion() (list health.Warnings, state membership.DiskState) {
	if !st.kv.IsBottleneck() {
		return nil, 0
	}
	remedy := "Move the data directory to an SSD, and keep the blocks on the hard disk with data.block_dir"
	if st.kv.ExceedsMemory() {
		size, _ := st.kv.FileBytes()
		remedy += ", or add memory, because " + metadataName + " (" + config.Size(size).FormatRounded() +
			") does not fit into the page cache"
	}
	list.Add(health.Warning{
		Kind:   warning.MetadataDiskSlow,
		Title:  "the metadata disk is the bottleneck",
		Cause:  "Writes have to wait or fail with SlowDown, or this replica falls behind.",
		Remedy: remedy + ". See docs/reference/sizing.md.",
	})
	return list, membership.MetadataSlow
}
