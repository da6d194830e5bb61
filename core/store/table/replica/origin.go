package replica

// Origin is who brings a row to a replica.
type Origin uint8

// The origins of rows.
const (
	// Coordinator is the node that a client asked.
	Coordinator Origin = iota
	// WriteBack is a monotonic read, which found the row at replicas in sync.
	WriteBack
	// ReadRepair is any other read, which found that this replica lacks the row.
	ReadRepair
	// AntiEntropy is another replica in sync, which this one asked for its rows.
	AntiEntropy
	// Unsynced is another replica that is not in sync, which this one asked for its rows.
	Unsynced
	// Bootstrap is a replica in sync whose rows this node copies. It knows what is gone.
	Bootstrap
	// Learned is the end of a conditional write.
	Learned
	// Local is a hook or a job of this node.
	Local
)

// checks says what a replica checks before it merges a row:
//
//   - valid: the stamp is not ahead of the clocks, and Def.Validate accepts the row.
//   - closed: the row is newer than the closed timestamp.
//   - purged: the row is no tombstone that this replica has removed.
//   - whole: all parts of the row are here, or come with it.
//
// Whatever comes from another node must also have stamps up to hlc.Clock.Horizon.
var checks = [...]struct{ valid, closed, purged, whole bool }{
	//             valid, closed, purged, whole
	Coordinator: {true, true, false, false},
	WriteBack:   {true, true, false, false},
	ReadRepair:  {false, true, false, true},
	AntiEntropy: {false, false, true, false},
	Unsynced:    {false, true, false, false},
	Bootstrap:   {false, false, false, false},
	Learned:     {false, false, true, false},
	Local:       {false, false, false, false},
}
