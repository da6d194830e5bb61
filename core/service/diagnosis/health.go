package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/warning"
)

// The values of Health.State.
const (
	// Healthy means that all requests are served, and that all data has its full number of replicas.
	Healthy = "healthy"
	// Degraded means that all requests are served, but that a node or a disk is out of service, or that data
	// lacks replicas. It also covers failing transfers between nodes, which can fail the requests at those nodes.
	Degraded = "degraded"
	// Offline means that some or all requests fail.
	Offline = "offline"
	// Starting means that the responding node is still connecting to its peers, and cannot tell yet.
	Starting = "starting"
)

// The further values of Health.Verdict.
const (
	// Full means that only a lack of space makes requests fail.
	Full = "full"
	// DataUnavailable means that some data cannot be read, but that it may be on a node or disk that is out of service.
	DataUnavailable = "data-unavailable"
	// DataLost means that some data cannot be read, although all nodes and disks are in service.
	DataLost = "data-lost"
)

// Health summarizes the state of the cluster in one word, as the responding node sees it. It describes faults, not
// risks of the configuration: a single node without faults is healthy.
type Health struct {
	State string `json:"state"` // healthy, degraded, offline or starting
	// Verdict is the word to show to people. It equals State, with three exceptions. It is full if only a lack of
	// space makes requests fail. Unless requests fail for another reason, it is data-lost if some data cannot be read,
	// or data-unavailable if that data may be on a node or disk that is out of service.
	Verdict string `json:"verdict,omitempty"`
	// Reasons lists the faults, the most serious first. It is absent in a healthy cluster.
	Reasons []string `json:"reasons,omitempty"`
}

// healthFacts holds the inputs of the health that a Status has only as text for people.
type healthFacts struct {
	disks map[string]membership.DiskState // by Node.ID
	// hasDateJumped is set if the node refuses requests until its clock is corrected or its date is confirmed.
	hasDateJumped bool
	// isRemoved is set if the node knows of its removal, and isRefused if it lacks a quorum while members refuse it.
	isRemoved, isRefused bool
}

func (f healthFacts) hasFailedDisk(n Node) bool { return f.disks[n.ID]&membership.DisksFailed != 0 }

func (f healthFacts) isOnlyFull(n Node) bool { return f.disks[n.ID].Full() && !f.hasFailedDisk(n) }

// summarizeHealth derives the health from the other fields of a status.
func summarizeHealth(s Report, facts healthFacts) Health {
	// The members refuse a removed node, so it knows nothing about their health.
	if facts.isRemoved || facts.isRefused {
		reason := "this node has been removed from the cluster"
		if !facts.isRemoved {
			reason = "other nodes refuse this node, which has probably been removed or replaced"
		}
		return Health{State: Offline, Verdict: Offline, Reasons: []string{reason}}
	}

	tolerance := cmp.Or(s.FaultTolerance, &FaultTolerance{Survives: "unknown"})
	if tolerance.Survives == "" {
		return Health{
			State:   Starting,
			Verdict: Starting,
			Reasons: []string{"this node is still connecting to its peers"},
		}
	}

	var reasons []string
	add := func(cond bool, format string, args ...any) {
		if cond {
			reasons = append(reasons, fmt.Sprintf(format, args...))
		}
	}
	add(!s.Ready, "this node does not serve S3")
	add(s.Restore != nil, "a backup is being restored")
	onlyWritesFail := len(reasons) == 0 && tolerance.ReadsWork
	add(onlyWritesFail, "writes are failing, but reads still work")
	add(tolerance.Stopped && !onlyWritesFail, "requests are failing")
	add(facts.hasDateJumped, "the date has jumped")
	state := Degraded
	if len(reasons) > 0 {
		state = Offline
	}

	// The remaining faults degrade the cluster, but do not make it offline.
	reasons = append(reasons, listFaults(s.Warnings)...)

	addNodes := func(one, many string, match func(Node) bool) {
		var names []string
		for _, n := range s.Nodes {
			if !n.Removed && match(n) {
				names = append(names, cmp.Or(n.Name, n.ID[:min(len(n.ID), 8)]))
			}
		}
		add(len(names) == 1, "node %s %s", phrase.JoinNames(names), one)
		add(len(names) > 1, "nodes %s %s", phrase.JoinNames(names), many)
	}
	// A node without partitions holds no data, so its absence costs the cluster nothing.
	addNodes("is offline", "are offline",
		func(n Node) bool { return n.Partitions > 0 && !n.Connected && !n.Lost && !n.TooOld })
	addNodes("runs a version that is too old", "run a version that is too old",
		func(n Node) bool { return n.Partitions > 0 && n.TooOld })
	addNodes("cannot exchange data with some peers", "cannot exchange data with some peers",
		func(n Node) bool { return n.TransfersFailing })
	addNodes("is marked lost", "are marked lost", func(n Node) bool { return n.Partitions > 0 && n.Lost })
	addNodes("has a failed disk", "have failed disks",
		func(n Node) bool { return n.Connected && facts.hasFailedDisk(n) })
	addNodes("is full", "are full", func(n Node) bool {
		mayReceiveData := n.Partitions > 0 || (s.Cluster != nil && s.Cluster.Migration != nil)
		return mayReceiveData && n.Connected && facts.isOnlyFull(n)
	})
	if i := s.Integrity; i != nil {
		add(i.Degraded > 0, "%d of %d partitions %s a replica", i.Degraded, i.Partitions,
			phrase.Agree(int64(i.Degraded), "lacks", "lack"))
	}

	if len(reasons) == 0 {
		state = Healthy
	}
	verdict := state
	if onlyWritesFail && lacksOnlySpace(s.Nodes, facts) {
		verdict = Full
	}
	if verdict != Offline {
		verdict = cmp.Or(judgeUnreadableData(s, facts), verdict)
	}
	return Health{State: state, Verdict: verdict, Reasons: reasons}
}

// listFaults returns the reasons for which the warnings degrade the cluster, each once.
func listFaults(list health.Warnings) (reasons []string) {
	hasVariant := func(variant string) bool {
		return slices.ContainsFunc(list, func(w health.Warning) bool { return w.Variant == variant })
	}
	for _, w := range list {
		// Where a harmless explanation exists, the health must not claim damage.
		reason := w.Spec().Fault
		switch {
		case w.Kind == warning.BlocksUnavailable && hasVariant(warning.VariantTransfersFailing):
			reason = "a node cannot fetch some blocks"
		case w.Variant == warning.VariantRechecking: // it explains nothing about the findings of other nodes
			reason = "the blocks of some objects are being checked"
		case w.Kind == warning.RowsUnreadable && list.HasKind(warning.DiskReadErrors):
			reason = warning.Lookup(warning.RowsReadErrors).Fault
		}
		if reason != "" && !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
	}
	return reasons
}

// judgeUnreadableData returns DataLost, DataUnavailable, or "" if no data is known to be unreadable. Data counts as
// lost only if nothing else explains it.
func judgeUnreadableData(s Report, facts healthFacts) string {
	var isUnreadable, isConfirmed bool
	for _, w := range s.Warnings {
		if w.Spec().IsDataLoss && w.Variant != warning.VariantRechecking {
			isUnreadable = true
			isConfirmed = isConfirmed || w.Variant == ""
		}
	}
	if !isUnreadable {
		return ""
	}

	mayHideData := func(n Node) bool {
		isOutOfService := !n.Connected || n.TransfersFailing || facts.hasFailedDisk(n)
		return (n.Partitions > 0 || n.Draining) && !n.Lost && isOutOfService
	}
	mayReturn := slices.ContainsFunc(s.Nodes, mayHideData) || s.Warnings.HasKind(warning.DiskReadErrors,
		warning.RowsReadErrors, warning.DiskUnlisted, warning.DiskUnion, warning.PackUnreadable,
		warning.NodeStillNeeded)
	if isConfirmed && !mayReturn {
		return DataLost
	}
	return DataUnavailable
}

// lacksOnlySpace reports whether a node is full, and no node with data is offline or has a failed disk.
func lacksOnlySpace(nodes []Node, facts healthFacts) bool {
	isBroken := func(n Node) bool { return n.Partitions > 0 && (!n.Connected || facts.hasFailedDisk(n)) }
	return slices.ContainsFunc(nodes, facts.isOnlyFull) && !slices.ContainsFunc(nodes, isBroken)
}
