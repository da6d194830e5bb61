package layout

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"granary/core/rt"
)

// NoCode is the name that [Params.WithCode] accepts for the absence of an erasure code.
const NoCode = "none"

// HasCode reports whether p has an erasure code.
func (p Params) HasCode() bool { return p.Data > 1 }

// Parity returns the number of parity fragments, m. It is meaningful only if p has a code.
func (p Params) Parity() int { return p.Replicas - p.Data }

// CodeName returns the erasure code in the form "k+m", or "" if there is none.
func (p Params) CodeName() string {
	if !p.HasCode() {
		return ""
	}
	return fmt.Sprintf("%d+%d", p.Data, p.Parity())
}

// WithCode returns p with the erasure code of the given name. "k+m" sets Data to k and Replicas to k + m.
// NoCode and "" remove the code and leave Replicas as it is.
//
// Errors: ErrParams unless k ≥ 2, 1 ≤ m ≤ k and k + m ≤ ReplicasMax.
func (p Params) WithCode(name string) (Params, error) {
	if name == NoCode || name == "" {
		p.Data = 0
		return p, nil
	}
	data, parity, _ := strings.Cut(name, "+")
	k, errData := strconv.ParseUint(data, 10, 8)
	m, errParity := strconv.ParseUint(parity, 10, 8)
	if errData != nil || errParity != nil || k < 2 || m < 1 || m > k || k+m > ReplicasMax {
		return p, fmt.Errorf("erasure code %.40q: want %q, or K+M such as \"2+1\", with at least 2 data fragments "+
			"(K), 1 to K parity fragments (M) and at most %d in total: %w", name, NoCode, ReplicasMax, ErrParams)
	}
	p.Data, p.Replicas = int(k), int(k+m)
	return p, nil
}

// ErasureCode describes how the replicas of one partition share an erasure-coded block. The block is cut into
// one fragment per replica, and any Data fragments restore it. The zero value means that the layout has no
// code.
type ErasureCode struct {
	// Data is the number of data fragments, k. It is 0 if there is no code, and otherwise at least 2.
	Data int
	// Holders lists all n replicas in node order, including those that are marked lost.
	Holders []FragmentHolder
}

// FragmentHolder is one replica of an erasure-coded partition.
type FragmentHolder struct {
	Node rt.NodeID
	// Position is the number of the fragment that the node stores, in [0, n).
	Position int
	// Domain identifies the node's failure domain within the partition. Failure domains are zones if no zone has
	// more than n - k of the replicas, and nodes otherwise.
	Domain int
}

// Enabled reports whether c is a code.
func (c ErasureCode) Enabled() bool { return c.Data > 1 }

// Position returns the number of the fragment that node stores. ok is false if there is no code, or if node is
// not a replica.
func (c ErasureCode) Position(node rt.NodeID) (position int, ok bool) {
	for _, h := range c.Holders {
		if h.Node == node {
			return h.Position, true
		}
	}
	return 0, false
}

// HasFragmentQuorum reports whether the nodes that satisfy has include a write quorum, and Data of them lie
// outside each failure domain. If each of these nodes stores its fragment or a full copy, the block survives the
// loss of any failure domain. It returns false if s has no code.
func (s QuorumSet) HasFragmentQuorum(has func(rt.NodeID) bool) bool {
	if !s.Code.Enabled() || !s.HasWriteQuorum(has) {
		return false
	}
	for _, failed := range s.Code.Holders {
		outside := 0
		for _, h := range s.Code.Holders {
			if h.Domain != failed.Domain && has(h.Node) {
				outside++
			}
		}
		if outside < s.Code.Data {
			return false
		}
	}
	return true
}

// ErasureCode returns the erasure code of a partition, or the zero value if the version has none.
func (v *Version) ErasureCode(p Partition) ErasureCode {
	if !v.Params.HasCode() {
		return ErasureCode{}
	}
	row, positions := v.ReplicaIndices(p), v.positionsOf(p)
	byZone := v.MaxReplicasPerZone(p) <= v.Params.Parity()
	code := ErasureCode{Data: v.Params.Data, Holders: make([]FragmentHolder, len(row))}
	for i, index := range row {
		role, domain := v.Roles[index], i
		if byZone {
			domain = slices.IndexFunc(row, func(other uint16) bool { return v.Roles[other].Zone == role.Zone })
		}
		code.Holders[i] = FragmentHolder{Node: role.Node, Position: int(positions[i]), Domain: domain}
	}
	return code
}

// MaxReplicasPerZone returns the largest number of the partition's replicas that are in one zone. Coded data
// survives the loss of any zone only if this is at most Params.Parity.
func (v *Version) MaxReplicasPerZone(p Partition) int {
	row, most := v.ReplicaIndices(p), 0
	for i, index := range row {
		count := 0
		for _, other := range row[i:] {
			if v.Roles[other].Zone == v.Roles[index].Zone {
				count++
			}
		}
		most = max(most, count)
	}
	return most
}

// positionsOf returns the positions of the partition's replicas, in the order of ReplicaIndices. The result
// aliases Positions.
func (v *Version) positionsOf(p Partition) []byte {
	n := v.Params.Replicas
	return v.Positions[int(p)*n : (int(p)+1)*n]
}

// assignPositions fills in Positions once Table is complete. A node keeps the position that it had in prev if
// that position still exists, so that its fragments stay valid. The other nodes take the free positions in
// ascending order. prev may be nil.
func (v *Version) assignPositions(prev *Version) {
	if !v.Params.HasCode() {
		return
	}
	v.Positions = make([]byte, len(v.Table))
	for p := range Partition(v.Params.Partitions) {
		var before ErasureCode
		if prev != nil {
			first, _ := p.Range(v.Params.Partitions)
			before = prev.ErasureCode(prev.PartitionOf(first))
		}

		row := v.positionsOf(p)
		var taken [ReplicasMax]bool
		var newcomers []int
		for i, node := range v.Replicas(p) {
			if position, ok := before.Position(node); ok && position < len(row) {
				row[i], taken[position] = byte(position), true
			} else {
				newcomers = append(newcomers, i)
			}
		}

		for _, i := range newcomers {
			free := slices.Index(taken[:], false)
			row[i], taken[free] = byte(free), true
		}
	}
}
