package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// FeatureLevel says what nodes may store and send. A program supports all levels up to its own. The cluster
// has one level, which only FinishUpgrade raises. So old and new programs work together until then.
//
// Source: the cluster version of etcd, and the feature levels of Kafka (KIP-584).
type FeatureLevel uint32

// Each change that an older program would drop or misread gets a level, and calls Require.
const (
	// LevelReadThrough adds the source of an import to the rows of buckets.
	LevelReadThrough FeatureLevel = 1
	// LevelMax is the level of this code.
	LevelMax = LevelReadThrough
)

// Program is the build of granary that a node runs.
type Program struct {
	Version string       // for people; empty: unknown
	Level   FeatureLevel // the highest that it supports
}

// Kinds of errors of upgrades, for errors.Is.
var (
	ErrOldProgram = rpc.RegisterError("cluster.old_program",
		errors.New("this version of granary is too old for the cluster"))
	ErrUnfinished = errors.New("the upgrade of the cluster is not finished")
	ErrMixed      = errors.New("all nodes must answer, and run the new version")
)

// admits refuses a program that does not support the level of the cluster.
func (d document) admits(level FeatureLevel) error {
	if level >= d.Level {
		return nil
	}
	return fmt.Errorf("%w: it supports feature level %d, and the cluster has %d: install the version of "+
		"the other nodes", ErrOldProgram, level, d.Level)
}

// storedVersion is the version under which the document is stored. Programs of level 0 know no levels, but
// they refuse version 2.
func (d document) storedVersion() uint8 { return 1 + uint8(min(d.Level, 1)) }

// Require refuses what needs a higher level than the cluster has.
//
// Errors: ErrUnfinished.
func (c *Cluster) Require(level FeatureLevel) error {
	if now := c.document().Level; now < level {
		return fmt.Errorf("%w: this needs feature level %d, and it has %d", ErrUnfinished, level, now)
	}
	return nil
}

// noteVersion keeps the version that a member has sent with its gossip, if it can be printed.
func (c *Cluster) noteVersion(id rt.NodeID, version string) {
	if len(version) > NameMax || strings.ContainsFunc(version, unicode.IsControl) {
		version = ""
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	c.versions[id] = version
}

// programOf returns what a node ran when this one heard of it last; nil if it has not since its start.
func (c *Cluster) programOf(id rt.NodeID) *Program {
	if id == c.env.Self() {
		return &c.program
	}
	level, ok := c.endpoint.Feature(id)
	if !ok {
		return nil
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	return &Program{Version: c.versions[id], Level: FeatureLevel(level)}
}

// active returns the members that are not marked lost.
func (d document) active() []rt.NodeID {
	return slices.DeleteFunc(d.members(), func(id rt.NodeID) bool { return d.progressOf(id).Lost })
}

// older returns the members that are known not to support a level.
func (c *Cluster) older(doc document, level FeatureLevel) []rt.NodeID {
	return slices.DeleteFunc(doc.active(), func(id rt.NodeID) bool {
		p := c.programOf(id)
		return p == nil || p.Level >= level
	})
}

// FinishUpgrade raises the level of the cluster to that of this program, and returns it. When it succeeds,
// all members were told. Older programs neither start on a store that has the level, nor join. It may be
// repeated.
//
// Errors: ErrNoCluster; ErrMixed, with the nodes.
func (c *Cluster) FinishUpgrade(ctx context.Context) (FeatureLevel, error) {
	if len(c.document().ID) == 0 {
		return 0, ErrNoCluster
	}
	if err := c.exchangeWithAll(ctx); err != nil {
		return 0, err
	}
	err := c.change(ctx, func(doc document, _ hlc.Stamp) (document, error) {
		return document{Level: c.program.Level}, c.mixed("older", c.older(doc, c.program.Level))
	})
	if err != nil {
		return 0, err
	}
	if err := c.exchangeWithAll(ctx); err != nil {
		return 0, fmt.Errorf("the feature level is raised, but some nodes do not know yet: %w", err)
	}
	return c.program.Level, nil
}

// exchangeWithAll exchanges documents with all active members.
func (c *Cluster) exchangeWithAll(ctx context.Context) error {
	all := c.document().active()
	answered, _ := c.askAll(ctx, all, c.Learn)
	return c.mixed("no answer", slices.DeleteFunc(all, in(answered)))
}

// mixed names the nodes that hold up an upgrade; nil if there are none.
func (c *Cluster) mixed(why string, nodes []rt.NodeID) error {
	if len(nodes) == 0 {
		return nil
	}
	var names []string
	for _, id := range nodes {
		names = append(names, c.Describe(id))
	}
	return fmt.Errorf("%w; %s: %s", ErrMixed, why, strings.Join(names, ", "))
}
