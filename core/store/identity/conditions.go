package identity

import "cmp"

// PolicyProblem describes a mistake in the policy or the limit of a user, group, role or access key.
type PolicyProblem struct {
	ID      KeyID
	Problem string
}

// MisplacedConditionKeys returns up to limit rows of this node's copy whose policy or limit would be refused if it
// were new; see policy.Policy.CheckConditionKeys.
//
// Cost: a scan of the access keys, which decodes only the rows with conditions.
func (s *Store) MisplacedConditionKeys(limit int) (found []PolicyProblem, err error) {
	for _, kind := range []Kind{KindGroup, KindRole, KindUser, KindAccessKey} {
		rows, err := s.keys.scanKeys(kind, `"Condition"`)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			k, _ := row.toKey(row.id)
			problem := cmp.Or(s.policies.LoadIdentity(k.Policy).DescribeMisplacedKey(),
				s.policies.LoadIdentity(k.Limit).DescribeMisplacedKey())
			if problem != "" && len(found) < limit {
				found = append(found, PolicyProblem{ID: k.ID, Problem: problem})
			}
		}
	}
	return found, nil
}
