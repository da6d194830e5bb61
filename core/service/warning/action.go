package warning

// Action is a remedy of a warning, in a form for programs. The warning's text has its conditions and its caveats.
type Action struct {
	// Kind is a stable code, such as "remove-node".
	Kind string `json:"kind"`
	// Node is the ID of the node to which it applies. It is absent if that is the cluster.
	Node string `json:"node,omitempty"`
	// Command is the command with which it begins. It is absent if it begins by hand.
	Command string `json:"command,omitempty"`
	// Zones lists the zones that each need a new node.
	Zones []string `json:"zones,omitempty"`
	// Capacity is the capacity that Node should get. It is absent if that need not change, or is unknown.
	Capacity int64 `json:"capacity_bytes,omitempty"`
}

// Quoted returns the command as it appears in a remedy.
func (a Action) Quoted() string { return "`" + a.Command + "`" }

// The kinds of actions.
const (
	AcceptLoss      = "accept-loss" // helps only if it is done for all the nodes for which a warning lists it
	AddDisk         = "add-disk"    // also raises the capacity
	AddNode         = "add-node"
	ApplyLayout     = "apply-layout"
	ConfirmRecovery = "confirm-recovery"
	DeleteData      = "delete-data"
	DeleteSmallData = "delete-small-data" // objects of up to 32 KiB, K2V items and mail first, then collect the garbage
	FreeDiskSpace   = "free-disk-space"   // that is taken by other files, by snapshots or by the reserve
	MergeReplicas   = "merge-replicas"
	MoveAllData     = "move-all-data" // to a larger disk, and then raise the capacity
	MoveMetadata    = "move-metadata" // to a larger disk
	RaiseCapacity   = "raise-capacity"
	RemoveNode      = "remove-node"
	ReplaceDisk     = "replace-disk"
	ReplaceNode     = "replace-node"
	RevertLayout    = "revert-layout"
)
