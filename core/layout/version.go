package layout

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/zeebo/blake3"

	"granary/core/lib/codec"
	"granary/core/rt"
)

// Algorithm is the revision of the placement algorithm that Assign implements. It must be incremented by
// every change that can produce a different table.
const Algorithm = 2

var kindVersion = codec.Register(0x10, 1, "layout version")

// Version is one numbered layout: the assignment of every partition to storage nodes. It is immutable once
// Assign returns it, and safe for concurrent use.
type Version struct {
	Number uint64 `cbor:"1,keyasint"` // starts at 1
	Parent Hash   `cbor:"2,keyasint"` // hash of version Number-1; zero for version 1
	Params Params `cbor:"3,keyasint"`
	Roles  []Role `cbor:"4,keyasint"` // sorted by Node; includes gateways
	// Size is the largest partition size, in bytes, at which every node can hold its partitions.
	Size uint64 `cbor:"5,keyasint"`
	// Table holds, for each partition, Params.Replicas indices into Roles in ascending order.
	Table Table `cbor:"6,keyasint"`
	// Algorithm is the revision of the placement algorithm that produced Table.
	Algorithm uint8 `cbor:"7,keyasint"`
	// Budget is the move budget passed to Rebalance, or zero if Assign produced Table.
	Budget uint32 `cbor:"8,keyasint,omitempty"`
	// Split is the number of times the partition count was doubled since Table was last optimized. Each run
	// of 2^Split consecutive partitions is on the same nodes, and Size is the optimum for the earlier
	// partition count divided by 2^Split.
	Split uint8 `cbor:"9,keyasint,omitempty"`
	// Positions holds, for each entry of Table, the number of the fragment that the replica stores. The positions
	// of a partition are a permutation of 0 to Params.Replicas-1. It is empty if there is no erasure code.
	Positions []byte `cbor:"10,keyasint,omitempty"`
}

// Table is the partition assignment: one row per partition, each with one index into Version.Roles per
// replica. It is encoded as a byte string of big-endian 16-bit indices.
type Table []uint16

// MarshalCBOR encodes the table as a byte string.
func (t Table) MarshalCBOR() ([]byte, error) {
	raw := make([]byte, 0, 2*len(t))
	for _, index := range t {
		raw = binary.BigEndian.AppendUint16(raw, index)
	}
	return codec.Marshal(raw)
}

// UnmarshalCBOR decodes the format written by MarshalCBOR.
func (t *Table) UnmarshalCBOR(data []byte) error {
	var raw []byte
	if err := codec.Unmarshal(data, &raw); err != nil {
		return err
	}
	if len(raw)%2 != 0 || len(raw) > 2*PartitionsMax*ReplicasMax {
		most := 2 * PartitionsMax * ReplicasMax
		return fmt.Errorf("layout: table of %d bytes: want an even number up to %d", len(raw), most)
	}
	*t = make(Table, len(raw)/2)
	for i := range *t {
		(*t)[i] = binary.BigEndian.Uint16(raw[2*i:])
	}
	return nil
}

// Hash returns the hash of v's encoding, which identifies v. It makes a pass over the table, so callers
// should cache the result.
func (v *Version) Hash() Hash {
	return blake3.Sum256(codec.MustMarshal(v))
}

// ReplicaIndices returns the partition's replicas as ascending indices into Roles. The result aliases Table.
func (v *Version) ReplicaIndices(p Partition) []uint16 {
	n := v.Params.Replicas
	return v.Table[int(p)*n : (int(p)+1)*n : (int(p)+1)*n]
}

// Replicas returns the nodes that store the partition, sorted by ID.
func (v *Version) Replicas(p Partition) []rt.NodeID {
	row := v.ReplicaIndices(p)
	nodes := make([]rt.NodeID, len(row))
	for i, index := range row {
		nodes[i] = v.Roles[index].Node
	}
	return nodes
}

// PartitionOf returns the partition that contains prefix x in this version.
func (v *Version) PartitionOf(x Prefix) Partition { return PartitionOf(x, v.Params.Partitions) }

// QuorumSet returns the replicas that store prefix x, with their quorum sizes and erasure code.
func (v *Version) QuorumSet(x Prefix) QuorumSet {
	p := v.PartitionOf(x)
	return QuorumSet{
		Version: v.Number,
		Nodes:   v.Replicas(p),
		Code:    v.ErasureCode(p),
		Write:   v.Params.WriteQuorum(),
		Read:    v.Params.ReadQuorum(),
	}
}

// Role returns the role of node; ok is false if it has none.
func (v *Version) Role(node rt.NodeID) (r Role, ok bool) {
	i, ok := slices.BinarySearchFunc(v.Roles, Role{Node: node}, compareRoles)
	if !ok {
		return Role{}, false
	}
	return v.Roles[i], true
}

// IsStorageNode reports whether node is a storage node in this version.
func (v *Version) IsStorageNode(node rt.NodeID) bool {
	r, _ := v.Role(node)
	return r.IsStorageNode()
}

// StorageNodes returns the nodes with non-zero capacity, sorted by ID. They are the voters for the global
// tables.
func (v *Version) StorageNodes() []rt.NodeID {
	var nodes []rt.NodeID
	for _, r := range v.Roles {
		if r.IsStorageNode() {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// Partitions returns the partitions that node stores, in ascending order. It makes a pass over the table.
func (v *Version) Partitions(node rt.NodeID) []Partition {
	var out []Partition
	for i, index := range v.Table {
		if v.Roles[index].Node == node {
			out = append(out, Partition(i/v.Params.Replicas))
		}
	}
	return out
}

// PartitionCounts returns the number of partitions that each node stores, in the order of Roles.
func (v *Version) PartitionCounts() []int {
	loads := make([]int, len(v.Roles))
	for _, index := range v.Table {
		loads[index]++
	}
	return loads
}

// UsableCapacity returns the layout's usable capacity in bytes, not counting replication.
func (v *Version) UsableCapacity() uint64 { return SaturatingMul(v.Size, uint64(v.Params.Partitions)) }

// CodedCapacity returns the usable capacity in bytes if all data is erasure-coded, or 0 if there is no code. A
// coded byte takes 1/k of the space of a replicated one on each replica, so the same table is optimal for both.
func (v *Version) CodedCapacity() uint64 {
	if !v.Params.HasCode() {
		return 0
	}
	return SaturatingMul(v.UsableCapacity(), uint64(v.Params.Data))
}

// CountMovesFrom returns the number of partition replicas that a migration from prev to v must copy, counted in
// partitions of v. If prev is nil, every replica counts.
func (v *Version) CountMovesFrom(prev *Version) int {
	moves := 0
	for p := range v.Params.Partitions {
		had := previousNodes(prev, p, v.Params.Partitions)
		for _, node := range v.Replicas(Partition(p)) {
			if !slices.Contains(had, node) {
				moves++
			}
		}
	}
	return moves
}

// previousNodes returns the nodes that hold partition p's data in prev, where partitions is the new partition
// count. If prev has more partitions, it uses the first one that p contains.
func previousNodes(prev *Version, p, partitions int) []rt.NodeID {
	if prev == nil {
		return nil
	}
	first, _ := Partition(p).Range(partitions)
	return prev.Replicas(prev.PartitionOf(first))
}

// VerifyByRecomputing recomputes v from prev (nil for the first version) and compares the result. A mismatch
// indicates a bug in the program that produced v or in this one. It need not stop the node, because data
// safety depends only on the properties that Validate checks.
//
// Errors: ErrInvalid on a mismatch. Verify returns nil if v was produced by a different Algorithm, since it
// cannot be recomputed.
func (v *Version) VerifyByRecomputing(prev *Version) error {
	if v.Algorithm != Algorithm {
		return nil
	}
	recomputed, err := v.recompute(prev)
	switch {
	case err != nil:
		return fmt.Errorf("layout: version %d: %w: %w", v.Number, ErrInvalid, err)
	case recomputed.Hash() != v.Hash():
		return fmt.Errorf("layout: version %d has hash %v, but algorithm %d computes %v from its roles: %w", v.Number,
			v.Hash(), Algorithm, recomputed.Hash(), ErrInvalid)
	}
	return nil
}

func (v *Version) recompute(prev *Version) (*Version, error) {
	if v.Budget > 0 && prev != nil {
		return Rebalance(prev, int(v.Budget))
	}
	return Assign(v.Roles, v.Params, prev)
}

// Seal encodes v for storage.
func (v *Version) Seal() ([]byte, error) { return codec.Seal(kindVersion, 1, v) }

// OpenVersion decodes and validates a version encoded by Seal.
//
// Errors: as for codec.Open; ErrInvalid.
func OpenVersion(data []byte) (*Version, error) {
	v, err := codec.Load[Version](data, kindVersion)
	if err != nil {
		return nil, err
	}
	if err := v.Validate(); err != nil {
		return nil, err
	}
	return &v, nil
}
