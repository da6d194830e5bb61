package membership

import (
	"context"
	"errors"
	"fmt"

	"granary/core/layout"
	"granary/core/lib/hlc"
)

// Errors about the restore of a backup, for use with errors.Is.
var (
	ErrRestoring    = errors.New("the cluster is being restored from a backup")
	ErrNotRestoring = errors.New("the cluster is not being restored from a backup")
)

// Origin describes the backup from which a cluster was created, and is zero for any other cluster. It is part of the
// cluster document, so a node stores it in the same transaction that makes it a member.
type Origin struct {
	// Run identifies the backup run.
	Run string `cbor:"1,keyasint,omitempty"`
	// Clusters holds the IDs of the cluster that was backed up and of its predecessors, in hexadecimal and separated by
	// spaces.
	Clusters string `cbor:"2,keyasint,omitempty"`

	// Finished opens the cluster to clients. Incomplete is set with it if a part of the run was not restored.
	Finished   bool `cbor:"3,keyasint,omitempty"`
	Incomplete bool `cbor:"4,keyasint,omitempty"`
	// Confirmed is the operator's statement that the cluster replaces the one that was backed up.
	Confirmed bool `cbor:"5,keyasint,omitempty"`
}

// Join implements crdt.Lattice. Run and Clusters are set once, by the founder.
func (o Origin) Join(p Origin) Origin {
	return Origin{
		Run:        max(o.Run, p.Run),
		Clusters:   max(o.Clusters, p.Clusters),
		Finished:   o.Finished || p.Finished,
		Incomplete: o.Incomplete || p.Incomplete,
		Confirmed:  o.Confirmed || p.Confirmed,
	}
}

// IsRestoring reports whether the cluster must still refuse clients.
func (o Origin) IsRestoring() bool { return o.Run != "" && !o.Finished }

// IsUnconfirmed reports whether the cluster may be a rehearsal, which must not act on the outside world.
func (o Origin) IsUnconfirmed() bool { return o.Run != "" && !o.Confirmed }

// Origin returns the origin of the cluster according to this node's document.
func (c *Cluster) Origin() Origin { return c.docs.current().Origin }

// CheckRestored returns ErrRestoring while the cluster is being restored from a backup.
func (c *Cluster) CheckRestored() error {
	if c.Origin().IsRestoring() {
		return ErrRestoring
	}
	return nil
}

// BootstrapFromBackup is like Bootstrap, but the new cluster is restoring a run, which must not be empty.
//
// Errors: ErrRestoring if the node's cluster is an unfinished restore of the same run; those of
// Bootstrap.
func (j *Joiner) BootstrapFromBackup(ctx context.Context, params layout.Params, role layout.Role,
	run, clusters string) error {
	err := j.bootstrap(ctx, params, role, Origin{Run: run, Clusters: clusters})
	if !errors.Is(err, ErrInCluster) {
		return err
	}

	_ = j.gossip.gossipWithAll(ctx) // the restore may have finished while this node was offline
	switch o := j.docs.current().Origin; {
	case !o.IsRestoring():
		return err
	case o.Run != run:
		return fmt.Errorf("%w, which is restoring another backup run, %s", err, o.Run)
	}
	return ErrRestoring
}

// FinishRestore opens a restored cluster to clients. Only the first call has an effect. Reachable members know of it
// when it returns, and the others learn it by gossip.
//
// Errors: ErrNotRestoring if the cluster was not created from a backup; store errors.
func (c *Cluster) FinishRestore(ctx context.Context, incomplete bool) error {
	return c.advanceOrigin(ctx, func(o Origin) (Origin, error) {
		return Origin{Finished: true, Incomplete: incomplete && !o.Finished}, nil
	})
}

// ConfirmRestore sets Origin.Confirmed, and informs the members like FinishRestore.
//
// Errors: ErrRestoring; those of FinishRestore.
func (c *Cluster) ConfirmRestore(ctx context.Context) error {
	return c.advanceOrigin(ctx, func(o Origin) (Origin, error) {
		if o.IsRestoring() {
			return o, ErrRestoring
		}
		return Origin{Confirmed: true}, nil
	})
}

func (c *Cluster) advanceOrigin(ctx context.Context, change func(Origin) (Origin, error)) error {
	err := c.updateDocument(ctx, func(doc document, _ hlc.Stamp) (document, error) {
		if doc.Origin.Run == "" {
			return doc, ErrNotRestoring
		}
		delta, err := change(doc.Origin)
		return document{Origin: delta}, err
	})
	if err == nil {
		_ = c.gossip.gossipWithAll(ctx)
	}
	return err
}

// filterPeerClaim returns the progress in a peer's origin. No member can put a running cluster into a restore.
func (o Origin) filterPeerClaim(claimed Origin) Origin {
	if o.Run == "" || claimed.Run != o.Run || claimed.Clusters != o.Clusters {
		return o
	}
	return claimed
}
