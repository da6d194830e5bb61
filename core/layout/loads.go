package layout

import (
	"cmp"
	"container/heap"
	"math"
	"math/bits"

	"granary/core/rt"
)

// targetLoads returns the number of partitions that each storage node should hold, such that a table with
// these loads exists for the given partition size. Where the constraints leave a choice, loads are
// proportional to capacity. A node's capacity is capped at the size of all partitions together, since it
// holds each partition at most once.
func (pp *placementProblem) targetLoads(size uint64) []int {
	loads := make([]int, len(pp.capacity))
	inDomain := make([][]int, len(pp.levels))
	// per level: replicas that domains may still take beyond one of every partition
	repeats := make([]int, len(pp.levels))
	for i, l := range pp.levels {
		inDomain[i], repeats[i] = make([]int, l.count), (pp.replicas-l.minDomains)*pp.partitions
	}

	queue := loadQueue{loads: loads, weight: make([]uint64, len(pp.capacity))}
	for v, capacity := range pp.capacity {
		queue.weight[v] = min(capacity, SaturatingMul(uint64(pp.partitions), size))
		queue.nodes = append(queue.nodes, v)
	}

	// Hand out the replicas one at a time, each to the node at the top of the queue that can still take one.
	heap.Init(&queue)
	for left := pp.replicas * pp.partitions; left > 0; {
		if len(queue.nodes) == 0 {
			rt.Break("layout: size %d is feasible, but %d replicas have no node", size, left)
		}
		v := queue.nodes[0]
		full := loads[v] == pp.maxPartitions(v, size)
		for i, l := range pp.levels {
			full = full || (inDomain[i][l.domainOf[v]] >= pp.partitions && repeats[i] == 0)
		}
		if full {
			heap.Pop(&queue) // the node takes no further partitions
			continue
		}

		for i, l := range pp.levels {
			if inDomain[i][l.domainOf[v]] >= pp.partitions {
				repeats[i]--
			}
			inDomain[i][l.domainOf[v]]++
		}
		loads[v]++
		left--
		heap.Fix(&queue, 0)
	}
	return loads
}

// SaturatingMul returns a·b, or the maximum uint64 on overflow.
func SaturatingMul(a, b uint64) uint64 {
	hi, lo := bits.Mul64(a, b)
	if hi > 0 {
		return math.MaxUint64
	}
	return lo
}

// loadQueue is a heap of nodes ordered by (load+1)/weight, then by index. The first node receives the next
// partition.
type loadQueue struct {
	nodes  []int
	loads  []int
	weight []uint64
}

func (q *loadQueue) Len() int      { return len(q.nodes) }
func (q *loadQueue) Swap(i, j int) { q.nodes[i], q.nodes[j] = q.nodes[j], q.nodes[i] }
func (q *loadQueue) Push(x any)    { q.nodes = append(q.nodes, x.(int)) }
func (q *loadQueue) Pop() any {
	last := q.nodes[len(q.nodes)-1]
	q.nodes = q.nodes[:len(q.nodes)-1]
	return last
}

func (q *loadQueue) Less(i, j int) bool {
	a, b := q.nodes[i], q.nodes[j]
	ahi, alo := bits.Mul64(uint64(q.loads[a]+1), q.weight[b])
	bhi, blo := bits.Mul64(uint64(q.loads[b]+1), q.weight[a])
	return cmp.Or(cmp.Compare(ahi, bhi), cmp.Compare(alo, blo), a-b) < 0
}

// buildRowsRoundRobin assigns nodes to partitions so that each node gets its given load, by the construction
// of Theorem 1 in DESIGN.md. It lists each node once per replica, zone by zone, starting with the zones that
// can hold every partition, and distributes the list over the partitions in turn. It ignores regions.
func (pp *placementProblem) buildRowsRoundRobin(loads []int) [][]int {
	rows := make([][]int, pp.partitions)
	next := 0
	for _, big := range []bool{true, false} {
		for z, members := range pp.zones {
			var tokens []int
			for _, v := range members {
				for range loads[v] {
					tokens = append(tokens, v)
				}
			}

			if (len(tokens) >= pp.partitions) != big {
				continue
			}
			if len(tokens) <= pp.partitions {
				seed := splitmix(z)
				seed.shuffle(tokens)
			}

			for _, v := range tokens {
				rows[next] = append(rows[next], v)
				next = (next + 1) % pp.partitions
			}
		}
	}
	return rows
}
