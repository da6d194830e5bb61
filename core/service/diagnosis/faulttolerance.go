package diagnosis

import (
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/lib/phrase"
	"granary/core/service/members"
	"granary/core/service/nodeinfo"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// ConnectGracePeriod is how long after startup a node reports disconnected peers as connecting rather than
// offline.
const ConnectGracePeriod = 15 * time.Second

// faultTolerance reports which failures the cluster can currently survive. It returns nil if the node is not
// in a cluster.
func faultTolerance(f nodeinfo.Process, c membership.Status,
	listBuckets func() ([]bucket.Bucket, error)) (*FaultTolerance, error) {
	switch {
	case len(c.ID) == 0 || c.Removed:
		return nil, nil
	case c.Layout == nil:
		return projectedFaultTolerance(c), nil
	}
	if names := connectingNodes(f, c); len(names) > 0 {
		return &FaultTolerance{Text: "not known yet; still connecting to " + phrase.JoinNames(names)}, nil
	}

	survey := c.Needs.FaultTolerance()
	s := &FaultTolerance{
		Survives:  string(survey.Survives()),
		Text:      survey.Text(members.Namer(c)),
		Stopped:   !survey.Now.IsZero(),
		ReadsWork: survey.Now.Writes > 0 && survey.Now.Reads == 0,
	}
	for _, l := range survey.Losses {
		if l.Node.IsZero() {
			s.NeededZones = append(s.NeededZones, string(l.Zone))
		} else {
			s.NeededNodes = append(s.NeededNodes, l.Node.String())
		}
	}

	// Buckets are named only if some, but not all, of them have failing requests.
	all := outage.FailedRequests{Reads: survey.Partitions, Writes: survey.Partitions, Changes: true}
	if survey.Now.Reads+survey.Now.Writes == 0 || survey.Now == all {
		return s, nil
	}
	buckets, err := listBuckets()
	if err != nil {
		return nil, err
	}
	buckets = slices.DeleteFunc(buckets, func(b bucket.Bucket) bool {
		e := c.Needs.CurrentFailuresAt(model.HashPrefixOf(b.ID))
		return e.Reads+e.Writes == 0
	})
	for _, b := range buckets {
		s.Buckets = append(s.Buckets, b.Name)
	}
	return s, nil
}

// projectedFaultTolerance reports which failures a cluster without a layout will survive, assuming that each
// node still to join is in a separate zone.
func projectedFaultTolerance(c membership.Status) *FaultTolerance {
	roles := slices.DeleteFunc(slices.Clone(c.Roles), func(r layout.Role) bool { return !r.IsStorageNode() })
	nodes, zones, _ := layout.CountDomains(roles)
	missing := max(0, c.Params.Replicas-nodes, c.Params.MinZones-zones)
	for i := range missing {
		name := fmt.Sprintf("new zone %d", i+1)
		roles = append(roles, layout.Role{
			Node:     layout.NodeIDFromName(name),
			Zone:     layout.ZoneName(name),
			Capacity: layout.CapacityMax,
		})
	}

	s := &FaultTolerance{Survives: string(outage.Nothing), Text: "nothing yet"}
	v, err := layout.Assign(roles, c.Params, nil)
	if err != nil {
		return s
	}

	then := outage.ForLayout(v).FaultTolerance().Text(members.Namer(c))
	switch missing {
	case 0:
		s.Text += "; soon: " + then
	case 1:
		s.Text += "; with one more node in a separate zone: " + then
	default:
		s.Text += fmt.Sprintf("; with %d more nodes, each in a separate zone: %s", missing, then)
	}
	return s
}

// connectingNodes returns the names of the storage nodes that this node is not yet connected to. It returns
// nil after ConnectGracePeriod.
func connectingNodes(f nodeinfo.Process, c membership.Status) (names []string) {
	if f.Uptime >= ConnectGracePeriod {
		return nil
	}
	return members.NamesWhere(c, func(n membership.NodeStatus) bool {
		return members.IsStorageNode(n) && !n.Connected && !n.TooOld
	})
}
