package check

import (
	"testing"

	"granary/core/store/block/local"
)

func fragmentOf(data, position int) local.Holding {
	return local.Holding{Data: data, Position: position}
}

// blockHeldAs returns the state of a block whose coded references, records and files agree, on nodes a, b, ….
func blockHeldAs(files ...local.Holding) (s BlockState) {
	for i, f := range files {
		s.Nodes = append(s.Nodes, BlockOnNode{Node: string(rune('a' + i)), Referenced: true, Recorded: true,
			Record: f, Files: []local.Holding{f}})
	}
	return s
}

func TestBlockCheckers(t *testing.T) {
	f0, f1, f2 := fragmentOf(2, 0), fragmentOf(2, 1), fragmentOf(2, 2)
	changed := func(change func(a *BlockOnNode)) BlockState {
		s := blockHeldAs(f0, f1, f2)
		change(&s.Nodes[0])
		return s
	}
	for _, c := range []struct {
		name     string
		state    BlockState
		standard bool
		// the expected verdicts
		redundant, matches, placed bool
	}{
		{"all fragments", blockHeldAs(f0, f1, f2), false, true, true, true},
		{"fragments of a standard block", blockHeldAs(f0, f1, f2), true, false, true, true},
		{"two copies", blockHeldAs(fullCopy, fullCopy), true, true, true, false},
		{"two fragments", blockHeldAs(f0, f1), false, false, true, true},
		{"a copy and one fragment", blockHeldAs(fullCopy, f1), false, false, true, false},
		{"a copy and two fragments", blockHeldAs(fullCopy, f1, f2), false, true, true, false},
		{"a fragment twice", blockHeldAs(f0, f1, f1), false, false, true, false},
		{"two codes", blockHeldAs(f0, f1, fragmentOf(3, 2)), false, false, true, false},
		{"a node that is no replica", blockHeldAs(f0, f1, f2, f0), false, true, true, false},
		{"no reference", changed(func(a *BlockOnNode) { a.Referenced = false }), false, false, true, false},
		{"a standard reference", changed(func(a *BlockOnNode) { a.Standard = true }), false, true, true, false},
		{"no file", changed(func(a *BlockOnNode) { a.Files = nil }), false, false, false, false},
		{"a lost file", changed(func(a *BlockOnNode) { a.Files, a.Damaged = nil, true }), false, true, true, false},
		{"file before record", changed(func(a *BlockOnNode) { a.Record = fullCopy }), false, true, false, false},
		{"record before file", changed(func(a *BlockOnNode) { a.Files[0] = fullCopy }), false, true, true, false},
	} {
		expect := func(checker string, found []Violation, passes bool) {
			if (len(found) == 0) != passes {
				t.Errorf("%s: %s found %v, want passing=%v", c.name, checker, found, passes)
			}
		}
		expect("BlockRedundant", BlockRedundant(c.state, [][]string{{"a"}, {"b"}, {"c"}}, c.standard), c.redundant)
		expect("FilesMatchRecords", FilesMatchRecords(c.state), c.matches)
		expect("BlockPlaced", BlockPlaced(c.state, map[string]local.Holding{"a": f0, "b": f1, "c": f2}), c.placed)
	}
	if BlockRedundant(blockHeldAs(f0, f1, f2), [][]string{{"a", "b"}, {"c"}}, false) == nil {
		t.Error("two fragments in one failure domain pass as redundant")
	}
}
