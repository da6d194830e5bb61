package diagnosis

import (
	"cmp"
	"fmt"
	"time"

	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/verify"
	"granary/core/service/warning"
)

// Integrity reports the health of the stored replicas. It is the response of GET /v1/verify and part of
// Status.
type Integrity struct {
	// Degraded counts the partitions that currently have fewer complete replicas than configured.
	Degraded   int `json:"degraded_partitions"`
	Partitions int `json:"partitions"`
	// Text summarizes the replica counts for people. Verified gives the date and result of the last
	// verification.
	Text     string `json:"text"`
	Verified string `json:"verified"`
	// Last is the latest verification that finished on any node. Complete is the latest verification of all
	// data.
	Last     *verify.Report `json:"last,omitempty"`
	Complete *verify.Report `json:"last_complete,omitempty"`
	// Unresolved lists the verifications that found unreadable objects, until a later one has examined the same
	// buckets at least as thoroughly.
	Unresolved []*verify.Report `json:"unresolved,omitempty"`
	// Spot and Full are the responding node's latest spot check and full verification, which may still be
	// running.
	Spot *verify.Report `json:"spot_check,omitempty"`
	Full *verify.Report `json:"full,omitempty"`
}

// DescribeIntegrity summarizes the replicas of a survey, and the verifications.
func (h *Service) DescribeIntegrity(s health.ClusterSurvey) *Integrity {
	last, complete, err := h.Verifier.LatestReports()
	unresolved, failed := h.Verifier.UnresolvedReports()
	out := &Integrity{
		Degraded:   s.DegradedPartitions(),
		Text:       replicaHealthText(s),
		Last:       last,
		Complete:   complete,
		Unresolved: unresolved,
		Verified:   lastVerificationText(last, complete),
	}
	if err = cmp.Or(err, failed); err != nil { // must not fail the status request
		out.Verified = "unknown: " + err.Error()
	}
	for _, n := range s.ReplicaCountHistogram() {
		out.Partitions += n
	}
	out.Spot, out.Full = h.Verifier.LocalReports()
	return out
}

// unreadableWarnings returns a warning for each bucket, or for all of them, in which a verification found unreadable
// objects.
func (i *Integrity) unreadableWarnings() (list health.Warnings) {
	warned := map[string]bool{}
	for _, r := range i.Unresolved {
		where := ""
		if r.Bucket != "" {
			where = " of bucket " + r.Bucket
		}
		if !warned[r.Bucket] {
			list.Add(health.Warning{
				Kind:    warning.ObjectsUnreadable,
				Subject: r.Bucket,
				Variant: warning.VariantVerification,
				Title:   "a verification has found unreadable objects",
				Cause: fmt.Sprintf("On %s, %d of the objects%s had no intact, reachable replica.",
					r.Ended.Format(time.DateOnly), r.ObjectsWithFewerCopies(1), where),
				Remedy: lostObjectsRemedy,
			})
		}
		warned[r.Bucket] = true
	}
	return list
}

func replicaHealthText(s health.ClusterSurvey) string {
	counts, fewest := s.ReplicaCountHistogram(), 0
	wanted, degraded := len(counts)-1, s.DegradedPartitions()
	if degraded == 0 {
		return fmt.Sprintf("all %d partitions have %s", counts[wanted], FormatReplicas(wanted))
	}
	for counts[fewest] == 0 {
		fewest++
	}
	text := fmt.Sprintf("%d of %d partitions %s ", degraded, degraded+counts[wanted],
		phrase.Agree(int64(degraded), "has", "have"))
	if wanted == 1 {
		text += "no complete replica"
	} else {
		text += fmt.Sprintf("fewer than %s reachable; the worst have %s", FormatReplicas(wanted),
			FormatReplicas(fewest))
	}
	if names := members.NamesWhere(s.Status(), s.HasMissingBlocks); len(names) > 0 {
		text += "; blocks are missing on " + phrase.JoinNames(names)
	}
	if names := members.NamesWhere(s.Status(), s.HasUnconfirmedBlocks); len(names) > 0 {
		text += "; the blocks on " + phrase.JoinNames(names) + " do not count until the disks have been searched"
	}
	return text
}

// FormatReplicas formats a replica count for messages, for example "1 replica" or "3 replicas".
func FormatReplicas(n int) string {
	if n == 0 {
		return "no replica"
	}
	return phrase.Count(n, "replica")
}

func lastVerificationText(last, complete *verify.Report) string {
	if last == nil {
		return "never: run granary verify to read and compare the replicas"
	}
	result := func(r *verify.Report) string {
		return fmt.Sprintf("on %s: %s", r.Ended.Format(time.DateOnly), r.Verdict)
	}
	switch {
	case last.CoversAllData():
		return "all data " + result(last)
	case complete == nil:
		return "some data " + result(last) + "; all data: never"
	}
	return "some data " + result(last) + "; all data " + result(complete)
}
