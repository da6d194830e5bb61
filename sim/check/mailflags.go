package check

import (
	"slices"
	"strings"
)

// checkFlags checks the flags in the fresh view at index i. Like an object key, each flag of each message is
// a regular register: its value must come from a change that has not been superseded. Because clocks may be
// wrong, only a change made by a freshly synchronized server supersedes others.
func (c *mailChecker) checkFlags(i int) {
	view := c.ops[i]
	changes, first := map[uint32][]*MailOp{}, map[uint32]string{}
	for _, op := range c.ops {
		if op.Box != view.Box || op.Call > view.Return || (op.Kind != MailStore && op.Kind != MailAdd) {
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
			if !flagValueAllowed(changes[m.UID], view, flag, on, !known || hasFlag(was, flag) == on) {
				c.addViolation(MailFlags, i, "%s shows UID %d with %s = %v", view.Who, m.UID, flag, on)
			}
		}
	}
}

func hasFlag(flags, flag string) bool { return slices.Contains(strings.Fields(flags), flag) }

// flagValueAllowed reports whether a message's flag changes allow view to show flag with the value on.
// initial is set if the message may have been added with that value.
func flagValueAllowed(changes []*MailOp, view *MailOp, flag string, on, initial bool) bool {
	writes := func(op *MailOp, value bool) bool {
		return (value && slices.Contains(op.Set, flag)) || (!value && slices.Contains(op.Clear, flag))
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

// checkConditionalStores checks that at most one conditional flag change succeeds per message and ModSeq.
func (c *mailChecker) checkConditionalStores() {
	type state struct {
		mailboxUID
		modSeq uint64
	}
	winners := map[state]int{}
	for i, op := range c.ops {
		if !op.Conditional || op.Return == Never {
			continue
		}
		for _, m := range op.Messages {
			s := state{mailboxUID{op.Box, m.UID}, m.ModSeq}
			if other, ok := winners[s]; ok {
				c.addViolation(MailFlags, i, "#%d also changed UID %d if its ModSeq was %d", other, m.UID, m.ModSeq)
			}
			winners[s] = i
		}
	}
}
