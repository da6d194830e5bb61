//go:build linux

package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/lights3"
	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
)

const (
	resetObjectBytes = 2 << 20
	resetDownlink    = 20_000_000 // bits per second
)

// measureReset resets a node behind a slow line, and measures its way back to full redundancy.
func (t *trial) measureReset(ctx context.Context) error {
	if err := t.startThreeZones(ctx); err != nil {
		return err
	}
	if err := t.fillBucket(ctx, 8, t.resetObjects, resetObjectBytes); err != nil {
		return err
	}
	n := t.cluster.Nodes[2]
	if err := errors.Join(t.awaitQuiet(ctx), t.awaitRedundancy(ctx, n), n.Stop(ctx), damageOneBlock(n)); err != nil {
		return err
	}

	_, resetErr := n.RunCommand(ctx, "node", "reset", "--yes")
	token, tokenErr := t.cluster.JoinToken(ctx, len(t.cluster.Nodes))
	sentBefore, err := t.readSentBytes()
	if err := errors.Join(resetErr, tokenErr, err, t.network.SetZoneRates(n.Zone, 0, resetDownlink)); err != nil {
		return err
	}
	began := time.Now()
	if err := n.StartProcess("join", token, "--zone", n.Zone); err != nil {
		return err
	}
	if err := t.awaitRedundancy(ctx, n); err != nil {
		return err
	}

	took := time.Since(began)
	sent, networkErr := t.readSentBytes()
	fetched, countErr := n.BlocksResynced(ctx)
	_, err = n.RunCommand(ctx, "verify", "--full", "--wait") // it fails unless every object has all of its copies
	if err := errors.Join(networkErr, countErr, err); err != nil {
		return err
	}
	t.record(resetTime, took.Seconds())
	t.record(resetTraffic, float64(sent-sentBefore)/1e6)
	t.record(resetFetched, float64(fetched))
	return nil
}

// awaitRedundancy waits until a node reports that all data has all of its replicas.
func (t *trial) awaitRedundancy(ctx context.Context, n *cluster.Node) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute+time.Duration(t.objects)*3*time.Second)
	defer cancel()
	return cluster.Poll(ctx, time.Second, func() error {
		var s statusapi.Status
		err := admin.GetStatus.Call(ctx, n.AdminClient(lights3.Timeout), statusapi.StatusQuery{}, &s)
		if err == nil && (s.Health.State != diagnosis.Healthy || s.Backlog != nil) {
			err = fmt.Errorf("%s is %v", n.Name, s.Health)
		}
		return err
	})
}

// damageOneBlock overwrites some bytes of a block of a stopped node.
func damageOneBlock(n *cluster.Node) error {
	blocks, err := n.StoredBlocks()
	if len(blocks) == 0 {
		return errors.Join(err, fmt.Errorf("%s has no blocks", n.Name))
	}
	f, err := os.OpenFile(blocks[0].Path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt([]byte("damaged"), blocks[0].Offset+blocks[0].Size/2)
	return errors.Join(err, f.Close())
}
