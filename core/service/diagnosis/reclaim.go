package diagnosis

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/rt"
	"granary/core/s3/lifecycle"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
	"granary/core/store/bucket"
)

// reclaimWarnings explains, while a node is full, when deleted data frees its space and how to get that sooner. Every
// command that it names works on a full disk.
func (h *Service) reclaimWarnings(ctx context.Context, f nodeinfo.Process, c membership.Status) (list health.Warnings) {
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

	if hasVersions {
		list.Add(health.Warning{
			Kind:    warning.SpaceRetained,
			Subject: "versions",
			Title:   "deleted objects in versioned buckets keep their space",
			Cause:   "Deleting an object only hides its versions.",
			Remedy:  "In versioned buckets, also run `granary bucket delete-old-versions BUCKET`.",
		})
	}
	if hasTrash {
		list.Add(health.Warning{
			Kind:    warning.SpaceRetained,
			Subject: "trash",
			Title:   "files in the trash keep their space",
			Cause:   fmt.Sprintf("Deleted files stay in the trash of their place for %d days.", lifecycle.TrashDays),
			Remedy:  h.trashRemedy(ctx, buckets),
		})
	}
	if hasMail {
		list.Add(health.Warning{
			Kind:    warning.SpaceRetained,
			Subject: "mail",
			Title:   "deleted mail keeps its space",
			Cause: fmt.Sprintf("Expunged mail is kept for %s, and then until its user logs in.",
				formatRetention(time.Duration(f.Mail.KeepDeletedSeconds)*time.Second)),
			Remedy: "To remove deleted mail now, run `granary mail purge ADDRESS` with the user's password.",
		})
	}
	gc := h.Tables.GC()
	list.Add(health.Warning{
		Kind:    warning.SpaceRetained,
		Subject: "garbage",
		Title:   "deleted data does not free its space at once",
		Cause: fmt.Sprintf("The cluster must be running for %s of the waiting period.",
			formatRetention(gc.ReadMax)),
		Remedy: fmt.Sprintf("Deleted data frees its space after about %s, or later if the cluster is switched "+
			"off. To free it within minutes, run `granary gc --now --yes`.",
			formatRetention(gc.WriteMax+gc.ReadMax)),
	})
	return list
}

// The advice about the trash compares up to trashQueriesMax places, and waits trashQueryTimeout for their sizes.
const (
	trashQueriesMax   = 64
	trashQueryTimeout = 750 * time.Millisecond
)

// trashRemedy returns the advice about the trash, which names the largest one if any has files.
func (h *Service) trashRemedy(ctx context.Context, buckets []bucket.Bucket) string {
	places := slices.DeleteFunc(slices.Clone(buckets), func(b bucket.Bucket) bool { return !b.Trash })
	places = places[:min(len(places), trashQueriesMax)]
	ctx, cancel := h.Env.WithTimeout(ctx, trashQueryTimeout)
	defer cancel()
	sizes := make([]int64, len(places)) // an unknown size counts as 0
	_ = rt.Each(ctx, h.Env, "usage", trashQueriesMax, len(places), func(ctx context.Context, i int) error {
		if u, err := h.Usage.Usage(ctx, places[i].ID); err == nil && u.ChargesOf(&places[i]).HasAllowance {
			sizes[i] = u.ChargesOf(&places[i]).Trash
		}
		return nil
	})

	largest := slices.Max(sizes)
	if largest == 0 {
		return "If you delete files in a place, also run `granary place trash empty PLACE`."
	}
	return fmt.Sprintf("The largest trash holds %s. To delete its files for good, run `granary place trash empty %s`.",
		phrase.Size(largest), places[slices.Index(sizes, largest)].Name)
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
