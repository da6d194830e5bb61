// Package generator draws requests for the reference model. The same steps run in campaigns, in small scenarios and
// against real nodes; package driver sends them.
//
// A step is plain data, and does not depend on the others, so that a failing list can be shrunk. It therefore names a
// version, an ETag or an upload only by its rank among those that the clients have seen when the step runs.
//
// This package is not public API, and may change at any time.
package generator

import (
	"time"

	"granary/sim/model"
)

// Kinds of step that are not a single request of the model.
const (
	// DeleteObjects deletes Key and Source in one request.
	DeleteObjects model.Kind = "DeleteObjects"
	// EmptyBucket lists all versions in the bucket, and deletes them and all items.
	EmptyBucket model.Kind = "EmptyBucket"
)

// Special values of Step.Version and Step.Match.
const (
	NullVersion = -1 // the version ID "null"
	IfAbsent    = -1 // If-None-Match: *
)

// SetupLane is the lane of the steps that run before all others, and before any fault.
const SetupLane = -1

// Step is one request of a client. Each kind uses only some of the fields.
type Step struct {
	ID int `json:"id"` // unique and positive; it determines the content that the step writes
	// Lane identifies a sequence of steps. Lanes run concurrently.
	Lane int `json:"lane"`
	// Pause is the time between the end of the lane's earlier steps and this one. If Races is set, it counts from the
	// start of the previous step instead, so that both run at once.
	Pause time.Duration `json:"pause,omitempty"`
	Races bool          `json:"races,omitempty"`
	// Progress lengthens the pause of a racing step by a percentage of the time that the latest request of the previous
	// step's kind has taken.
	Progress int `json:"progress,omitempty"`
	Node     int `json:"node,omitempty"` // taken modulo the number of nodes

	Kind   model.Kind `json:"kind"`
	Bucket string     `json:"bucket"`
	Key    string     `json:"key,omitempty"`    // a listing covers its folder
	Source string     `json:"source,omitempty"` // in the same folder as Key
	// Version selects a version ID, Match an ETag for If-Match, and Upload an upload of the key. 1 is the one that a
	// client has seen last, 2 the one before, and so on; 0 is none.
	Version int `json:"version,omitempty"`
	Match   int `json:"match,omitempty"`
	Upload  int `json:"upload,omitempty"`

	Size int    `json:"size,omitempty"` // bytes
	Tags string `json:"tags,omitempty"`
	// Lock.Until counts from the start of the step, unless it is a whole number of days.
	Lock     model.Lock     `json:"lock,omitzero"`
	Bypass   bool           `json:"bypass,omitempty"`
	Part     int            `json:"part,omitempty"` // a part number, or the number of parts that a completion names
	Page     int            `json:"page,omitempty"` // entries per page of a listing; 0 means the default
	Settings model.Settings `json:"settings,omitzero"`
	Access   model.Access   `json:"access,omitzero"`
	// AwaitsTrash makes the end of the run wait until the trash of a new place has expired.
	AwaitsTrash bool `json:"awaits_trash,omitempty"`

	// Token selects a causality token of an item by its rank. Match selects one for If-Match.
	Token int `json:"token,omitempty"`
	// Reverse makes a search run from Key down to the first item. Other ranges run from Key to the last.
	Reverse bool `json:"reverse,omitempty"`
	// Wait is the time for which a client polls, while its lane goes on.
	Wait time.Duration `json:"wait,omitempty"`

	// Stall is the time for which the client pauses in the middle of the body or, in a GET, of the response.
	Stall time.Duration `json:"stall,omitempty"`
	// Retries is the number of times that the client repeats the request at the next node if it gets no answer.
	Retries int `json:"retries,omitempty"`
	// Repeat, if not 0, is the time after which a proxy sends the request again, to the next node.
	Repeat time.Duration `json:"repeat,omitempty"`
}
