package years

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"granary/core/lib/kv/keyspace"
)

// Report holds the measurements of a run.
type Report struct {
	years      []sample
	fortnights int // per year
}

// allowance is the growth of a quantity that is known and accepted.
type allowance struct{ perFortnight, perYear int64 }

var merkleNodes = recordName(string([]byte{keyspace.MerkleNode}))

// allowances lists everything that may grow. docs/how-to/disk-space.md has the same list for operators.
var allowances = map[quantity]allowance{
	// A bucket is deleted every fortnight. Its name and its ID stay.
	{"table bucket", records}:     {perFortnight: 1},
	{"table bucket", size}:        {perFortnight: 60},
	{"table write lock", records}: {perFortnight: 1},
	{"table write lock", size}:    {perFortnight: 60},
	{"paxos/bucket", records}:     {perFortnight: 1},
	{"paxos/bucket", size}:        {perFortnight: 160},

	// Each hash prefix in which something was deleted keeps its GC state. There are at most 65,536.
	{recordName(keyspace.GCState), records}: {perFortnight: 12},
	{recordName(keyspace.GCState), size}:    {perFortnight: 800},

	// A node is replaced every year. Its ID stays, and so do the decisions on layouts, and its counts in the K2V index.
	{recordName(keyspace.ClusterDocument), size}: {perYear: 600},
	{recordName(keyspace.LastHeard), records}:    {perYear: 1},
	{recordName(keyspace.LastHeard), size}:       {perYear: 400},
	{"paxos/layout", records}:                    {perYear: 1},
	{"paxos/layout", size}:                       {perYear: 2000},
	{"table k2v index", records}:                 {perYear: 1},
	{"table k2v index", size}:                    {perYear: 400},

	// The Merkle tree covers the rows that stay.
	{merkleNodes, records}: {perYear: 4},
	{merkleNodes, size}:    {perYear: 300},
}

// periodicJobs must finish a pass at least every other fortnight, in every year. The lifecycle job runs on only
// one node for each bucket, so the size of the versioned bucket checks it instead.
var periodicJobs = []string{"anti-entropy", "gc", "ref-gc", "row-scrub", "scrub"}

// limit returns the largest acceptable value of a quantity in the last year. The tolerances cover the variation between
// two equal years. In a full run, each is well below a leak of one element per fortnight.
func (r *Report) limit(q quantity) int64 {
	first, a := r.years[0][q], allowances[q]
	limit := first + int64(len(r.years)-1)*(a.perYear+int64(r.fortnights)*a.perFortnight)
	switch q.unit {
	case records:
		return limit + 1
	case size:
		return limit + first/20 + 150
	case memory:
		return limit + 48
	}
	return limit + first/10 + 4
}

func (r *Report) quantities() []quantity {
	all := sample{}
	for _, year := range r.years {
		maps.Copy(all, year)
	}
	return slices.SortedFunc(maps.Keys(all), func(a, b quantity) int {
		return cmp.Or(cmp.Compare(a.unit, b.unit), cmp.Compare(a.name, b.name))
	})
}

// Growth describes each way in which the last year is larger or busier than the first, and each periodic job that has
// fallen behind.
func (r *Report) Growth() (found []string) {
	for _, q := range r.quantities() {
		if last := r.years[len(r.years)-1][q]; q.unit != passes && last > r.limit(q) {
			found = append(found, fmt.Sprintf("%s (%s) grew from %d to %d, want at most %d", q.name, q.unit,
				r.years[0][q], last, r.limit(q)))
		}
	}
	for _, job := range periodicJobs {
		for i, q := 1, (quantity{job, passes}); i < len(r.years); i++ {
			if n := r.years[i][q] - r.years[i-1][q]; 2*n < int64(r.fortnights) {
				found = append(found, fmt.Sprintf("%s finished only %d passes in year %d", job, n, i+1))
			}
		}
	}
	return found
}

// String returns a table of the quantities that have changed, with a column for each year.
func (r *Report) String() string {
	var b strings.Builder
	constant := 0
	for _, q := range r.quantities() {
		if !slices.ContainsFunc(r.years, func(year sample) bool { return year[q] != r.years[0][q] }) {
			constant++
			continue
		}
		fmt.Fprintf(&b, "%-8s", q.unit)
		for _, year := range r.years {
			fmt.Fprintf(&b, " %8d", year[q])
		}
		fmt.Fprintf(&b, "  %s\n", q.name)
	}
	fmt.Fprintf(&b, "%d other quantities were the same in every year\n", constant)
	return b.String()
}
