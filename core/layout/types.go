package layout

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"granary/core/rt"
)

// Limits on roles and parameters.
const (
	// NodesMax is the maximum number of roles. The table uses 16-bit indices, the last of which is unused.
	NodesMax = 65535
	// ReplicasMax is the maximum number of replicas per partition.
	ReplicasMax = 16
	// PartitionsMax is the maximum number of partitions, which follows from the 16-bit Prefix of local
	// storage keys.
	PartitionsMax = 1 << prefixBits
	// PairsMax is the maximum product of the partition and zone counts. At that size, computing a table takes
	// a few seconds and 400 MB.
	PairsMax = 1 << 22
	// CapacityMax is the maximum capacity of a node, in bytes.
	CapacityMax = 1 << 60
	// ToleranceMax is the maximum Params.Tolerance, in ten-thousandths.
	ToleranceMax = 5000
	// NameMax is the maximum length of a zone name or tag, in bytes.
	NameMax = 64
	// TagsMax is the maximum number of tags per node.
	TagsMax = 16
)

// ZoneName names a zone: a failure domain such as a building, a room or a provider. Zones whose names agree
// up to the first slash, such as "eu/paris" and "eu/lyon", belong to the same region, a larger domain that
// may occasionally fail as a whole.
type ZoneName string

// NormalizeZoneName converts user input to a ZoneName. Zone names are case-insensitive: "Lyon" becomes "lyon".
func NormalizeZoneName(text string) ZoneName { return ZoneName(strings.ToLower(text)) }

// Region returns the zone's region: the part of the name before the first slash, or the whole name if there
// is no slash.
func (z ZoneName) Region() string {
	region, _, _ := strings.Cut(string(z), "/")
	return region
}

// Hash is the BLAKE3 hash that identifies a layout version. The first version's parent is the zero Hash.
type Hash [32]byte

// String returns the hash as 64 hexadecimal digits.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// Role is the zone, capacity and tags that operators have assigned to a node.
type Role struct {
	Node rt.NodeID `cbor:"1,keyasint"`
	Zone ZoneName  `cbor:"2,keyasint"`
	// Capacity is the storage that the node contributes, in bytes. Zero makes the node a gateway, which
	// serves requests but stores no partitions.
	Capacity uint64 `cbor:"3,keyasint,omitempty"`
	// Tags are labels for operators. They do not affect placement.
	Tags []string `cbor:"4,keyasint,omitempty"`
}

// IsStorageNode reports whether the node is a storage node, as opposed to a gateway.
func (r Role) IsStorageNode() bool { return r.Capacity > 0 }

// Validate checks r and reports all problems at once.
//
// Errors: ErrParams.
func (r Role) Validate() error {
	var faults []error
	fault := func(format string, args ...any) {
		msg := fmt.Sprintf(format, args...)
		faults = append(faults, fmt.Errorf("role of node %s: %s: %w", r.Node.Short(), msg, ErrParams))
	}

	if r.Node.IsZero() {
		fault("no node id")
	}
	if !validName(string(r.Zone)) {
		fault("zone %.80q: want 1 to %d bytes of text", r.Zone, NameMax)
	}
	if r.Capacity > CapacityMax {
		fault("capacity %d: want at most %d bytes", r.Capacity, uint64(CapacityMax))
	}
	if len(r.Tags) > TagsMax {
		fault("%d tags: want at most %d", len(r.Tags), TagsMax)
	}

	for _, tag := range r.Tags {
		if !validName(tag) {
			fault("tag %.80q: want 1 to %d bytes of text", tag, NameMax)
		}
	}
	return errors.Join(faults...)
}

func validName(s string) bool { return len(s) > 0 && len(s) <= NameMax && utf8.ValidString(s) }

func compareRoles(a, b Role) int { return a.Node.Compare(b.Node) }

// Params are the cluster-wide placement parameters.
type Params struct {
	// Replicas is the number of copies of each partition, each on a different node. It ranges from 1 to
	// ReplicasMax.
	Replicas int `cbor:"1,keyasint"`
	// MinZones is the minimum number of zones that a partition's replicas must span; it cannot exceed
	// Replicas. Zero means as many as possible: the smaller of Replicas and the number of zones with storage
	// nodes.
	MinZones int `cbor:"2,keyasint,omitempty"`
	// Partitions is the number of partitions: a power of two no larger than PartitionsMax.
	Partitions int `cbor:"3,keyasint"`
	// Tolerance is the usable capacity that a new table may sacrifice in order to move less data, in
	// ten-thousandths of the optimum, up to ToleranceMax. Zero requires the optimum.
	Tolerance int `cbor:"4,keyasint,omitempty"`
	// MinRegions is the minimum number of regions that a partition's replicas must span; it cannot exceed
	// Replicas. It raises a lower MinZones to the same value. Zero and 1 impose no constraint.
	MinRegions int `cbor:"5,keyasint,omitempty"`
	// Data is the number of data fragments, k, of the erasure code k+m, where k + m = Replicas and 1 ≤ m ≤ k.
	// Zero and 1 mean that there is no code.
	Data int `cbor:"6,keyasint,omitempty"`
	// WantedReplicas and WantedRegions are the values of Replicas and MinRegions that the owner chose, if FitTo has had
	// to lower those. Otherwise they are zero. They have no effect on the placement.
	WantedReplicas int `cbor:"7,keyasint,omitempty"`
	WantedRegions  int `cbor:"8,keyasint,omitempty"`
}

// DefaultParams returns the defaults: 256 partitions, each with three replicas in as many zones as possible.
func DefaultParams() Params { return Params{Replicas: 3, Partitions: 256} }

// Validate checks p and reports all problems at once.
//
// Errors: ErrParams.
func (p Params) Validate() error {
	var faults []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			faults = append(faults, fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), ErrParams))
		}
	}

	check(p.Replicas >= 1 && p.Replicas <= ReplicasMax, "replicas %d: want 1 to %d", p.Replicas, ReplicasMax)
	check(p.MinZones >= 0 && p.MinZones <= p.Replicas, "zones %d: want 0 to %d, the number of replicas",
		p.MinZones, p.Replicas)
	check(p.MinRegions >= 0 && p.MinRegions <= p.Replicas, "regions %d: want 0 to %d, the number of replicas",
		p.MinRegions, p.Replicas)
	power := p.Partitions >= 1 && p.Partitions <= PartitionsMax && p.Partitions&(p.Partitions-1) == 0
	check(power, "partitions %d: want a power of two up to %d", p.Partitions, PartitionsMax)
	check(p.Tolerance >= 0 && p.Tolerance <= ToleranceMax, "tolerance %d: want 0 to %d ten-thousandths",
		p.Tolerance, ToleranceMax)
	if p.HasCode() {
		check(p.Parity() >= 1 && p.Parity() <= p.Data,
			"replicas %d: an erasure code with %d data fragments needs %d to %d, one for each fragment",
			p.Replicas, p.Data, p.Data+1, 2*p.Data)
	}
	check(p.WantedReplicas == 0 || (p.WantedReplicas > p.Replicas && p.WantedReplicas <= ReplicasMax && !p.HasCode()),
		"wanted replicas %d: want 0 or, without an erasure code, %d to %d", p.WantedReplicas, p.Replicas+1, ReplicasMax)
	check(p.Data >= 0, "data fragments %d: want 0 or more", p.Data)
	return errors.Join(faults...)
}

// WriteQuorum returns W, the number of replicas that must acknowledge a write: a majority.
func (p Params) WriteQuorum() int { return p.Replicas/2 + 1 }

// ReadQuorum returns R, the number of replicas that must answer a read, chosen so that R + W > Replicas.
func (p Params) ReadQuorum() int { return p.Replicas + 1 - p.WriteQuorum() }

// normalizeRoles validates roles and returns a copy sorted by node, with sorted tags. The error lists all
// problems.
func normalizeRoles(roles []Role) ([]Role, error) {
	if len(roles) > NodesMax {
		return nil, fmt.Errorf("%d nodes: want at most %d: %w", len(roles), NodesMax, ErrParams)
	}
	out := slices.Clone(roles)
	slices.SortFunc(out, compareRoles)
	var faults []error
	for i := range out {
		out[i].Tags = slices.Sorted(slices.Values(out[i].Tags))
		faults = append(faults, out[i].Validate())
		if i > 0 && out[i].Node == out[i-1].Node {
			faults = append(faults, fmt.Errorf("node %s has two roles: %w", out[i].Node.Short(), ErrParams))
		}
	}
	return out, errors.Join(faults...)
}
