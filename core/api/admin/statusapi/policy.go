package statusapi

import "granary/core/service/health"

// policyWarningsMax limits the warnings about bucket policies. The others appear once these are resolved.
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
