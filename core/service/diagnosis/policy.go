package diagnosis

import (
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/s3/importstate"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/bucket"
	"granary/core/store/table/merkle"
)

// policyWarningsMax limits each kind of warning about policies. The others appear once these are resolved.
const policyWarningsMax = 10

// policyWarnings returns a warning for each bucket policy that allows access to a deleted user, group, role or key.
func (h *Service) policyWarnings() (list health.Warnings) {
	stale, err := h.Buckets.StaleStatements()
	list.AddReadError(warning.StalePolicy, "", "the bucket policies cannot be checked", err)
	for _, s := range stale[:min(len(stale), policyWarningsMax)] {
		state := "which has been deleted"
		if s.Inherited {
			state = "but was written for an earlier holder of that name"
		}
		list.Add(health.Warning{
			Kind:    warning.StalePolicy,
			Subject: s.Bucket + " " + string(s.Principal),
			Title:   fmt.Sprintf("the policy of bucket %s is out of date", s.Bucket),
			Cause:   fmt.Sprintf("It allows access to %s, %s.", s.Principal.Describe(), state),
			Remedy:  fmt.Sprintf("Review it with `granary bucket policy %s`, and set it again.", s.Bucket),
		})
	}
	return list
}

// conditionWarnings returns a warning for each stored policy with a condition key that its actions lack. Such policies
// are refused now, but an earlier version may have stored them, or a backup restored them.
func (h *Service) conditionWarnings() (list health.Warnings) {
	buckets, err := h.findBuckets(misplacedConditionKey)
	for _, b := range buckets {
		list.Add(misplacedKeyWarning("bucket "+b.Name, b.Policy.DescribeMisplacedKey()))
	}
	list.AddReadError(warning.PolicyCondition, "buckets", "the bucket policies cannot be checked", err)

	problems, err := h.Keys.MisplacedConditionKeys(policyWarningsMax)
	list.AddReadError(warning.PolicyCondition, "identities", "the identity policies cannot be checked", err)
	for _, p := range problems {
		list.Add(misplacedKeyWarning(p.ID.Describe(), p.Problem))
	}
	return list
}

func misplacedKeyWarning(subject, problem string) health.Warning {
	return health.Warning{
		Kind:    warning.PolicyCondition,
		Subject: subject,
		Title:   fmt.Sprintf("the policy of %s may not do what was intended", subject),
		Cause:   fmt.Sprintf("The reason is that %s.", problem),
		Remedy:  "Correct or remove the statement. See docs/reference/bucket-policies.md.",
	}
}

// policyScan is the result of reading all bucket policies. Alerts collect the warnings every few seconds, so a scan is
// repeated only after policyScanPause or, if there are few buckets, after one has changed.
type policyScan struct {
	settings merkle.Digest                // of the buckets, before the scan
	began    time.Duration                // on the Env.Now clock
	buckets  [bucketProblemCount][]string // at most policyWarningsMax for each problem
	needed   membership.Services          // for the content of the buckets
}

const (
	policyScanPageSize = 1000
	// With more than policyScanCheapMax buckets, a change does not repeat the scan.
	policyScanCheapMax = 50
	policyScanPause    = time.Hour
)

// bucketProblem is a reason for a warning that a policyScan looks for.
type bucketProblem int

const (
	misplacedConditionKey bucketProblem = iota
	exposedDestination                  // one that is reached without TLS
	runningImport
	bucketProblemCount
)

func (p bucketProblem) affects(b *bucket.Bucket) bool {
	switch p {
	case misplacedConditionKey:
		return b.Policy.DescribeMisplacedKey() != ""
	case exposedDestination:
		return slices.ContainsFunc(ListDestinationURLs(b), func(url string) bool { return FindExposedHost(url) != "" })
	}
	return importstate.IsRunning(b.Tags)
}

// findBuckets returns the buckets in which the last scan has found a problem. It reads them again, so that a correction
// ends the warning at once.
func (h *Service) findBuckets(p bucketProblem) (buckets []bucket.Bucket, err error) {
	scan, err := h.scanBuckets()
	if err != nil {
		return nil, err
	}
	for _, name := range scan.buckets[p] {
		found, err := h.Buckets.Search(bucket.SearchQuery{From: name, Limit: 1})
		if err != nil {
			return nil, err
		}
		if len(found) == 1 && found[0].Name == name && p.affects(&found[0]) {
			buckets = append(buckets, found[0])
		}
	}
	return buckets, nil
}

// importWarnings returns a note about each bucket whose import has not ended.
func (h *Service) importWarnings() (list health.Warnings) {
	buckets, _ := h.findBuckets(runningImport) // damaged metadata has its own warning
	for _, b := range buckets {
		list.Add(health.Warning{
			Kind:    warning.ImportRunning,
			Subject: b.Name,
			Title:   fmt.Sprintf("an import into bucket %s has not ended", b.Name),
			Cause:   "Until it does, the bucket refuses deletions that the import could undo.",
			Remedy: fmt.Sprintf("If its command has stopped, repeat it. To end the import as it is, run "+
				"`granary bucket end-import %s`.", b.Name),
		})
	}
	return list
}

// scanBuckets returns the last policyScan, which it repeats first if that is due.
func (h *Service) scanBuckets() (*policyScan, error) {
	settings, err := h.Buckets.SettingsDigest()
	if err != nil {
		return nil, err
	}
	count, err := h.Buckets.CountBuckets(bucket.Set{})
	if err != nil {
		return nil, err
	}
	last := h.policyScan.Load()
	isRecent := last != nil && h.Env.Now() < last.began+policyScanPause
	if isRecent && (last.settings == settings || count > policyScanCheapMax) {
		return last, nil
	}

	scan := &policyScan{settings: settings, began: h.Env.Now()}
	query := bucket.SearchQuery{Limit: h.Env.BatchLimit("policy scan page", policyScanPageSize)}
	for {
		page, err := h.Buckets.Search(query)
		if err != nil {
			return nil, err
		}
		for i := range page {
			for p := range bucketProblemCount {
				if len(scan.buckets[p]) < policyWarningsMax && p.affects(&page[i]) {
					scan.buckets[p] = append(scan.buckets[p], page[i].Name)
				}
			}
			needed, err := h.findNeededServices(&page[i])
			if err != nil {
				return nil, err
			}
			scan.needed |= needed
		}
		if len(page) < query.Limit {
			break
		}
		query.From = page[len(page)-1].Name + "\x00"
	}
	h.policyScan.Store(scan)
	return scan, nil
}
