package migration

import (
	"granary/core/lib/kv"
	"granary/core/rt"
)

// AssertReadFenced asserts, in a transaction that drops moved rows, that the store has read-fenced at least one step
// of the previous version, or serves no reads at all. It would otherwise report the dropped rows as absent.
func AssertReadFenced(env rt.Env, r kv.Reader) bool {
	g, _ := ReadGuard(r)
	isFenced := g.ReadFence >= g.Newest || g.ReadFenceStep > 0 || g.Replacement
	return env.Always(isFenced, "moved rows are dropped only behind a read fence")
}

// AssertFollows asserts that g keeps the fences of old, the previous guard of the same store and generation.
func (g Guard) AssertFollows(env rt.Env, old Guard) bool {
	keepsSteps := g.ReadFence >= old.Newest || g.ReadFenceStep >= old.ReadFenceStep
	return env.Always(g.Newest >= old.Newest, "a store never lowers its write fence") &&
		env.Always(g.ReadFence >= old.ReadFence && keepsSteps, "a store never lowers its read fence")
}
