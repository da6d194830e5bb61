package plan

import (
	"fmt"

	"granary/core/layout"
)

// CheckCapacities returns a CapacityAboveDisks warning for each role whose capacity exceeds the size of the node's
// disks by more than a quarter. The margin allows for the overhead of file systems and for confusing TB with TiB. A
// capacity that is no higher than in the live layout has been accepted before, and causes no warning.
func (in *ReportInput) CheckCapacities(roles []layout.Role) (warnings []Notice) {
	for _, r := range roles {
		var before layout.Role
		if in.Previous != nil {
			before, _ = in.Previous.Role(r.Node)
		}
		if disks := in.DiskBytes[r.Node]; disks > 0 && r.Capacity > max(before.Capacity, disks+disks/4) {
			warnings = append(warnings, Notice{
				Code:    CapacityAboveDisks,
				Confirm: true,
				Text: fmt.Sprintf("the capacity of %s is %s, but its disks hold only %s, so it will be full long "+
					"before it reaches its capacity", in.nodeName(r.Node), formatBytes(r.Capacity), formatBytes(disks)),
				Remedy: "check the unit, and that all of its disks are mounted and listed in data.disks",
			})
		}
	}
	return warnings
}
