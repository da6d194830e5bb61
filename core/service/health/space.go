package health

import (
	"cmp"
	"math"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
)

// WarnPercent is the use of a node's space from which operators are warned.
const WarnPercent = 85

// forecastMax is the most days that are forecast.
const forecastMax = 3650

// Space is how full the cluster is.
type Space struct {
	// Room is how many more bytes clients can store before the first node is full. Usable is that number for
	// an empty cluster, by the layout.
	Room   int64 `json:"room_bytes"`
	Usable int64 `json:"usable_bytes"`
	// Limit names the node that will be full first, if new data spreads evenly.
	Limit string `json:"limited_by"`
	// Estimated says that the data of some nodes was inferred from that of others: they do not answer, or
	// are copying data.
	Estimated bool `json:"estimated,omitempty"`
	// Days is the least of the nodes' forecasts; absent: there is none.
	Days  int         `json:"days_left,omitempty"`
	Sites []SiteSpace `json:"sites"` // ordered by zone
	Nodes []NodeSpace `json:"nodes"` // that store data; ordered by zone, then name
}

// Fill is how full a node or a site is, in bytes on its disks.
type Fill struct {
	Capacity int64 `json:"capacity_bytes"`
	Used     int64 `json:"used_bytes"` // by blocks and metadata
	// Free is what is left of the capacity, or of the disks if that is less.
	Free int64 `json:"free_bytes"`
	// Other is the part of the capacity that other files on the disks take, with the disks' reserve.
	Other   int64 `json:"other_bytes,omitempty"`
	Percent int   `json:"percent"` // Used + Other, of Used + Other + Free
	// Days is the time until it is full, rounded up, at the growth of the last week. Absent: it is full, does
	// not grow, or was not watched for long enough.
	Days int `json:"days_left,omitempty"`
	// Unknown says that a node did not tell its use. Then only Capacity is set.
	Unknown bool `json:"unknown,omitempty"`

	growth int64 // bytes per day
}

// SiteSpace is how full the nodes of a zone are together.
type SiteSpace struct {
	Zone string `json:"zone"`
	Fill
}

// NodeSpace is how full a node is.
type NodeSpace struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	Zone string `json:"zone"`
	Fill
}

// report is what a node tells of itself.
type report struct {
	Blocks   int64 `cbor:"1,keyasint"` // bytes
	Metadata int64 `cbor:"2,keyasint"` // bytes
	DiskFree int64 `cbor:"3,keyasint"` // bytes
	Growth   int64 `cbor:"4,keyasint"` // bytes per day
	// Counted is false while Blocks is not known, after a start.
	Counted bool `cbor:"5,keyasint"`
	// Lacking has the first hash prefix of each partition of which blocks are missing, in order.
	Lacking []layout.Prefix `cbor:"6,keyasint,omitempty"`
	// Awaiting has those of them with a missing block that another replica may hold.
	Awaiting []layout.Prefix `cbor:"7,keyasint,omitempty"`
	// DiskTotal is the size of the disks in bytes; 0 from a node of an older version.
	DiskTotal int64 `cbor:"8,keyasint,omitempty"`

	failed bool // the node is connected but did not tell, so it may lack anything
}

// fill returns how full a node with a capacity is.
func (r report) fill(capacity int64) Fill {
	used := r.Blocks + r.Metadata
	free := max(0, min(capacity-used, r.DiskFree))
	other := max(0, min(capacity, r.DiskTotal)-used-free)
	return Fill{Capacity: capacity, Used: used, Free: free, Other: other,
		growth: r.Growth, Unknown: !r.Counted}.derived()
}

func (f Fill) plus(o Fill) Fill {
	return Fill{Capacity: f.Capacity + o.Capacity, Used: f.Used + o.Used, Free: f.Free + o.Free,
		Other: f.Other + o.Other, growth: f.growth + o.growth, Unknown: f.Unknown || o.Unknown}.derived()
}

// derived returns f with the fields that follow from the others.
func (f Fill) derived() Fill {
	if f.Unknown {
		return Fill{Capacity: f.Capacity, Unknown: true}
	}
	f.Percent = int(scale(f.Used+f.Other, 100, max(1, f.Used+f.Other+f.Free)))
	if f.growth > 0 && f.Free/f.growth < forecastMax {
		f.Days = int((f.Free + f.growth - 1) / f.growth)
	}
	return f
}

// scale returns n × by / per, without overflow.
func scale(n, by, per int64) int64 {
	return int64(min(float64(n)*float64(by)/float64(per), 1<<62))
}

// Survey is the state of a cluster that has a layout, with the reports of the nodes that answered.
type Survey struct {
	cluster membership.Status
	reports map[rt.NodeID]report
}

// Space returns how full the cluster is.
func (s Survey) Space() *Space {
	v := s.cluster.Layout
	out := &Space{Room: math.MaxInt64, Usable: int64(min(v.Usable(), math.MaxInt64))}
	perPartition := s.PartitionBytes()
	for _, n := range s.cluster.Nodes {
		role, _ := v.Role(n.ID)
		if !role.Stores() || n.Lost || n.Removed {
			continue
		}
		node := NodeSpace{n.ID.String(), cmp.Or(n.Member.Name, n.ID.Short()), string(role.Zone),
			s.reports[n.ID].fill(int64(role.Capacity))}
		out.Nodes = append(out.Nodes, node)
		if node.Days > 0 {
			out.Days = min(cmp.Or(out.Days, node.Days), node.Days)
		}
		if n.Partitions == 0 {
			continue
		}
		free, estimated := s.freeAtRest(n, node.Fill, perPartition)
		out.Estimated = out.Estimated || estimated
		if room := scale(free, int64(v.Params.Partitions), int64(n.Partitions)); room < out.Room {
			out.Room, out.Limit = room, node.Name
		}
	}
	out.Room = min(out.Room, out.Usable)
	slices.SortStableFunc(out.Nodes, func(a, b NodeSpace) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(a.Name, b.Name))
	})
	for i, n := range out.Nodes {
		if i == 0 || n.Zone != out.Nodes[i-1].Zone {
			out.Sites = append(out.Sites, SiteSpace{Zone: n.Zone})
		}
		site := &out.Sites[len(out.Sites)-1]
		site.Fill = site.plus(n.Fill)
	}
	return out
}

// freeAtRest returns the free space that a node has once it holds the data of its partitions, and no other.
func (s Survey) freeAtRest(n membership.NodeStatus, now Fill, perPartition int64) (free int64,
	estimated bool) {
	r, share := s.reports[n.ID], perPartition*int64(n.Partitions)
	switch {
	case now.Unknown:
		return max(0, now.Capacity-share), true
	case !s.settled(n):
		return max(0, min(now.Capacity, now.Used+r.DiskFree)-r.Metadata-share), true
	}
	return now.Free, false
}

// settled reports whether a node has told its use, and holds all data of its partitions.
func (s Survey) settled(n membership.NodeStatus) bool {
	r := s.reports[n.ID]
	return r.Counted && len(r.Lacking) == 0 && s.cluster.Change == nil && n.Synced >= s.cluster.Layout.Number
}

// PartitionBytes estimates the size of the blocks in one partition. Hashes spread blocks evenly, so each node
// tells it. A settled one may tell too much, for blocks that it has given away; another one too little.
func (s Survey) PartitionBytes() (size int64) {
	var settled []int64
	partitions := s.cluster.Layout.Params.Partitions
	for _, n := range s.cluster.Nodes {
		held := n.Partitions
		if was := s.cluster.Before; was != nil {
			held = max(held, len(was.Partitions(n.ID))*partitions/was.Params.Partitions)
		}
		if held == 0 {
			continue
		}
		told := s.reports[n.ID].Blocks / int64(held)
		if size = max(size, told); s.settled(n) {
			settled = append(settled, told)
		}
	}
	if len(settled) > 0 {
		return slices.Min(settled)
	}
	return size
}
