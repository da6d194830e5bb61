package check

import (
	"fmt"
	"maps"
	"slices"
)

// ReplicaSnapshot is the content of one node's replica of a partition, or of the global tables. It maps the key of
// each row to a hash of the row with its dependents.
type ReplicaSnapshot struct {
	Partition string
	Node      string
	Rows      map[string]uint64
}

// ReplicasConverged checks that all replicas of each partition have identical rows and dependents. The cluster must
// have been healed and left idle long enough for anti-entropy to finish.
func ReplicasConverged(replicas []ReplicaSnapshot) []Violation {
	first := map[string]ReplicaSnapshot{}
	var all []Violation
	for _, r := range replicas {
		f, ok := first[r.Partition]
		if !ok {
			first[r.Partition] = r
			continue
		}
		if diff := describeReplicaDiff(f, r); diff != "" {
			all = append(all, Violation{
				Kind: Diverged,
				Op:   -1,
				By:   -1,
				Key:  "partition " + r.Partition,
				Text: fmt.Sprintf("%s and %s differ: %s", f.Node, r.Node, diff),
			})
		}
	}
	sortViolations(all)
	return all
}

// describeReplicaDiff returns the number of differing rows and an example, or "" if the replicas are equal.
func describeReplicaDiff(a, b ReplicaSnapshot) string {
	n, named := 0, ""
	for _, key := range slices.Sorted(maps.Keys(a.Rows)) {
		theirs, ok := b.Rows[key]
		switch {
		case !ok:
			n, named = n+1, fmt.Sprintf("%s lacks row %q", b.Node, key)
		case theirs != a.Rows[key]:
			n, named = n+1, fmt.Sprintf("row %q is not the same, or not with the same parts", key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(b.Rows)) {
		if _, ok := a.Rows[key]; !ok {
			n, named = n+1, fmt.Sprintf("%s lacks row %q", a.Node, key)
		}
	}
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("%d rows, for example %s", n, named)
}
