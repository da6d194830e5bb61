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

// reportExamplesMax limits the objects and failed buckets that a report lists individually. The counts include all of
// them.
const reportExamplesMax = 20

// Verdict summarizes the result of a verification in one word.
type Verdict string

// Verdicts, from best to worst.
const (
	Intact     Verdict = "intact"     // every object that was read has all its copies
	Degraded   Verdict = "degraded"   // some objects lack copies, but each has at least one
	Unknown    Verdict = "unknown"    // some buckets could not be listed
	Unreadable Verdict = "unreadable" // some objects have no intact copy, or too few fragments, on reachable nodes
)

// Report is the result of a verification. Each version of an object counts as one object. Except in Objects, a K2V
// item counts as an object too.
type Report struct {
	Cluster string    `json:"cluster"`
	Node    string    `json:"node"`             // name and zone of the node that ran the verification
	Bucket  string    `json:"bucket,omitempty"` // empty if all buckets were verified
	Started time.Time `json:"started"`
	Ended   time.Time `json:"ended,omitzero"`    // unset while the verification is running
	Verdict Verdict   `json:"verdict,omitempty"` // unset while the verification is running
	// Sample is set if the time limit expired before all objects were read.
	Sample  bool  `json:"sample,omitempty"`
	Buckets int   `json:"buckets"`
	Objects int64 `json:"objects"`
	Items   int64 `json:"items,omitempty"` // K2V items, other than deleted ones
	Bytes   int64 `json:"bytes"`           // size of the verified content, counting one copy
	// Changed counts objects that clients overwrote or deleted before they were read. They are not included
	// in Objects.
	Changed int64 `json:"changed,omitempty"`
	// Decoded counts the coded blocks that were decoded and encoded again, and Inconsistent those of them for which
	// a replica holds a different fragment.
	Decoded      int64 `json:"decoded,omitempty"`
	Inconsistent int64 `json:"inconsistent,omitempty"`
	// Replicas is the layout's replication factor.
	Replicas int `json:"replicas"`
	// Classes counts the objects by their number of intact copies and zones, most redundant first.
	Classes []RedundancyCount `json:"classes,omitempty"`
	// Nodes lists the nodes with faulty copies, ordered by name.
	Nodes []NodeFaults `json:"nodes,omitempty"`
	// Worst lists some of the objects that lack copies, fewest copies first.
	Worst []ObjectRedundancy `json:"worst,omitempty"`
	// Outdated counts the null versions that may have displaced a later conditional write before feature level 3, and
	// OutdatedKeys lists some of them. They do not affect the verdict.
	Outdated     int64        `json:"outdated,omitempty"`
	OutdatedKeys []ObjectName `json:"outdated_keys,omitempty"`
	// Unlisted counts the buckets that could not be listed, and Errors holds some of the causes.
	Unlisted int      `json:"unlisted,omitempty"`
	Errors   []string `json:"errors,omitempty"`
	// Key is the node's public key, which is also its ID. Signature is the node's signature over all other
	// fields.
	Key       []byte `json:"key,omitempty"`
	Signature []byte `json:"signature,omitempty"`
}

// Redundancy is the number of intact copies of an object and the number of zones that hold them. Each is the
// minimum over the object's row and blocks. A fragment counts as a copy, unless too few remain to decode the block.
type Redundancy struct {
	Copies int `json:"copies"`
	Zones  int `json:"zones"`
	// Needed is the number of the copies that must remain if some of them are fragments. It is absent if any one
	// is enough.
	Needed int `json:"needed,omitempty"`
}

func (r Redundancy) compare(o Redundancy) int {
	return cmp.Or(cmp.Compare(r.spare(), o.spare()), cmp.Compare(r.Copies, o.Copies), cmp.Compare(r.Zones, o.Zones))
}

// spare returns the number of further copies that may be lost, or -1 if the object is unreadable.
func (r Redundancy) spare() int { return r.Copies - max(1, r.Needed) }

// RedundancyCount is the number of objects that have a given Redundancy.
type RedundancyCount struct {
	Redundancy
	Objects int64 `json:"objects"`
}

// NodeFaults counts one node's corrupt, missing and unreported copies of rows and blocks.
type NodeFaults struct {
	Node       string `json:"node"` // name and zone
	Damaged    int64  `json:"damaged"`
	Missing    int64  `json:"missing"`
	Unanswered int64  `json:"unanswered"`
	// ReadErrors counts the copies that the node's disks have failed to read, and that may be intact.
	ReadErrors int64 `json:"read_errors,omitempty"`
}

// ObjectRedundancy identifies an object version or a K2V item, and gives its redundancy.
type ObjectRedundancy struct {
	Bucket string `json:"bucket"`
	// PartitionKey is set only for a K2V item, and Key is then its sort key.
	PartitionKey string `json:"partition_key,omitempty"`
	Key          string `json:"key"`
	Version      string `json:"version,omitempty"`
	Redundancy
}

// ObjectName identifies an object.
type ObjectName struct {
	Bucket string `json:"bucket"`
	Key    string `json:"key"`
}

// Running reports whether the verification has started and not yet ended. r may be nil.
func (r *Report) Running() bool { return r != nil && r.Ended.IsZero() }

// CoversAllData reports whether the verification covered every object in the cluster.
func (r *Report) CoversAllData() bool { return r.Bucket == "" && !r.Sample && r.Unlisted == 0 }

// ObjectsWithFewerCopies returns the number of objects that have fewer than the given number of copies.
func (r *Report) ObjectsWithFewerCopies(copies int) (n int64) {
	for _, c := range r.Classes {
		if c.Copies < copies {
			n += c.Objects
		}
	}
	return n
}

// addObject adds a verified object or item to the report's counts, and to Worst if it lacks copies.
func (r *Report) addObject(o ObjectRedundancy) {
	if o.PartitionKey != "" {
		r.Items++
	} else {
		r.Objects++
	}
	i, found := slices.BinarySearchFunc(r.Classes, o, func(c RedundancyCount, o ObjectRedundancy) int {
		return o.compare(c.Redundancy)
	})
	if !found {
		r.Classes = slices.Insert(r.Classes, i, RedundancyCount{Redundancy: o.Redundancy})
	}
	r.Classes[i].Objects++
	if o.Copies < r.Replicas {
		r.Worst = append(r.Worst, o)
		slices.SortStableFunc(r.Worst, func(a, b ObjectRedundancy) int { return a.compare(b.Redundancy) })
		r.Worst = r.Worst[:min(len(r.Worst), reportExamplesMax)]
	}
}

func (r *Report) addOutdated(o ObjectName) {
	r.Outdated++
	if r.Outdated <= reportExamplesMax {
		r.OutdatedKeys = append(r.OutdatedKeys, o)
	}
}

// faultsEntryFor returns a node's entry in Nodes, adding it if necessary.
func (r *Report) faultsEntryFor(node string) *NodeFaults {
	i, found := slices.BinarySearchFunc(r.Nodes, node, func(f NodeFaults, node string) int {
		return cmp.Compare(f.Node, node)
	})
	if !found {
		r.Nodes = slices.Insert(r.Nodes, i, NodeFaults{Node: node})
	}
	return &r.Nodes[i]
}

func (r *Report) computeVerdict() Verdict {
	switch {
	case r.ObjectsWithFewerCopies(1) > 0:
		return Unreadable
	case r.Unlisted > 0:
		return Unknown
	case r.ObjectsWithFewerCopies(r.Replicas) > 0:
		return Degraded
	}
	return Intact
}

func (r *Report) clone() *Report {
	c := *r
	c.Classes, c.Nodes = slices.Clone(r.Classes), slices.Clone(r.Nodes)
	c.Worst, c.Errors = slices.Clone(r.Worst), slices.Clone(r.Errors)
	c.OutdatedKeys = slices.Clone(r.OutdatedKeys)
	return &c
}

// signedBytes returns the bytes that the report's signature covers.
func (r *Report) signedBytes() ([]byte, error) {
	unsigned := *r
	unsigned.Signature = nil
	raw, err := json.Marshal(unsigned)
	return append([]byte("granary verification\x00"), raw...), err
}

func (r *Report) signWith(key ed25519.PrivateKey) error {
	r.Key = key.Public().(ed25519.PublicKey)
	message, err := r.signedBytes()
	r.Signature = ed25519.Sign(key, message)
	return err
}

// Signer returns the ID of the node that signed the report.
func (r *Report) Signer() (id rt.NodeID) {
	copy(id[:], r.Key)
	return id
}

// ErrSignature means that a report's signature does not match its content.
var ErrSignature = errors.New("the signature does not match: the report was modified or is unfinished")

// ParseSignedReport decodes a JSON report and verifies that it was signed by its Signer.
//
// Errors: ErrSignature; JSON decoding errors.
func ParseSignedReport(raw []byte) (*Report, error) {
	d, r := json.NewDecoder(bytes.NewReader(raw)), &Report{}
	d.DisallowUnknownFields()
	if err := d.Decode(r); err != nil {
		return nil, fmt.Errorf("not a verification report: %w", err)
	}
	message, err := r.signedBytes()
	if err != nil || d.More() || len(r.Key) != ed25519.PublicKeySize ||
		!ed25519.Verify(r.Key, message, r.Signature) {
		return nil, ErrSignature
	}
	return r, nil
}
