package accessapi

import (
	"fmt"
	"strings"

	"granary/core/api/admin/route"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// listedPoliciesMax is the number of policies that the error of CheckReusedName lists.
const listedPoliciesMax = 10

// CheckReusedName asks for confirmation if k is about to take the name of a deleted principal, and a policy would pass
// that principal's access on to it. The store refuses every deleted name, so this only adds the policies that the
// operator should review first. It reads this node's copy, so the request must have caught up with a quorum. Only a
// reused name costs a scan of the buckets and groups.
//
// Errors: a *route.Error with route.CodeConfirmationRequired; store errors.
func (h *Handler) CheckReusedName(k identity.Key) error {
	reuse, err := h.findNameReuse(k)
	if err != nil {
		return err
	}
	holders := reuse.Policies
	if len(holders) == 0 {
		return nil
	}

	if more := len(holders) - listedPoliciesMax; more > 0 {
		holders = append(holders[:listedPoliciesMax], fmt.Sprintf("and %d more", more))
	}
	return route.ConfirmationRequired(
		fmt.Sprintf("the name %s was used before, and its new holder could inherit access through "+
			"NotPrincipal, aws:username or aws:userid in the policy of: %s", k.ID.Name(), strings.Join(holders, ", ")),
		"choose another name, or review those policies and the files under that name, and then run "+
			ReuseCommand(k.ID))
}

// NameReuse describes what a new user, group, role or access key would inherit from a deleted holder of its name.
type NameReuse struct {
	// Deleted is set if the name is free, but was used before.
	Deleted bool `json:"deleted"`
	// Policies names the buckets and groups whose policies would pass access on to the new holder.
	Policies []string `json:"policies,omitempty"`
}

// GetNameReuse serves GET /v1/identities/{id}/reuse.
func (h *Handler) GetNameReuse(r route.Request, _ route.NoBody) (NameReuse, error) {
	return h.findNameReuse(identity.Key{ID: identity.KeyID(r.HTTP.PathValue("id"))})
}

func (h *Handler) findNameReuse(k identity.Key) (reuse NameReuse, err error) {
	reuse.Deleted, err = h.Keys.IsDeletedName(k.ID)
	if err == nil && reuse.Deleted {
		reuse.Policies, err = h.findPoliciesFavoring(k)
	}
	return reuse, err
}

// findPoliciesFavoring returns the buckets and identities whose policies favor the name of k. All groups count, because
// k may join any of them later.
func (h *Handler) findPoliciesFavoring(k identity.Key) (holders []string, err error) {
	buckets, err := h.Buckets.LocalBuckets()
	if err != nil {
		return nil, err
	}
	for _, b := range buckets {
		if b.Policy.FavorsName(string(k.ID)) {
			holders = append(holders, "bucket "+b.Name)
		}
	}

	groups, err := h.Keys.Identities(identity.KindGroup)
	if err != nil {
		return nil, err
	}
	for _, holder := range append(groups, k) {
		if policy.ParseIdentityOrDenyAll(holder.Policy).FavorsName(string(k.ID)) {
			holders = append(holders, holder.Describe())
		}
	}
	return holders, nil
}

// ReuseCommand returns the command that creates a principal although its name was used before.
func ReuseCommand(id identity.KeyID) string {
	if id.Kind() == identity.KindAccessKey {
		return fmt.Sprintf("granary key import %s --reuse-name", id)
	}
	return fmt.Sprintf("granary %s create %s --reuse-name", id.Kind(), id.Name())
}
