package check

import (
	"slices"
	"strings"
)

// flags judges the flags of a fresh view. Each flag of each message is a register, as keys are: it has the
// value of a change that no other one has superseded. Only a change whose server had synchronised supersedes
// others, since clocks may lie.
func (j *mailJudge) flags(i int) {
	view := j.ops[i]
	changes, first := map[uint32][]*MailOp{}, map[uint32]string{}
	for _, op := range j.ops {
		if op.Box != view.Box || op.Call > view.Return || op.Kind != MailStore && op.Kind != MailAdd {
			continue
		}
		for _, m := range op.Messages {
			if op.Kind == MailStore {
				changes[m.UID] = append(changes[m.UID], op)
			} else {
				first[m.UID] = m.Flags
			}
		}
	}
	for _, m := range view.Messages {
		was, known := first[m.UID]
		flags := strings.Fields(m.Flags + " " + was)
		for _, op := range changes[m.UID] {
			flags = slices.Concat(flags, op.Set, op.Clear)
		}
		for _, flag := range flags {
			on := hasFlag(m.Flags, flag)
			if !explains(changes[m.UID], view, flag, on, !known || hasFlag(was, flag) == on) {
				j.report(MailFlags, i, "%s shows UID %d with %s = %v", view.Who, m.UID, flag, on)
			}
		}
	}
}

func hasFlag(flags, flag string) bool { return slices.Contains(strings.Fields(flags), flag) }

// explains reports whether the changes of a message allow a view to show a value of a flag. initial says
// whether the message may have come with that value.
func explains(changes []*MailOp, view *MailOp, flag string, on, initial bool) bool {
	writes := func(op *MailOp, value bool) bool {
		return value && slices.Contains(op.Set, flag) || !value && slices.Contains(op.Clear, flag)
	}
	hides := func(op *MailOp) bool { return writes(op, !on) && op.acknowledgedBefore(view.Call) }
	if initial && !slices.ContainsFunc(changes, hides) {
		return true
	}
	return slices.ContainsFunc(changes, func(op *MailOp) bool {
		return writes(op, on) && !slices.ContainsFunc(changes, func(later *MailOp) bool {
			return hides(later) && later.Fresh && op.acknowledgedBefore(later.Call)
		})
	})
}

// conditions judges that at most one conditional change succeeds for a ModSeq of a message.
func (j *mailJudge) conditions() {
	type state struct {
		place
		modSeq uint64
	}
	winners := map[state]int{}
	for i, op := range j.ops {
		if !op.Conditional || op.Return == Forever {
			continue
		}
		for _, m := range op.Messages {
			s := state{place{op.Box, m.UID}, m.ModSeq}
			if other, ok := winners[s]; ok {
				j.report(MailFlags, i, "#%d also changed UID %d if its ModSeq was %d", other, m.UID, m.ModSeq)
			}
			winners[s] = i
		}
	}
}
