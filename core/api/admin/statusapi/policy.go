package statusapi

import (
	"slices"
	"time"

	"granary/core/service/health"
	"granary/core/store/bucket"
	"granary/core/store/table/merkle"
)

// policyWarningsMax limits each kind of warning about policies. The others appear once these are resolved.
const policyWarningsMax = 10

// policyWarnings returns a warning for each bucket policy that allows access to a deleted user, group, role or key.
func (h *Handler) policyWarnings() (list health.Warnings) {
	stale, err := h.Buckets.StaleStatements()
	list.AddIf(err != nil, "stale-policy", "", "cannot check the bucket policies: %v", err)
	for _, s := range stale[:min(len(stale), policyWarningsMax)] {
		state := "which has been deleted"
		if s.Inherited {
			state = "but was written for an earlier holder of that name"
		}
		list.Add("stale-policy", s.Bucket+" "+string(s.Principal), "the policy of bucket %s allows access to %s, %s: "+
			"review it with granary bucket policy %s, and set it again", s.Bucket, s.Principal.Describe(), state,
			s.Bucket)
	}
	return list
}

// conditionWarnings returns a warning for each stored policy with a condition key that its actions lack. Such policies
// are refused now, but an earlier version may have stored them, or a backup restored them.
func (h *Handler) conditionWarnings() health.Warnings {
	list, err := h.bucketConditionWarnings()
	list.AddIf(err != nil, "policy-condition", "buckets", "cannot check the bucket policies: %v", err)

	problems, err := h.Keys.MisplacedConditionKeys(policyWarningsMax)
	list.AddIf(err != nil, "policy-condition", "identities", "cannot check the identity policies: %v", err)
	for _, p := range problems {
		list.Add("policy-condition", p.ID.Describe(), misplacedKeyText, p.ID.Describe(), p.Problem)
	}
	return list
}

const misplacedKeyText = "the policy of %s may not do what was intended, because %s: correct or remove the " +
	"statement; see docs/reference/bucket-policies.md"

// policyScan is the result of reading all bucket policies. Alerts collect the warnings every few seconds, so a scan is
// repeated only after a bucket has changed, and less often the more buckets there are.
type policyScan struct {
	settings merkle.Digest // of the buckets, before the scan
	next     time.Duration // the earliest time for another scan, on the Env.Now clock
	warnings health.Warnings
}

const (
	policyScanPageSize = 1000
	// policyScanPause is the time between two scans, for each full page of buckets.
	policyScanPause = 10 * time.Second
)

func (h *Handler) bucketConditionWarnings() (health.Warnings, error) {
	settings, err := h.Buckets.SettingsDigest()
	if err != nil {
		return nil, err
	}
	if last := h.policyScan.Load(); last != nil && (last.settings == settings || h.Env.Now() < last.next) {
		return slices.Clone(last.warnings), nil
	}

	scan := &policyScan{settings: settings, next: h.Env.Now()}
	query := bucket.SearchQuery{Limit: h.Env.BatchLimit("policy scan page", policyScanPageSize)}
	for {
		page, err := h.Buckets.Search(query)
		if err != nil {
			return nil, err
		}
		for i := range page {
			subject, problem := "bucket "+page[i].Name, page[i].Policy.DescribeMisplacedKey()
			scan.warnings.AddIf(problem != "" && len(scan.warnings) < policyWarningsMax, "policy-condition", subject,
				misplacedKeyText, subject, problem)
		}
		if len(page) < query.Limit {
			break
		}
		query.From = page[len(page)-1].Name + "\x00"
		scan.next += policyScanPause
	}
	h.policyScan.Store(scan)
	return slices.Clone(scan.warnings), nil
}
