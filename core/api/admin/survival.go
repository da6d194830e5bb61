package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// ConnectTime is how long after its start a node does not call others unreachable.
const ConnectTime = 15 * time.Second

// survival says what may fail now; nil if the node is in no cluster.
func (h *Handler) survival(f Facts, c membership.Status) (*Survival, error) {
	switch {
	case len(c.ID) == 0 || c.Removed:
		return nil, nil
	case c.Layout == nil:
		return foundingSurvival(c), nil
	}
	if names := connecting(f, c); len(names) > 0 {
		return &Survival{Text: "not known yet; still connecting with " + listNames(names)}, nil
	}
	survey := c.Needs.Survey()
	s := &Survival{Loss: string(survey.Survives()), Text: survey.Text(nodeNamer(c)),
		Stopped: !survey.Now.Nothing()}
	for _, l := range survey.Losses {
		if l.Node.IsZero() {
			s.NeededZones = append(s.NeededZones, string(l.Zone))
		} else {
			s.NeededNodes = append(s.NeededNodes, l.Node.String())
		}
	}
	all := outage.Effect{Reads: survey.Parts, Writes: survey.Parts, Changes: true}
	if survey.Now.Reads+survey.Now.Writes == 0 || survey.Now == all {
		return s, nil
	}
	buckets, err := h.Buckets.All()
	if err != nil {
		return nil, err
	}
	buckets = slices.DeleteFunc(buckets, func(b bucket.Bucket) bool {
		e := c.Needs.Stopped(object.PrefixOf(b.ID))
		return e.Reads+e.Writes == 0
	})
	for _, b := range buckets {
		s.Buckets = append(s.Buckets, b.Name)
	}
	return s, nil
}

// foundingSurvival says what a cluster without a layout will survive, if the machines that it lacks are all
// in sites of their own.
func foundingSurvival(c membership.Status) *Survival {
	roles, zones := slices.Clone(c.Roles), map[layout.ZoneName]bool{}
	roles = slices.DeleteFunc(roles, func(r layout.Role) bool { return !r.Stores() })
	for _, r := range roles {
		zones[r.Zone] = true
	}
	missing := max(0, c.Params.Replicas-len(roles), c.Params.MinZones-len(zones))
	for i := range missing {
		name := fmt.Sprintf("another site %d", i+1)
		roles = append(roles, layout.Role{Node: layout.NamedNode(name), Zone: layout.ZoneName(name),
			Capacity: layout.CapacityMax})
	}
	s := &Survival{Loss: string(outage.Nothing), Text: "nothing yet"}
	v, err := layout.Assign(roles, c.Params, nil)
	if err != nil {
		return s
	}
	then := outage.Of(v).Survey().Text(nodeNamer(c))
	switch missing {
	case 0:
		s.Text += "; soon: " + then
	case 1:
		s.Text += "; with another machine, in a site of its own: " + then
	default:
		s.Text += fmt.Sprintf("; with %d more machines, each in a site of its own: %s", missing, then)
	}
	return s
}

// connecting names the storage nodes with which this one has no connection, if it has just started.
func connecting(f Facts, c membership.Status) (names []string) {
	if f.Uptime >= ConnectTime {
		return nil
	}
	return namesWhere(c, func(n membership.NodeStatus) bool { return stores(n) && !n.Connected })
}

// stores reports whether data is on a node, or should be.
func stores(n membership.NodeStatus) bool { return n.Partitions > 0 && !n.Lost && !n.Removed }

func namesWhere(c membership.Status, is func(membership.NodeStatus) bool) (names []string) {
	for _, n := range c.Nodes {
		if is(n) {
			names = append(names, nameOf(n))
		}
	}
	return names
}

// nodeNamer returns a function that names nodes.
func nodeNamer(c membership.Status) func(rt.NodeID) string {
	return func(id rt.NodeID) string {
		for _, n := range c.Nodes {
			if n.ID == id {
				return nameOf(n)
			}
		}
		return id.Short()
	}
}

func listNames(names []string) string {
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}
