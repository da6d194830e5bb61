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
		s.Nodes = append(s.Nodes, BlockOnNode{
			Node:       string(rune('a' + i)),
			Referenced: true,
			Recorded:   true,
			Record:     f,
			Files:      []local.Holding{f},
		})
	}
	return s
}

func TestBlockCheckers(t *testing.T) {
	f0 := fragmentOf(2, 0)
	f1 := fragmentOf(2, 1)
	f2 := fragmentOf(2, 2)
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
		{name: "all fragments", state: blockHeldAs(f0, f1, f2), redundant: true, matches: true, placed: true},
		{
			name:     "fragments of a standard block",
			state:    blockHeldAs(f0, f1, f2),
			standard: true,
			matches:  true,
			placed:   true,
		},
		{name: "two copies", state: blockHeldAs(fullCopy, fullCopy), standard: true, redundant: true, matches: true},
		{name: "two fragments", state: blockHeldAs(f0, f1), matches: true, placed: true},
		{name: "a copy and one fragment", state: blockHeldAs(fullCopy, f1), matches: true},
		{name: "a copy and two fragments", state: blockHeldAs(fullCopy, f1, f2), redundant: true, matches: true},
		{name: "a fragment twice", state: blockHeldAs(f0, f1, f1), matches: true},
		{name: "two codes", state: blockHeldAs(f0, f1, fragmentOf(3, 2)), matches: true},
		{name: "a node that is no replica", state: blockHeldAs(f0, f1, f2, f0), redundant: true, matches: true},
		{name: "no reference", state: changed(func(a *BlockOnNode) { a.Referenced = false }), matches: true},
		{
			name:      "a standard reference",
			state:     changed(func(a *BlockOnNode) { a.Standard = true }),
			redundant: true,
			matches:   true,
		},
		{name: "no file", state: changed(func(a *BlockOnNode) { a.Files = nil })},
		{
			name:      "a lost file",
			state:     changed(func(a *BlockOnNode) { a.Files, a.Damaged = nil, true }),
			redundant: true,
			matches:   true,
		},
		{name: "file before record", state: changed(func(a *BlockOnNode) { a.Record = fullCopy }), redundant: true},
		{
			name:      "record before file",
			state:     changed(func(a *BlockOnNode) { a.Files[0] = fullCopy }),
			redundant: true,
			matches:   true,
		},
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
