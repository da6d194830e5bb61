package study

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// compareVariants computes the digests of the variants, and finds the variables that do not apply to each.
func (s *study) compareVariants() {
	for _, v := range s.variants {
		text, err := json.Marshal(v)
		s.accept(err, "")
		v.digest = sha256.Sum256(text)
	}
	for _, v := range s.variants {
		for k := range s.variables {
			siblings := s.listSiblings(v, k)
			differs := func(other *variant) bool { return other.digest != v.digest }
			isIgnored := len(siblings) > 1 && !slices.ContainsFunc(siblings, differs)
			v.ignores, v.repeats = append(v.ignores, isIgnored), append(v.repeats, isIgnored && siblings[0] != v)
		}
	}
}

// listSiblings returns the variants of v's system, including v, that differ from it only in the variable k.
func (s *study) listSiblings(v *variant, k int) []*variant {
	return slices.DeleteFunc(slices.Clone(s.variants), func(other *variant) bool {
		return other.System.Name != v.System.Name || !slices.Equal(other.values[:k], v.values[:k]) ||
			!slices.Equal(other.values[k+1:], v.values[k+1:])
	})
}

// affects reports whether the variable k changes the description of any variant.
func (s *study) affects(k int, describe func(*variant) string) bool {
	return slices.ContainsFunc(s.variants, func(v *variant) bool {
		return describe(v) != describe(s.listSiblings(v, k)[0])
	})
}

// findVariant returns the variant to which a row of the results belongs.
func (s *study) findVariant(row Row) *variant {
	return s.variants[slices.IndexFunc(s.variants, func(v *variant) bool {
		isOwn := func(value string, x variable) bool { return row[x.name] == value }
		return v.System.Name == row["system"] && slices.EqualFunc(v.values, s.variables, isOwn)
	})]
}

// nameVariant returns the name of a variant's system, with the values that apply to it.
func (s *study) nameVariant(v *variant) string {
	parts := []string{v.System.Name}
	for k, value := range v.values {
		if !v.ignores[k] {
			parts = append(parts, fmt.Sprint(s.variables[k].name, " ", value))
		}
	}
	return strings.Join(parts, ", ")
}

// checkComparison checks what concerns several variants.
func (s *study) checkComparison() {
	hasSchedule := slices.ContainsFunc(s.variants, func(v *variant) bool { return v.network.SchedulePeriod() > 0 })
	s.require(hasSchedule || s.lines["schedule_start"] == 0, "schedule_start",
		"schedule_start has no effect, because the topology has no schedule or trace")
	for _, v := range s.variants {
		isRival := func(other *variant) bool { return slices.Equal(other.values, v.values) }
		first := s.variants[slices.IndexFunc(s.variants, isRival)]
		for i, g := range v.Clients {
			if !slices.Equal(g.At, first.Clients[i].At) {
				s.warn("The systems %s and %s get different requests, because the group %s has clients at each of "+
					"their nodes. To compare them, set at.", first.System.Name, v.System.Name, g.Name)
			}
		}
	}
}
