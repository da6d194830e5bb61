package items

import "granary/sim/check"

// Session executes single operations on a few items of one partition key, for callers that choose each operation during
// the run. Its methods must be called from tasks of Config.Env, and calls may overlap.
type Session struct {
	*Workload
	seen []check.CausalContext // the last token that any call has received, by item
}

// StartSession starts a range poller, and returns a session for the given number of items. It ignores Config.Seed,
// Config.Steps and Config.Until.
func StartSession(c Config, items int) *Session {
	r := &runner{Config: c, partitionKeys: 1, sortKeys: items}
	return &Session{Workload: r.startPollers(), seen: make([]check.CausalContext, items)}
}

// Write is a write of a Session.
type Write struct {
	Value string // unique; empty for a deletion
	// Blind omits the token. Conditional requires that the item has no values beyond the token.
	Blind, Conditional bool
}

// Read reads an item through a node.
func (s *Session) Read(node, item int) {
	if got := s.r.readItem(node, 0, item, -1); got.At > 0 {
		s.seen[item] = got
	}
}

// Write writes an item through a node.
func (s *Session) Write(node, item int, w Write) {
	var from check.CausalContext
	if !w.Blind {
		from = s.seen[item]
	}
	if got := s.r.sendWrite(node, 0, item, from, w.Value, w.Conditional); got.Token != "" {
		s.seen[item] = got
	}
}
