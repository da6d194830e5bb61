package check

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"github.com/anishathalye/porcupine"
)

// NotLinearizable means that no order of a key's operations explains its reads.
const NotLinearizable ViolationKind = "not linearizable"

// Linearizable checks that every key behaves as an atomic register: each operation takes effect at one instant
// between its call and its return, and each read returns the latest write. Consistency levels and listings are
// ignored. It returns one violation per key, ordered by operation, and the number of keys on which porcupine
// exhausted its budget. The budget is in model steps per key; 0 means BudgetDefault.
//
// A violation's Op is the first read that cannot be explained. By is the latest earlier read that it
// contradicts, or -1 if it contradicts the writes alone.
//
// Errors: the direct checker of [MonotonicReads] found a violation that porcupine did not, which indicates a
// bug in this package.
func Linearizable(h *History, budget int) (all []Violation, unknown int, err error) {
	b := newKeyedHistory(h)
	for _, key := range b.keys {
		r := b.registers[key]
		direct := b.checkIntervalConflicts(r)
		switch verdict := b.searchLinearization(r, budget); {
		case verdict == porcupine.Illegal:
			all = append(all, b.explainIllegal(r, budget))
		case verdict == porcupine.Ok && len(direct) > 0:
			err = fmt.Errorf("check: porcupine finds an order for %q, but: %v", key, direct[0])
		case len(direct) > 0:
			direct[0].Kind, direct[0].Picture = NotLinearizable, b.atomicPicture(r)
			all = append(all, direct[0])
		case verdict == porcupine.Unknown:
			unknown++
		}
	}
	sortViolations(all)
	return all, unknown, err
}

// explainIllegal finds a shortest run of reads, in order of their returns, that is not linearizable together
// with the writes of r. Removing reads never makes a history illegal, so both ends are found by bisection.
func (h *keyedHistory) explainIllegal(r *keyHistory, budget int) Violation {
	reads := slices.SortedFunc(slices.Values(r.observations),
		func(x, y keyObservation) int { return cmp.Compare(x.ret, y.ret) })
	illegal := func(first, last int) bool {
		part := &keyHistory{key: r.key, writes: r.writes, observations: reads[first : last+1]}
		return h.searchLinearization(part, budget) == porcupine.Illegal
	}
	last := sort.Search(len(reads)-1, func(i int) bool { return illegal(0, i) })
	first := sort.Search(last, func(i int) bool { return !illegal(i+1, last) })
	v := Violation{
		Kind:    NotLinearizable,
		Key:     r.key,
		Op:      reads[last].op,
		By:      -1,
		Picture: h.atomicPicture(r),
		Text:    "saw " + h.observationText(&reads[last]),
	}
	if first == last {
		v.Text += ", which no order of the writes explains"
	} else {
		v.By = reads[first].op
		v.Text += fmt.Sprintf(", although #%d saw %s", v.By, h.observationText(&reads[first]))
		if reads[first].value != 0 && reads[first].value == reads[last].value {
			v.Text += " before it was replaced"
		}
	}
	return v
}
