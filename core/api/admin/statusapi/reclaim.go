package statusapi

import (
	"fmt"
	"slices"
	"time"

	"granary/core/api/admin/nodeinfo"
	"granary/core/cluster/membership"
	"granary/core/s3/lifecycle"
	"granary/core/service/health"
	"granary/core/store/bucket"
)

// reclaimWarnings explains, while a node is full, when deleted data frees its space and how to get that sooner. Every
// command that it names works on a full disk.
func (h *Handler) reclaimWarnings(f nodeinfo.Process, c membership.Status) (list health.Warnings) {
	isFull := func(n membership.NodeStatus) bool { return n.Connected && n.Disks.Full() }
	if !f.DiskState().Full() && !slices.ContainsFunc(c.Nodes, isFull) {
		return nil
	}

	buckets, _ := h.Buckets.LocalBuckets() // the total usage reports this error
	var hasTrash, hasVersions, hasMail bool
	for _, b := range buckets {
		hasTrash = hasTrash || b.Trash
		hasVersions = hasVersions || (!b.Trash && b.Versioning != bucket.Unversioned)
		hasMail = hasMail || b.Owner == h.MailKey
	}

	list.AddIf(hasVersions, "space-retained", "versions", "deleted objects in versioned buckets keep their space: "+
		"delete their versions too, by version ID or with a lifecycle rule")
	list.AddIf(hasTrash, "space-retained", "trash", "deleted files stay in the trash of their place for %d days: to "+
		"remove them now, run granary place trash empty PLACE --yes", lifecycle.TrashDays)
	list.AddIf(hasMail, "space-retained", "mail", "expunged mail is kept for %s, and then until its user logs in: "+
		"to remove it now, run granary mail purge ADDRESS --yes with the user's password",
		formatRetention(time.Duration(f.Mail.KeepDeletedSeconds)*time.Second))
	gc := h.Tables.GC()
	list.Add("space-retained", "garbage", "removed data frees its space after about %s, of which the cluster must "+
		"be running for %s: to free it within minutes, run granary gc --now --yes",
		formatRetention(gc.WriteMax+gc.ReadMax), formatRetention(gc.ReadMax))
	return list
}

// formatRetention rounds a period up to hours or days.
func formatRetention(d time.Duration) string {
	switch hours := int64((d + time.Hour - 1) / time.Hour); {
	case hours <= 1:
		return "an hour"
	case hours < 72:
		return fmt.Sprintf("%d hours", hours)
	default:
		return fmt.Sprintf("%d days", (hours+23)/24)
	}
}
