package health

import "context"

// projectionPercentMin is the percentage of its room that the metadata must use before its growth is projected. An
// almost empty node has little but metadata, whatever it is going to store.
const projectionPercentMin = 10

// metadataRoomMin is the part of its disk, in bytes, that the metadata is expected to have to itself. Other files count
// as used only if they leave less, so a busy system disk with ample room raises no warning.
const metadataRoomMin = 10e9

// MetadataDisk describes the file system that holds a node's metadata and small objects. Sizes are in bytes. The zero
// value means that it could not be measured.
type MetadataDisk struct {
	Total int64 `cbor:"1,keyasint,omitempty"`
	// Free is how much the metadata can grow before the node refuses small objects.
	Free int64 `cbor:"2,keyasint,omitempty"`
	// RepairReserve is the further space, inside the reserve, that rows from other replicas may take.
	RepairReserve int64 `cbor:"3,keyasint,omitempty"`
	// HoldsAllBlocks is set if the node has no other file system for blocks, so that both run out of space together.
	HoldsAllBlocks bool `cbor:"4,keyasint,omitempty"`
}

// MetadataSpace describes the disk that holds a node's metadata, small objects, K2V items and mail, in bytes.
type MetadataSpace struct {
	Total int64 `json:"total_bytes"`
	Used  int64 `json:"used_bytes"` // by the metadata, without its snapshots
	// Free is how much the metadata can grow before the node refuses small objects.
	Free int64 `json:"free_bytes"`
	// Percent is Used as a percentage of Used + Free. Other files and the reserve count as used too, as far as they
	// leave the metadata less than 10 GB.
	Percent int `json:"percent"`
}

func (m *Monitor) measureMetadataDisk(ctx context.Context) MetadataDisk {
	if m.MeasureMetadataDisk == nil {
		return MetadataDisk{}
	}

	// A disk that hangs must not hold up the report that names it.
	ctx, cancel := m.Env.WithTimeout(ctx, reportTimeout/4)
	defer cancel()
	return m.MeasureMetadataDisk(ctx)
}

// withMetadataDisk returns the usage of a node with the limit that a separate metadata disk imposes.
//
// Source: DESIGN.md, "The metadata disk".
func (u SpaceUsage) withMetadataDisk(disk MetadataDisk) SpaceUsage {
	if u.Unknown || disk.Total <= 0 || disk.HoldsAllBlocks {
		return u
	}
	free := max(0, min(disk.Free, disk.Total))
	room := max(u.Metadata+free, min(disk.Total, metadataRoomMin))
	u.MetadataDisk = &MetadataSpace{
		Total:   disk.Total,
		Used:    u.Metadata,
		Free:    free,
		Percent: int(mulDiv(room-free, 100, room)),
	}
	u.Percent = max(u.Percent, u.MetadataDisk.Percent)
	u.IsLimitedByMetadata = u.MetadataDisk.Percent >= WarnPercent

	// New data is assumed to have the same share of metadata as the stored data.
	isRepresentative := u.Metadata >= mulDiv(u.Metadata+free, projectionPercentMin, 100)
	projected := mulDiv(free, u.Used, max(1, u.Metadata))
	if isRepresentative && projected < u.Free {
		u.Free = projected
		u.IsLimitedByMetadata = true
	}
	return u.withForecast()
}
