package diagnosis

import (
	"context"
	"fmt"
	"strings"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/pause"
	"granary/core/service/warning"
)

// MergeLosses lists what a merge gives up.
const MergeLosses = "recent writes, deletions, revocations, legal holds and extensions of retention"

// CodedMergeCaveat returns the clause that follows a warning about a merge if the cluster uses erasure coding, and
// otherwise "".
func CodedMergeCaveat(c membership.Status) string {
	hasCode := func(l *layout.Version) bool { return l != nil && l.Params.Data > 1 }
	if !hasCode(c.Layout) && !hasCode(c.Before) {
		return ""
	}
	return "; recent erasure-coded objects may be lost even if a node still lists them, and hide their older " +
		"content: save that first with granary salvage, and find them afterwards with granary verify --full --wait"
}

// effectsMax is the number of buckets that the warning about a pause describes.
const effectsMax = 5

// rollbackWarnings returns the operator's next step if the replicas need a merge, or a recovery awaits confirmation.
func (h *Service) rollbackWarnings(ctx context.Context, c membership.Status) (list health.Warnings) {
	switch {
	case c.Removed:
	case c.Deadlocked && !h.Merger.IsApproved():
		list.Add(health.Warning{
			Kind:  warning.ReplicasDeadlocked,
			Title: "requests fail until the replicas are merged",
			Cause: "Too many nodes were rolled back or emptied for any of them to catch up from the others.",
			Remedy: fmt.Sprintf("Start all nodes, then run `granary node merge-replicas`, which keeps all "+
				"data that any node still has, although %s may be lost%s.", MergeLosses, CodedMergeCaveat(c)),
			Actions: []warning.Action{{Kind: warning.MergeReplicas, Command: "granary node merge-replicas"}},
		})
	case c.Deadlocked:
		list.Add(health.Warning{
			Kind:   warning.ReplicasMerging,
			Title:  "the replicas are being merged",
			Cause:  "Requests fail until the merge has finished.",
			Remedy: "Keep all nodes running. To see the progress, run `granary job list` on the syncing nodes.",
		})
	case h.Cluster.Origin().IsRestoring():
		list.Add(health.Warning{
			Kind:  warning.RestoreUnfinished,
			Title: "the cluster refuses clients until its backup is restored",
			Cause: "It was created from a backup, and the restore has not finished.",
			Remedy: "If the command that created the cluster has ended, run it again.\nTo do without the " +
				"missing data instead, which can expose deleted files, run `granary node confirm-recovery " +
				"--incomplete`.",
		})
	default:
		return h.pauseWarnings(ctx)
	}
	return list
}

// pauseWarnings reports a pause, and what ending it would destroy.
func (h *Service) pauseWarnings(ctx context.Context) (list health.Warnings) {
	causes, err := h.Pause.Causes()
	if err != nil || !causes.Any() {
		return nil // the status must work on a damaged node, whose corruption has its own warning
	}

	outcome := "the effects of resuming them are unknown"
	if effects, err := h.Pause.Preview(ctx, causes); err == nil {
		outcome = describeEffects(effects)
	}

	w := health.Warning{Kind: warning.RecoveryUnconfirmed}
	if causes.Merged {
		w = health.Warning{Kind: warning.MergeUnconfirmed}
	}
	if causes.FromBackup {
		w.Title = "lifecycle rules, bucket replication, event notifications and alerts are paused"
		w.Cause = fmt.Sprintf("They wait for your confirmation, because %v.", causes)
		w.Remedy = "If this is a rehearsal, do nothing. Otherwise repeat the revocations and legal holds since " +
			"the backup"
	} else {
		w.Title = "lifecycle rules and bucket replication are paused"
		w.Cause = fmt.Sprintf("They wait for your confirmation, because %v, so %s may have been lost.",
			causes, MergeLosses)
		w.Remedy = "Repeat the lost changes"
	}
	w.Cause += "\nAs things stand, " + outcome + "."
	w.Actions = []warning.Action{{Kind: warning.ConfirmRecovery, Command: "granary node confirm-recovery"}}
	w.Remedy += ", copy back any data that only a replication destination has, and then run " +
		w.Actions[0].Quoted() + "."
	list.Add(w)
	return list
}

// describeEffects summarizes the deletions and overwrites that would follow a confirmation.
func describeEffects(effects []pause.Effect) string {
	var parts []string
	affected, incomplete := 0, 0
	for _, e := range effects {
		if e.Incomplete {
			incomplete++
		}
		actions := describeEffect(e)
		if len(actions) == 0 {
			continue
		}
		affected++
		if affected <= effectsMax {
			parts = append(parts, fmt.Sprintf("in bucket %s, confirming would %s", e.Bucket,
				strings.Join(actions, ", and ")))
		}
	}

	if affected > effectsMax {
		parts = append(parts, "it would also affect "+phrase.Count(int64(affected-effectsMax), "other bucket"))
	}
	if incomplete > 0 {
		parts = append(parts, "confirming may delete or overwrite more, because "+
			phrase.Count(int64(incomplete), "bucket")+" could not be examined in full")
	}
	if len(parts) == 0 {
		return "confirming would delete or overwrite no object today"
	}
	return strings.Join(parts, "; ")
}

// describeEffect returns a verb phrase for each job that would destroy data in a bucket.
func describeEffect(e pause.Effect) (actions []string) {
	var due []string
	for _, kind := range []struct {
		count int64
		noun  string
	}{{e.Objects, "object"}, {e.Versions, "version"}, {e.Uploads, "upload"}} {
		if kind.count > 0 {
			due = append(due, phrase.Count(kind.count, "expired "+kind.noun))
		}
	}
	if len(due) > 0 {
		actions = append(actions, "delete "+phrase.JoinNames(due))
	}

	verb := "overwrite"
	if e.Deletions {
		verb = "overwrite or delete"
	}
	if e.AllKeys {
		actions = append(actions, verb+" any object that differs at its destination")
	} else if e.Changes > 0 {
		actions = append(actions, verb+" up to "+phrase.Count(e.Changes, "object")+" at its destination")
	}
	if e.Items {
		actions = append(actions, "overwrite or delete every K2V item that differs at its destination")
	}
	return actions
}
