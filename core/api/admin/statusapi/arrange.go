package statusapi

import (
	"cmp"
	"slices"
	"strings"

	"granary/core/service/health"
)

var (
	diskFaultKinds = []string{"disk-failed", health.KindDiskHung, "disk-read-only", "disk-permissions"}
	partitionKinds = []string{"partitions-unavailable", "partitions-at-risk"}

	// criticalKinds lists the warnings that are always critical. Disks precede lost data, because the operator should
	// try to bring a disk back before giving anything up.
	criticalKinds = slices.Concat(diskFaultKinds, []string{"disk-unlisted", "disk-out-of-inodes", "disk-full",
		"rows-read-errors",
		"pack-unreadable", "metadata-damaged", "rows-lost", "blocks-unavailable", "objects-unreadable",
		"replicas-deadlocked", "replicas-merging", "restore-unfinished", "partitions-unavailable", "no-quorum",
		"node-key-shared", "future-timestamps", "rows-unsupported", "document-unsupported"})

	// rankedKinds orders the warnings of one severity. Any other kind, such as a risky setting, follows these.
	rankedKinds = slices.Concat([]string{"node-offline", "disk-read-errors"}, criticalKinds, []string{"request-delayed",
		"date-unconfirmed", "transfers-failing", "anti-entropy-failing", "partitions-at-risk", "rows-unreadable",
		"disk-corruption", "metadata-corruption", "gateway-offline", "node-nearly-full", "disk-nearly-full",
		"backup-bucket-shrunk", "backup-damaged", "backup-failed", "backup-job-failed", "backup-overdue",
		"backup-missing"})

	severities = []string{health.SeverityCritical, health.SeverityWarning, health.SeverityNote}
)

// symptomRule describes warnings that follow from another one, which is called the main warning.
type symptomRule struct {
	mains, symptoms []string // kinds
	// applies restricts the rule to some pairs, unless it is nil.
	applies func(main, symptom health.Warning) bool
	// copies selects the fields of the symptom that the main warning takes over.
	copies fieldSet
}

type fieldSet int

const (
	copyTitle fieldSet = 1 << iota
	copyCause
	copyRemedy
)

// symptomRules are applied in order, and the first one that matches a symptom wins.
var symptomRules = []symptomRule{
	// A failed disk.
	{diskFaultKinds, []string{health.KindBlocksUnconfirmed}, isAboutObserver, copyTitle},
	{diskFaultKinds, []string{"node-nearly-full"}, isFullForLackOfDisk, 0},
	{[]string{"disk-failed", health.KindDiskHung, "disk-permissions", "disk-unlisted"}, []string{"blocks-unavailable"},
		haveSameNode, copyTitle | copyRemedy},

	// A lack of space.
	{[]string{"disk-full", "disk-out-of-inodes"}, []string{"disk-full", "node-nearly-full", "disk-nearly-full"},
		haveSameNode, copyTitle | copyRemedy},
	{[]string{"node-nearly-full"}, []string{"disk-nearly-full"}, haveSameNode, copyTitle},
	{[]string{"disk-full"}, []string{"compaction-stalled", "compaction-paused"}, haveSameNode,
		copyTitle | copyCause | copyRemedy},
	{[]string{"disk-full", "disk-out-of-inodes", "node-nearly-full"}, []string{"space-retained"}, nil, copyRemedy},

	// Missing replicas.
	{[]string{"replicas-deadlocked", "replicas-merging"}, append([]string{"node-syncing"}, partitionKinds...), nil,
		copyTitle},
	{[]string{"node-offline"}, partitionKinds, nil, copyTitle},
	{[]string{"node-offline"}, []string{"no-quorum", "gc-stalled", "store-unconfirmed"}, nil, copyTitle | copyCause},
	{partitionKinds, []string{"partitions-at-risk", "node-syncing"}, nil, copyTitle},

	// Read errors, whose advice must come before any advice to replace or delete objects.
	{[]string{"rows-read-errors", "disk-read-errors"}, []string{"rows-unreadable"}, haveSameNode, copyTitle},
	{[]string{"rows-read-errors"}, []string{"disk-read-errors"}, haveSameNode, copyTitle},
	{[]string{"rows-read-errors", "disk-read-errors"}, []string{"blocks-unavailable", "objects-unreadable"}, nil,
		copyTitle | copyRemedy},

	// Damaged data.
	{[]string{"blocks-unavailable", "objects-unreadable"}, []string{"objects-unreadable"}, nil,
		copyTitle | copyCause | copyRemedy},
	{[]string{"metadata-damaged", "rows-lost", "metadata-corruption"},
		[]string{"rows-unreadable", "metadata-corruption"}, haveSameNode, copyTitle},

	// Backups and settings.
	{[]string{"backup-failed"}, []string{"backup-job-failed"}, nil, copyTitle | copyRemedy},
	{[]string{"backup-failed", "backup-job-failed"}, []string{"backup-missing"}, nil, copyTitle},
	{[]string{"backup-damaged"}, []string{"backup-check-failed"}, haveSameSubject, copyTitle | copyCause},
	{[]string{"plain-http"}, []string{"plain-http"}, haveSameNode, copyTitle},
}

func haveSameNode(main, symptom health.Warning) bool    { return main.Node == symptom.Node }
func haveSameSubject(main, symptom health.Warning) bool { return main.Subject == symptom.Subject }
func isAboutObserver(main, symptom health.Warning) bool { return main.Node == symptom.Subject }

func isFullForLackOfDisk(main, symptom health.Warning) bool {
	return main.Node == symptom.Node && symptom.Cause == missingDiskCause
}

// arrangeWarnings prepares a list for people: it merges the symptoms of each cause into one warning, and puts the
// worst warnings first. The symptoms stay in the list, with PartOf set. The result is never nil.
func arrangeWarnings(collected health.Warnings) health.Warnings {
	list := append(health.Warnings{}, collected...)
	for i, w := range list {
		if slices.Contains(criticalKinds, w.Kind) {
			list[i].Severity = health.SeverityCritical
		}
	}

	// The first sort lets the worst candidate become the main warning. The second is needed because a main warning
	// takes on the severity of its symptoms.
	slices.SortStableFunc(list, compareUrgency)
	for _, rule := range symptomRules {
		for i := range list {
			if list[i].PartOf == "" && slices.Contains(rule.mains, list[i].Kind) {
				rule.mergeSymptoms(&list[i], list)
			}
		}
	}
	slices.SortStableFunc(list, compareUrgency)
	return list
}

func compareUrgency(a, b health.Warning) int {
	return cmp.Or(rankIn(severities, a.Severity)-rankIn(severities, b.Severity),
		rankIn(rankedKinds, a.Kind)-rankIn(rankedKinds, b.Kind))
}

// rankIn returns the position of a name in order, or the position after the end if it is not listed.
func rankIn(order []string, name string) int {
	if i := slices.Index(order, name); i >= 0 {
		return i
	}
	return len(order)
}

// mergeSymptoms makes the matching warnings of the list part of main, which points into the list.
func (r symptomRule) mergeSymptoms(main *health.Warning, list health.Warnings) {
	for i := range list {
		symptom := &list[i]
		if symptom == main || symptom.PartOf != "" || !slices.Contains(r.symptoms, symptom.Kind) {
			continue
		}
		if r.applies != nil && !r.applies(*main, *symptom) {
			continue
		}

		symptom.PartOf = main.Key()
		if symptom.Severity == health.SeverityCritical {
			main.Severity = health.SeverityCritical
		}
		if r.copies&copyTitle != 0 {
			main.Cause += " " + health.Sentence(symptom.Title)
		}
		if r.copies&copyCause != 0 {
			main.Cause += " " + symptom.Cause
		}
		if r.copies&copyRemedy != 0 {
			main.Remedy = joinRemedies(main.Remedy, symptom)
		}
	}
}

// joinRemedies adds the advice of a symptom to a remedy, unless it says nothing new.
func joinRemedies(remedy string, symptom *health.Warning) string {
	switch {
	case symptom.Remedy == seeUsageRemedy || strings.Contains(remedy, symptom.Remedy):
		return remedy
	case remedy == seeUsageRemedy && symptom.Kind == "node-nearly-full":
		return symptom.Remedy
	}
	return remedy + "\n" + symptom.Remedy
}
