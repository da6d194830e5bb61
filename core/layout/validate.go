package layout

import (
	"errors"
	"fmt"
	"slices"
)

// Validate checks every guarantee of a version except minimum movement, and is safe on untrusted input. It
// checks value ranges, the order of roles, that replicas are distinct storage nodes in enough zones, the node
// loads, the fragment positions, and the optimality of the partition size (by the two inequalities of
// Theorem 1). It works for versions produced by any Algorithm.
//
// Errors: ErrInvalid, listing all violations up to a limit.
// Cost: one pass over the table and a few dozen over the roles.
func (v *Version) Validate() error {
	faults := &violationList{number: v.Number}
	if v.Number == 0 || (v.Number == 1) != (v.Parent == Hash{}) {
		faults.add("number %d with parent %v: every version except the first must have a parent, and the first "+
			"must not", v.Number, v.Parent)
	}
	if v.Algorithm == 0 {
		faults.add("no algorithm number")
	}

	if err := v.Params.Validate(); err != nil {
		faults.add("%v", err)
		return faults.err()
	}

	v.validateRoles(faults)
	if want := v.Params.Partitions * v.Params.Replicas; len(v.Table) != want {
		faults.add("table of %d entries: want %d", len(v.Table), want)
	}
	for i, index := range v.Table {
		if int(index) >= len(v.Roles) || !v.Roles[index].IsStorageNode() {
			faults.add("table entry %d is role %d: want a storage node among the %d roles", i, index, len(v.Roles))
		}
	}

	// The remaining checks index the roles by the table's entries, which is safe only if nothing was wrong so
	// far.
	if faults.nonEmpty() {
		return faults.err()
	}

	c, err := newPlacementProblem(v.Roles, v.Params)
	if err != nil {
		faults.add("%v", err)
		return faults.err()
	}

	v.validateRows(c, faults)
	v.validatePositions(faults)
	v.validateSize(c, faults)
	return faults.err()
}

func (v *Version) validateRoles(faults *violationList) {
	if len(v.Roles) > NodesMax {
		faults.add("%d roles: want at most %d", len(v.Roles), NodesMax)
	}
	for i, r := range v.Roles {
		if err := r.Validate(); err != nil {
			faults.add("%v", err)
		}
		if i > 0 && v.Roles[i-1].Node.Compare(r.Node) >= 0 {
			faults.add("role %d, node %s: not above the previous role in node order", i, r.Node.Short())
		}
	}
}

func (v *Version) validateRows(c *placementProblem, faults *violationList) {
	roles := make([]Role, c.replicas)
	for p := range Partition(c.partitions) {
		row := v.ReplicaIndices(p)
		for i, index := range row {
			if i > 0 && row[i-1] >= index {
				faults.add("partition %d: replicas %v do not ascend", p, row)
			}
			roles[i] = v.Roles[index]
		}
		zones, regions := domainNames(roles)
		if len(zones) < c.minZones {
			faults.add("partition %d: in zones %q, want %d", p, zones, c.minZones)
		}
		if len(regions) < c.minRegions {
			faults.add("partition %d: in regions %q, want %d", p, regions, c.minRegions)
		}
	}
}

// validatePositions checks that each fragment of each partition has exactly one replica.
func (v *Version) validatePositions(faults *violationList) {
	want := 0
	if v.Params.HasCode() {
		want = len(v.Table)
	}
	if len(v.Positions) != want {
		faults.add("%d fragment positions: want %d", len(v.Positions), want)
		return
	}
	for p := range Partition(want / v.Params.Replicas) {
		row := v.positionsOf(p)
		for i, position := range row {
			if int(position) >= len(row) || slices.Contains(row[:i], position) {
				faults.add("partition %d: fragment positions %v: want each of 0 to %d once", p, row, len(row)-1)
				break
			}
		}
	}
}

func (v *Version) validateSize(c *placementProblem, faults *violationList) {
	byRole := v.PartitionCounts()
	loads := make([]int, len(c.index))
	for i, index := range c.index {
		loads[i] = byRole[index]
	}

	if size := c.sizeForLoads(loads); v.Size != size {
		faults.add("size %d: the loads allow %d", v.Size, size)
	}
	if int(v.Split) > log2(c.partitions) {
		faults.add("%d partitions that were doubled %d times", c.partitions, v.Split)
		return
	}

	v.validateSplit(faults)
	c.partitions >>= v.Split
	best := c.optimalSize()
	if least := minToleratedSize(best, v.Params.Tolerance) >> v.Split; v.Size < least {
		faults.add("size %d: want %d, the optimum is %d for %d partitions and the tolerance %d",
			v.Size, least, best, c.partitions, v.Params.Tolerance)
	}
}

// validateSplit checks that the halves of a split partition are on the same nodes.
func (v *Version) validateSplit(faults *violationList) {
	for p := range Partition(v.Params.Partitions) {
		if first := p >> v.Split << v.Split; !slices.Equal(v.ReplicaIndices(p), v.ReplicaIndices(first)) {
			faults.add("partition %d is on %v, but was split from the same partition as %d on %v", p,
				v.ReplicaIndices(p), first, v.ReplicaIndices(first))
		}
	}
}

// violationsMax limits the number of violations listed in one validation error.
const violationsMax = 20

// violationList collects the invariant violations found in a version.
type violationList struct {
	number  uint64
	errs    []error
	omitted int
}

func (l *violationList) add(format string, args ...any) {
	if len(l.errs) == violationsMax {
		l.omitted++
		return
	}
	msg := fmt.Sprintf(format, args...)
	l.errs = append(l.errs, fmt.Errorf("layout: version %d: %s: %w", l.number, msg, ErrInvalid))
}

func (l *violationList) nonEmpty() bool { return len(l.errs) > 0 }

func (l *violationList) err() error {
	if l.omitted > 0 {
		l.errs = append(l.errs, fmt.Errorf("and %d more", l.omitted))
	}
	return errors.Join(l.errs...)
}
