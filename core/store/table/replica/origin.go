package replica

// Origin identifies the path by which a row reaches a replica. It determines the checks that precede the
// merge.
type Origin uint8

// The origins of rows.
const (
	// Coordinator marks a new write from the node that is serving the client's request.
	Coordinator Origin = iota
	// WriteBack marks a row that a monotonic read found on in-sync replicas and is writing back.
	WriteBack
	// ReadRepair marks a row that a non-monotonic read found to be missing or stale on this replica.
	ReadRepair
	// AntiEntropy marks a row that this replica pulled from an in-sync replica.
	AntiEntropy
	// Unsynced marks a row that this replica pulled from a replica that is not in sync.
	Unsynced
	// Bootstrap marks a row from the replica that this node is copying. The source is authoritative about deletions.
	Bootstrap
	// Outdated is like Bootstrap, but the source may not be in sync, and its GC watermark is below this replica's. It
	// may therefore still have rows whose tombstones were purged here.
	Outdated
	// Learned marks a row of a decided conditional write.
	Learned
	// Local marks a row written by a hook or a background job of this node.
	Local
)

// checksByOrigin lists the checks that a replica applies before it merges a row:
//
//   - valid: the timestamp is not ahead of the clocks, and the Validate hook accepts the row.
//   - closed: the row is newer than the closed timestamp.
//   - purged: the row is not a tombstone that this replica has already purged.
//   - collected: a row that is missing locally is newer than the GC watermark.
//   - whole: all dependents of the row are stored locally or arrive with it.
//
// In addition, the timestamps of any row from another node must not exceed hlc.Clock.Horizon.
var checksByOrigin = [...]struct{ valid, closed, purged, collected, whole bool }{
	Coordinator: {valid: true, closed: true},
	WriteBack:   {valid: true, closed: true},
	ReadRepair:  {closed: true, whole: true},
	AntiEntropy: {purged: true},
	Unsynced:    {closed: true},
	Bootstrap:   {},
	Outdated:    {collected: true},
	Learned:     {purged: true},
	Local:       {},
}
