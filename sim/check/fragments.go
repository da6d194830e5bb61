package check

import (
	"fmt"
	"slices"
	"strings"

	"granary/core/store/block"
	"granary/core/store/block/local"
)

// Violation kinds for the copies and fragments of blocks.
const (
	// NotRedundant means that an acknowledged block would not survive the loss of a failure domain.
	NotRedundant ViolationKind = "block is not redundant"
	// WrongFile means that a node's record of a block promises more, or something else, than its file holds.
	WrongFile ViolationKind = "file differs from its record"
	// Misplaced means that a node of an idle cluster holds more or less of a block than the layout assigns to it.
	Misplaced ViolationKind = "block is misplaced"
)

// BlockState describes what the disks and metadata stores of a cluster hold of one block.
type BlockState struct {
	Hash  block.Hash
	Nodes []BlockOnNode
}

// BlockOnNode describes what one node holds of a block.
type BlockOnNode struct {
	Node string
	// Referenced is set if the node has a live reference, and Standard if one of those is not coded.
	Referenced, Standard bool
	// Recorded is set if the node has a presence record, and Record is then its value.
	Recorded bool
	Record   local.Holding
	// Files lists the intact files, one per disk at most. A fragment is intact only if it has exactly the bytes
	// that encoding the block yields.
	Files []local.Holding
	// Damaged is set if a fault may have destroyed the node's file or rows of this block.
	Damaged bool
}

// fullCopy is the Holding of a whole block.
var fullCopy local.Holding

func describeHolding(h local.Holding) string {
	if h == fullCopy {
		return "copy"
	}
	return fmt.Sprintf("fragment %d (k=%d)", h.Position, h.Data)
}

// String describes the state on one line, omitting the nodes that hold nothing.
func (s BlockState) String() string {
	var all []string
	for _, n := range s.Nodes {
		var facts []string
		add := func(is bool, fact string) {
			if is {
				facts = append(facts, fact)
			}
		}
		add(n.Standard, "standard reference")
		add(n.Referenced && !n.Standard, "coded references")
		add(n.Recorded, "record of "+describeHolding(n.Record))
		for _, f := range n.Files {
			add(true, "file of "+describeHolding(f))
		}
		if add(n.Damaged && len(facts) > 0, "possibly damaged"); len(facts) > 0 {
			all = append(all, n.Node+": "+strings.Join(facts, ", "))
		}
	}
	return strings.Join(all, "; ")
}

func (s BlockState) newViolation(kind ViolationKind, format string, args ...any) Violation {
	return Violation{
		Kind: kind,
		Op:   -1,
		By:   -1,
		Text: fmt.Sprintf("block %v: %s [%v]", s.Hash, fmt.Sprintf(format, args...), s),
	}
}

// BlockRedundant checks that an acknowledged block survives the loss of any one of the given failure domains,
// which are lists of node names: the files on the other nodes that have a live reference must restore it. If
// standard is set, one of those files must be a full copy.
//
// If a fault has damaged some nodes, which must all lie in one failure domain, that loss has already happened.
// The block must then survive without those nodes.
func BlockRedundant(s BlockState, domains [][]string, standard bool) []Violation {
	var damaged []string
	for _, n := range s.Nodes {
		if n.Damaged {
			damaged = append(damaged, n.Node)
		}
	}
	if len(damaged) > 0 {
		domains = [][]string{damaged}
	}
	for _, lost := range domains {
		var files []local.Holding
		for _, n := range s.Nodes {
			if n.Referenced && !slices.Contains(lost, n.Node) {
				files = append(files, n.Files...)
			}
		}
		switch {
		case slices.Contains(files, fullCopy):
		case standard:
			return []Violation{s.newViolation(NotRedundant, "it is standard, and has no full copy without %v", lost)}
		case !enoughFragments(files):
			return []Violation{s.newViolation(NotRedundant, "it cannot be decoded without %v", lost)}
		}
	}
	return nil
}

// enoughFragments reports whether the files include k different fragments of a code with k data fragments.
func enoughFragments(files []local.Holding) bool {
	seen, perCode := map[local.Holding]bool{}, map[int]int{}
	for _, f := range files {
		if !seen[f] {
			seen[f] = true
			if perCode[f.Data]++; perCode[f.Data] == f.Data {
				return true
			}
		}
	}
	return false
}

// FilesMatchRecords checks that each undamaged node with a presence record has a full copy, or exactly the
// fragment that the record names.
func FilesMatchRecords(s BlockState) (all []Violation) {
	for _, n := range s.Nodes {
		if n.Recorded && !n.Damaged && !slices.Contains(n.Files, fullCopy) && !slices.Contains(n.Files, n.Record) {
			all = append(all, s.newViolation(WrongFile, "%s lacks the file that it has recorded", n.Node))
		}
	}
	return all
}

// BlockPlaced checks a block of a healed, idle cluster. assigned maps each replica to its fragment, or to the
// zero Holding if the layout has no code or the block is not worth coding. A replica with only coded references
// must hold exactly that fragment, and one with a standard reference a full copy. Other nodes must have neither
// a reference nor a record.
func BlockPlaced(s BlockState, assigned map[string]local.Holding) (all []Violation) {
	for _, n := range s.Nodes {
		want, isReplica := assigned[n.Node]
		if n.Standard {
			want = fullCopy
		}
		switch {
		case (!isReplica && n.Referenced) || (!n.Referenced && n.Recorded):
			all = append(all, s.newViolation(Misplaced, "%s should hold nothing", n.Node))
		case n.Referenced && !(n.Recorded && n.Record == want && slices.Equal(n.Files, []local.Holding{want})):
			all = append(all, s.newViolation(Misplaced, "%s should hold the %s", n.Node, describeHolding(want)))
		}
	}
	return all
}
