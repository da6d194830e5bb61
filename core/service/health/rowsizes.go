package health

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// rowSizesTimeout allows for the seeks of a sample on a hard disk.
const rowSizesTimeout = 10 * time.Second

type rowSizesRequest struct {
	Partitions int `cbor:"1,keyasint"`
}

type rowSizesResponse struct {
	Bytes []uint64     `cbor:"1,keyasint"` // by partition
	Disk  MetadataDisk `cbor:"2,keyasint,omitzero"`
}

// methodRowSizes asks a node for the size of its rows in each partition, and for its room for more.
var methodRowSizes = rpc.NewMethod[rowSizesRequest, rowSizesResponse]("health.rowsizes", rpc.Meta)

func (m *Monitor) handleRowSizes(ctx context.Context, _ rt.NodeID, req *rowSizesRequest) (*rowSizesResponse, error) {
	if req.Partitions < 1 || req.Partitions > layout.PartitionsMax {
		return nil, fmt.Errorf("row sizes of %d partitions: %w", req.Partitions, rpc.ErrMalformed)
	}
	resp := &rowSizesResponse{Disk: m.measureMetadataDisk(ctx)}
	err := m.KV.View(func(r kv.Reader) (err error) {
		resp.Bytes, err = estimateRowBytes(ctx, m.MerkleView(r), req.Partitions)
		return err
	})
	return resp, err
}

// RowSurvey describes where the cluster's rows are, and which nodes have room for more. Rows include the contents of
// small objects and K2V items.
type RowSurvey struct {
	// Bytes is the estimated size of one replica of the rows, by partition. It is 0 if no replica has responded.
	Bytes []uint64
	// Disks has the metadata disk of each node that could measure it.
	Disks map[rt.NodeID]MetadataDisk
	// Unmeasured lists the connected nodes that did not respond.
	Unmeasured []rt.NodeID
}

// SurveyRows asks all connected nodes for the size of their rows, divided among the given number of partitions.
//
// Cost: one round trip to each node, which reads a sample of a few thousand rows. It is meant for layout changes, and
// not for periodic use.
func (m *Monitor) SurveyRows(ctx context.Context, partitions int) RowSurvey {
	ctx, cancel := m.Env.WithTimeout(ctx, rowSizesTimeout)
	defer cancel()
	nodes := m.ConnectedMembers()
	responses := make([]*rowSizesResponse, len(nodes))
	err := rt.Each(ctx, m.Env, "row sizes", reportTasks, len(nodes), func(ctx context.Context, i int) error {
		resp, err := methodRowSizes.Call(ctx, m.Endpoint, nodes[i], &rowSizesRequest{Partitions: partitions})
		if err == nil {
			responses[i] = resp
		}
		return err
	})
	if err != nil {
		m.Env.Debug("a node did not report the size of its rows", "err", err)
	}

	survey := RowSurvey{
		Bytes: make([]uint64, partitions),
		Disks: map[rt.NodeID]MetadataDisk{},
	}
	for i, resp := range responses {
		if resp == nil || len(resp.Bytes) != partitions {
			survey.Unmeasured = append(survey.Unmeasured, nodes[i])
			continue
		}
		if resp.Disk.Total > 0 {
			survey.Disks[nodes[i]] = resp.Disk
		}
		for p, bytes := range resp.Bytes {
			survey.Bytes[p] = max(survey.Bytes[p], bytes) // a replica that is behind has too few
		}
	}
	return survey
}

// ConnectedMembers returns this node and the members that it is connected to.
func (m *Monitor) ConnectedMembers() []rt.NodeID {
	isDisconnected := func(id rt.NodeID) bool { return !m.Cluster.Reaches(id) }
	return slices.DeleteFunc(slices.Clone(m.Cluster.MemberIDs()), isDisconnected)
}

// CheckRowsFit returns an error if a node is known to lack the room for the rows that it would gain in the next
// layout. It is for a layout that is applied automatically, without a plan that an operator could confirm. The cluster
// must have a layout.
func (m *Monitor) CheckRowsFit(ctx context.Context, next *layout.Version) error {
	live := m.Cluster.Layouts().Layout
	survey := m.SurveyRows(ctx, next.Params.Partitions)
	for _, node := range next.StorageNodes() {
		var incoming int64
		for _, p := range next.Partitions(node) {
			first, _ := p.Range(next.Params.Partitions)
			if !slices.Contains(live.QuorumSet(first).Nodes, node) {
				incoming += int64(survey.Bytes[p])
			}
		}
		if disk, isKnown := survey.Disks[node]; isKnown && incoming > disk.Free {
			return fmt.Errorf("%s would receive about %d bytes of metadata and small objects, but has room for %d",
				m.Cluster.Describe(node), incoming, disk.Free)
		}
	}
	return nil
}
