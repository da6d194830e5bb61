package layout

import (
	"encoding/binary"
	"math/bits"

	"github.com/zeebo/blake3"
)

const prefixBits = 16

// Prefix is the first 16 bits of the BLAKE3 hash of a partition key. The local storage key of every
// replicated row begins with it, regardless of the number of partitions.
type Prefix uint16

// PrefixOf returns the prefix of a partition key.
func PrefixOf(partitionKey []byte) Prefix {
	sum := blake3.Sum256(partitionKey)
	return Prefix(binary.BigEndian.Uint16(sum[:]))
}

// Partition is one of the equal ranges into which the hash space is divided, identified by the leading bits
// of a Prefix. Doubling the number of partitions splits partition p into 2p and 2p+1.
type Partition uint32

// PartitionOf returns the partition that contains prefix x. The partition count must be a power of two no
// larger than PartitionsMax.
func PartitionOf(x Prefix, partitions int) Partition {
	return Partition(x >> (prefixBits - log2(partitions)))
}

// Range returns the first and last prefix of p, given the total number of partitions.
func (p Partition) Range(partitions int) (first, last Prefix) {
	shift := prefixBits - log2(partitions)
	return Prefix(p << shift), Prefix((p+1)<<shift - 1)
}

func log2(powerOfTwo int) int { return bits.TrailingZeros(uint(powerOfTwo)) }
