package health

import "testing"

func TestSpaceWithMetadataDisk(t *testing.T) {
	const gb, capacity = 1e9, 10_000e9
	for _, test := range []struct {
		name                           string
		blocks, metadata, metadataFree int64
		free                           int64
		percent                        int
	}{
		{"a busy system disk with ample room", 0, 0, 20 * gb, capacity, 0},
		{"other files leave little room", 0, 0, gb, capacity, 90},
		{"only small objects", 0, 90 * gb, 10 * gb, 10 * gb, 90},
		{"the metadata disk fills first", 950 * gb, 50 * gb, 50 * gb, 1000 * gb, 50},
		{"the block disk fills first", 8980 * gb, 20 * gb, 80 * gb, 1000 * gb, 90},
	} {
		report := nodeReport{
			Counted:      true,
			Blocks:       test.blocks,
			Metadata:     test.metadata,
			DiskTotal:    capacity,
			DiskFree:     capacity - test.blocks,
			MetadataDisk: MetadataDisk{Total: 500 * gb, Free: test.metadataFree},
		}
		got := report.spaceUsage(capacity)
		if max(got.Free-test.free, test.free-got.Free) > 1 || got.Percent != test.percent {
			t.Errorf("%s: %d bytes free, %d %% full", test.name, got.Free, got.Percent)
		}
	}
}
