package node

import (
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/codec"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// piggyback is the state that the node's pings carry.
type piggyback struct {
	Rows  []byte                 `cbor:"1,keyasint,omitempty"` // table.Tables Heartbeat; in answers only
	Store membership.Incarnation `cbor:"2,keyasint"`
	Disks membership.DiskState   `cbor:"3,keyasint,omitempty"`
}

// piggyback implements rpc.Hooks.
func (n *Node) piggyback(answer bool) []byte {
	state := piggyback{Store: n.cluster.Heartbeat(), Disks: n.cluster.Disks(n.env.Self())}
	if answer {
		state.Rows = n.tables.Heartbeat()
	}
	raw, err := codec.Marshal(state)
	if err != nil || len(raw) > rpc.PiggybackMax {
		rt.Break("piggybacked state of %d bytes cannot be sent: %v", len(raw), err)
	}
	return raw
}

// onPiggyback implements rpc.Hooks.
func (n *Node) onPiggyback(from rt.NodeID, raw []byte, asked time.Duration) {
	var said piggyback
	if codec.Unmarshal(raw, &said) != nil {
		return
	}
	n.cluster.OnHeartbeat(from, said.Store)
	n.cluster.NoteDisks(from, said.Disks)
	n.tables.OnHeartbeat(from, said.Rows, asked)
}
