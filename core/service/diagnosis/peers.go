package diagnosis

import (
	"fmt"
	"slices"
	"strings"

	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/warning"
)

// askNodeRemedy is the advice for a fault whose details only the affected node knows.
const askNodeRemedy = "For details and advice, run `granary status` on that node."

// fullGatewayRemedy is the advice for another node that is full, but that deleting objects would not relieve.
const fullGatewayRemedy = "It has no partitions, so wait until their data has left it, or remove other files from " +
	"its disks."

// faultOfPeer returns the warning about a fault whose details only the affected node knows.
func faultOfPeer(kind, title, cause string) health.Warning {
	return health.Warning{
		Kind:   kind,
		Title:  title,
		Cause:  cause,
		Remedy: askNodeRemedy,
	}
}

// peerWarnings returns the warnings of another node. If it has not sent a current list, they are supplemented by those
// that its pings and its report reveal. survey is the zero value if there is none.
func peerWarnings(c membership.Status, n membership.NodeStatus, sent health.PeerWarnings, space *health.ClusterSpace,
	survey health.ClusterSurvey) (list health.Warnings) {
	for _, w := range sent.List {
		w = sanitizePeerWarning(w)
		switch {
		case w.Kind == warning.BlocksUnavailable && hasFailingTransfers(c, n.ID):
			// The peer has no survey, so it does not know that others fail to reach it. This is no evidence of a loss.
			list.Add(unavailableBlocksWarning("blocks", 0, false, true))
		case w.Kind == warning.DiskFull && w.Remedy == "" && n.Partitions == 0:
			w.Remedy = fullGatewayRemedy
			list.Add(w)
		default:
			list = append(list, w)
		}
		list[len(list)-1].NodeName = members.DisplayName(n)
	}

	inferred := slices.Concat(inferPeerWarnings(c, n, survey), SpaceWarnings(c, findNodeSpace(space, n.ID), nil))
	list = append(list, slices.DeleteFunc(inferred, func(w health.Warning) bool { return isSuperseded(w, sent) })...)
	return list.ObservedBy(n.ID.String())
}

// sanitizePeerWarning clears the fields that only the recipient of a warning may set, and limits its severity. A peer
// may raise that of the kind, but not lower it, because a warning that passes for a note would hide its symptoms. A
// kind that only a newer node knows absorbs nothing, so it may be a note.
//
// The title and the text are put on one line, because a second one could pass for a warning of this node. The cause and
// the remedy keep their lines, which are shown indented under the title.
func sanitizePeerWarning(w health.Warning) health.Warning {
	w.PartOf = ""
	w.CanAcknowledge, w.Acknowledged = false, false
	w.Title, w.Text = health.JoinLines(w.Title), health.JoinLines(w.Text)

	isNewerNote := w.Severity == warning.Note && !warning.IsDeclared(w.Kind)
	if w.Severity != warning.Critical && !isNewerNote {
		w.Severity = w.Spec().Severity
	}
	return w
}

// isSuperseded reports whether the list that a peer has sent makes an inferred warning redundant. The health goes by
// the state of the disks in the peer's pings, which can lag, so that state needs a warning even beside a current list.
func isSuperseded(inferred health.Warning, sent health.PeerWarnings) bool {
	switch inferred.Kind {
	case warning.DiskFull:
		return sent.List.HasKind(warning.DiskFull, warning.DiskOutOfInodes)
	case warning.DiskFailed, warning.DiskHung:
		return sent.List.HasKind(warning.DiskFailed, warning.DiskHung, warning.DiskReadOnly, warning.DiskPermissions,
			warning.FreeSpaceUnknown)
	}
	return sent.IsCurrent || sent.List.HasKind(inferred.Kind)
}

// inferPeerWarnings derives the most important warnings of another node from its pings and its report. Only nodes
// that are slow to respond, depend on this. Do not add new kinds here.
func inferPeerWarnings(c membership.Status, n membership.NodeStatus, survey health.ClusterSurvey) health.Warnings {
	if !n.Connected {
		return nil
	}
	name := members.DisplayName(n)
	list := slices.Concat(
		bugWarnings("node "+name, n.Panics, n.AssertionFailures),
		peerDiskWarnings(n, survey),
		describeFaults(name, survey.DataFaults(n.ID), survey.IsRechecking(n.ID), hasFailingTransfers(c, n.ID)),
	)

	if n.Disks&membership.DisksFull != 0 {
		w := health.Warning{
			Kind:  warning.DiskFull,
			Title: fmt.Sprintf("a disk of node %s is full", name),
			Cause: "The node rejects new data.",
		}
		if n.Partitions == 0 {
			w.Remedy = fullGatewayRemedy
		}
		list.Add(w)
	}
	if n.Disks&membership.MetadataSlow != 0 {
		list.Add(faultOfPeer(warning.MetadataDiskSlow,
			fmt.Sprintf("the metadata disk of node %s cannot keep up with the writes", name),
			"Writes are delayed, or that replica falls behind."))
	}
	if survey.CorruptBlocks(n.ID) > 0 {
		list.Add(faultOfPeer(warning.DiskCorruption, fmt.Sprintf("a disk of node %s has returned corrupt blocks", name),
			corruptionCause))
	}
	return list
}

// peerDiskWarnings returns the warnings about the failed disks of another node.
func peerDiskWarnings(n membership.NodeStatus, survey health.ClusterSurvey) (list health.Warnings) {
	if n.Disks&membership.DisksFailed == 0 {
		return nil
	}
	var paths []string
	for _, d := range survey.FailedDisks(n.ID) {
		if d.IsHung {
			list.Add(health.Warning{
				Kind:    warning.DiskHung,
				Subject: d.Path,
				Title:   fmt.Sprintf("the disk at %s on node %s does not respond", d.Path, members.DisplayName(n)),
				Cause:   "Requests to the disk neither finish nor fail.",
				Remedy:  hangRemedy,
			})
		} else {
			paths = append(paths, d.Path)
		}
	}
	cause := "The node cannot use all of its disks."
	if len(paths) > 0 {
		cause = "The fault affects " + strings.Join(paths, ", ") + "."
	}
	if len(paths) > 0 || len(list) == 0 {
		list.Add(faultOfPeer(warning.DiskFailed,
			fmt.Sprintf("a disk of node %s failed or is read-only", members.DisplayName(n)), cause))
	}
	return list
}

func describeFaults(node string, f health.DataFaults, isRechecking, transfersFail bool) (list health.Warnings) {
	if f.BlocksUnavailable {
		list.Add(unavailableBlocksWarning("node "+node+" reports that blocks", 0, isRechecking, transfersFail))
	}
	if f.ObjectsLost {
		list.Add(health.Warning{
			Kind:   warning.ObjectsUnreadable,
			Title:  fmt.Sprintf("node %s has found objects whose content is on no node", node),
			Cause:  lostObjectsCause,
			Remedy: lostObjectsRemedy,
		})
	}
	if f.RowsLost {
		list.Add(faultOfPeer(warning.RowsLost, fmt.Sprintf("some metadata of node %s is lost", node),
			"It is damaged, and no replica can repair it."))
	}
	if f.DiskReadErrors {
		list.Add(faultOfPeer(warning.DiskReadErrors, fmt.Sprintf("a disk of node %s has failed to read data", node),
			readErrorCause))
	}
	if f.RowsAwaitDisk {
		list.Add(faultOfPeer(warning.RowsReadErrors,
			fmt.Sprintf("some metadata of node %s is unavailable because of read errors", node), readErrorCause))
	} else if f.RowsUnreadable {
		list.Add(faultOfPeer(warning.RowsUnreadable, fmt.Sprintf("metadata rows of node %s are unreadable", node),
			"Its disk has returned damaged data or read errors."))
	}
	if f.RowsUnsupported {
		list.Add(faultOfPeer(warning.RowsUnsupported, fmt.Sprintf("node %s has rows in an unsupported format", node),
			"A newer version of granary may have written them."))
	}
	if f.MetadataDamaged {
		list.Add(faultOfPeer(warning.MetadataDamaged, fmt.Sprintf("the metadata store of node %s is damaged", node),
			"The node has found faults in it."))
	}
	return list
}
