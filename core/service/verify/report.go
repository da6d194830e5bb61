package verify

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/rt"
)

// namedMax bounds the objects, and the buckets, that a report names. It counts all.
const namedMax = 20

// Verdict is the result of a verification in one word.
type Verdict string

// The verdicts, from the best to the worst.
const (
	Intact     Verdict = "intact"     // each object that was read has all its copies
	Degraded   Verdict = "degraded"   // some have fewer, and each has at least one
	Unknown    Verdict = "unknown"    // some buckets could not be listed
	Unreadable Verdict = "unreadable" // some objects have no whole copy on the nodes that answered
)

// Report is what a verification has found. Each version of an object counts as an object.
type Report struct {
	Cluster string    `json:"cluster"`
	Node    string    `json:"node"`             // name and zone of the node that verified
	Bucket  string    `json:"bucket,omitempty"` // empty: all buckets
	Began   time.Time `json:"began"`
	Ended   time.Time `json:"ended,omitzero"`    // absent: it is running
	Verdict Verdict   `json:"verdict,omitempty"` // absent: it is running
	// Sample says that time ran out before all was read.
	Sample  bool  `json:"sample,omitempty"`
	Buckets int   `json:"buckets"`
	Objects int64 `json:"objects"`
	Bytes   int64 `json:"bytes"` // of one copy of what was read
	// Changed counts other objects, which clients replaced or deleted before they were read.
	Changed int64 `json:"changed,omitempty"`
	// Wanted is the number of copies that the layout asks for.
	Wanted int `json:"copies_wanted"`
	// Classes counts the objects by their copies, the best first.
	Classes []Class `json:"classes,omitempty"`
	// Nodes are those with faults, ordered by name.
	Nodes []NodeFaults `json:"nodes,omitempty"`
	// Worst names some of the objects that lack copies, those with the fewest first.
	Worst []Object `json:"worst,omitempty"`
	// Unlisted counts the buckets that could not be listed, and Errors has some of the reasons.
	Unlisted int      `json:"unlisted,omitempty"`
	Errors   []string `json:"errors,omitempty"`
	// Key is the node's public key, which is its id. Signature is its signature of all other fields.
	Key       []byte `json:"key,omitempty"`
	Signature []byte `json:"signature,omitempty"`
}

// Redundancy is the number of whole copies of an object, and of their sites. Of its row and its blocks, the
// one with the fewest counts.
type Redundancy struct {
	Copies int `json:"copies"`
	Sites  int `json:"sites"`
}

func (r Redundancy) compare(o Redundancy) int {
	return cmp.Or(cmp.Compare(r.Copies, o.Copies), cmp.Compare(r.Sites, o.Sites))
}

// Class is the number of objects with a redundancy.
type Class struct {
	Redundancy
	Objects int64 `json:"objects"`
}

// NodeFaults counts the copies of rows and blocks that were not whole on a node.
type NodeFaults struct {
	Node       string `json:"node"` // name and zone
	Damaged    int64  `json:"damaged"`
	Missing    int64  `json:"missing"`
	Unanswered int64  `json:"unanswered"`
}

// Object is an object with its redundancy.
type Object struct {
	Bucket  string `json:"bucket"`
	Key     string `json:"key"`
	Version string `json:"version,omitempty"`
	Redundancy
}

// Running reports whether the verification has begun, and not ended. r may be nil.
func (r *Report) Running() bool { return r != nil && r.Ended.IsZero() }

// Complete reports whether the verification has read every object of the cluster.
func (r *Report) Complete() bool { return r.Bucket == "" && !r.Sample && r.Unlisted == 0 }

// Below counts the objects with fewer than so many copies.
func (r *Report) Below(copies int) (n int64) {
	for _, c := range r.Classes {
		if c.Copies < copies {
			n += c.Objects
		}
	}
	return n
}

// add counts an object.
func (r *Report) add(o Object) {
	r.Objects++
	i, found := slices.BinarySearchFunc(r.Classes, o, func(c Class, o Object) int {
		return o.compare(c.Redundancy)
	})
	if !found {
		r.Classes = slices.Insert(r.Classes, i, Class{Redundancy: o.Redundancy})
	}
	r.Classes[i].Objects++
	if o.Copies < r.Wanted {
		r.Worst = append(r.Worst, o)
		slices.SortStableFunc(r.Worst, func(a, b Object) int { return a.compare(b.Redundancy) })
		r.Worst = r.Worst[:min(len(r.Worst), namedMax)]
	}
}

// faultsOf returns the entry of a node, which it adds if there is none.
func (r *Report) faultsOf(node string) *NodeFaults {
	i, found := slices.BinarySearchFunc(r.Nodes, node, func(f NodeFaults, node string) int {
		return cmp.Compare(f.Node, node)
	})
	if !found {
		r.Nodes = slices.Insert(r.Nodes, i, NodeFaults{Node: node})
	}
	return &r.Nodes[i]
}

func (r *Report) verdict() Verdict {
	switch {
	case r.Below(1) > 0:
		return Unreadable
	case r.Unlisted > 0:
		return Unknown
	case r.Below(r.Wanted) > 0:
		return Degraded
	}
	return Intact
}

func (r *Report) clone() *Report {
	c := *r
	c.Classes, c.Nodes = slices.Clone(r.Classes), slices.Clone(r.Nodes)
	c.Worst, c.Errors = slices.Clone(r.Worst), slices.Clone(r.Errors)
	return &c
}

// message returns what is signed.
func (r *Report) message() ([]byte, error) {
	unsigned := *r
	unsigned.Signature = nil
	raw, err := json.Marshal(unsigned)
	return append([]byte("granary verification\x00"), raw...), err
}

func (r *Report) sign(key ed25519.PrivateKey) error {
	r.Key = key.Public().(ed25519.PublicKey)
	message, err := r.message()
	r.Signature = ed25519.Sign(key, message)
	return err
}

// Signer returns the id of the node that has signed.
func (r *Report) Signer() (id rt.NodeID) {
	copy(id[:], r.Key)
	return id
}

// ErrSignature means that a report is not what its node has signed.
var ErrSignature = errors.New("the signature does not match: the report was changed, or had not ended")

// Parse reads a report in JSON, and checks that its Signer has signed it.
//
// Errors: ErrSignature, those of JSON.
func Parse(raw []byte) (*Report, error) {
	d, r := json.NewDecoder(bytes.NewReader(raw)), &Report{}
	d.DisallowUnknownFields()
	if err := d.Decode(r); err != nil {
		return nil, fmt.Errorf("no report of a verification: %w", err)
	}
	message, err := r.message()
	if err != nil || d.More() || len(r.Key) != ed25519.PublicKeySize ||
		!ed25519.Verify(r.Key, message, r.Signature) {
		return nil, ErrSignature
	}
	return r, nil
}
