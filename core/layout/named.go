package layout

import (
	"github.com/zeebo/blake3"

	"granary/core/rt"
)

// namedPrefix is the number of leading bytes of a planned node's ID that are copied from its name.
const namedPrefix = 16

// NodeIDFromName returns an ID for a planned node, which has a name but no key yet. The ID begins with the name,
// so ties between planned nodes break by name. The remaining bytes come from the name's BLAKE3 hash.
func NodeIDFromName(name string) rt.NodeID {
	id := rt.NodeID(blake3.Sum256(append([]byte("granary node of this name\x00"), name...)))
	var begin [namedPrefix]byte
	copy(begin[:], name)
	copy(id[:], begin[:])
	return id
}
