package lifecycle

import (
	"fmt"
	"slices"
)

// TrashDays is the number of days for which a place with a trash keeps a version after its deletion or replacement.
const TrashDays = 30

// WithTrash returns the rules that apply in a place with a trash. The trash's own rule is the only one that expires
// noncurrent versions, because members could make a version match any other by changing its tags or its key.
func (r Rules) WithTrash() Rules {
	rules := slices.Clone(r)
	for i := range rules {
		rules[i].NoncurrentDays, rules[i].NoncurrentKept = 0, 0
	}
	return append(rules, Rule{ID: "trash", NoncurrentDays: TrashDays, Markers: true})
}

// CheckCompatibleWithTrash returns ErrInvalid if WithTrash would override one of the rules.
func (r Rules) CheckCompatibleWithTrash() error {
	for _, rule := range r {
		if rule.NoncurrentDays > 0 && !rule.Disabled {
			return fmt.Errorf("%w: rule %.40q expires noncurrent versions, which a trash keeps for %d days: a place "+
				"cannot have both", ErrInvalid, rule.ID, TrashDays)
		}
	}
	return nil
}
