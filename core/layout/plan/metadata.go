package plan

import (
	"fmt"
	"slices"

	"granary/core/layout"
)

// MetadataRoom is the space that a node has for further rows, in bytes.
type MetadataRoom struct {
	// Free is the space up to the point at which the node refuses small objects.
	Free uint64
	// Reserve is the further space that only a migration or a repair may use.
	Reserve uint64
}

// rowBytes returns the size of the rows of p, a partition of the new layout, or 0 if they were not measured.
func (in *ReportInput) rowBytes(p layout.Partition) uint64 {
	if len(in.RowBytes) == 0 {
		return 0
	}
	return in.RowBytes[p]
}

// checkMetadataRoom compares the rows that each node gains with its room for metadata. The rows that it loses do not
// count, because it keeps them until the migration has finished.
func (rb *reportBuilder) checkMetadataRoom() {
	const remedy = "free up space on the disk of its data directory, move that directory to a larger disk, or " +
		"delete small objects first"
	for i, c := range rb.nodeTable.members {
		room, isKnown := rb.in.MetadataRoom[c.id]
		if !isKnown || c.rowsIncoming <= room.Free {
			continue
		}
		text := fmt.Sprintf("%s would receive about %s of metadata and small objects, but has room for %s",
			rb.in.nodeName(c.id), formatBytes(c.rowsIncoming), formatBytes(room.Free))
		if rb.blocksMigration(i) {
			rb.Refusals = append(rb.Refusals, Notice{
				Code:   InsufficientSpace,
				Text:   text + ", so the migration could not finish",
				Remedy: remedy,
			})
		} else {
			rb.requireConfirmation(LowMetadataSpace, remedy, "%s", text)
		}
	}
}

// cannotCopyRows reports whether the rows that a member gains exceed even its reserve.
func (rb *reportBuilder) cannotCopyRows(member int) bool {
	c := &rb.nodeTable.members[member]
	room, isKnown := rb.in.MetadataRoom[c.id]
	return isKnown && c.rowsIncoming > room.Free+room.Reserve
}

// blocksMigration reports whether a member cannot copy its rows, and has a partition that lacks a write quorum without
// such members. A migration can finish without a minority of the replicas.
func (rb *reportBuilder) blocksMigration(member int) bool {
	if !rb.cannotCopyRows(member) {
		return false
	}
	return slices.ContainsFunc(rb.nodeTable.after, func(replicas []int) bool {
		if !slices.Contains(replicas, member) {
			return false
		}
		complete := slices.DeleteFunc(slices.Clone(replicas), rb.cannotCopyRows)
		return len(complete) < rb.Next.Params.WriteQuorum()
	})
}

// warnUnmeasuredMetadata names the nodes that gain or lose partitions, but have not reported their metadata.
func (rb *reportBuilder) warnUnmeasuredMetadata() {
	var names []string
	for _, c := range rb.nodeTable.members {
		isChanged := c.kept < max(c.oldLoad, c.newLoad)
		if isChanged && slices.Contains(rb.in.Unmeasured, c.id) {
			names = append(names, rb.in.nodeName(c.id))
		}
	}
	if len(names) > 0 {
		rb.addWarning(MetadataUnmeasured, "plan again in a minute",
			"the plan may overlook small objects or a full metadata disk, because there is no report from %s",
			formatNames(names))
	}
}
