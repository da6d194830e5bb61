package ingest

import (
	"slices"
	"strconv"

	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// CombineChecksums returns the checksum of a multipart object in S3's text format.
func CombineChecksums(algo auth.Algorithm, typ auth.ChecksumType, parts []object.PartInfo) (string, error) {
	sums := make([]auth.PartChecksum, len(parts))
	for i := range parts {
		at := slices.IndexFunc(parts[i].Checksums, func(s object.Checksum) bool { return s.Algo == algo.String() })
		if at < 0 {
			return "", s3err.New("InvalidRequest", "Part "+strconv.Itoa(parts[i].Number)+" was uploaded without "+
				algo.String()+" checksum.")
		}
		sum, err := auth.ParseChecksum(algo, parts[i].Checksums[at].Value)
		if err != nil {
			return "", err
		}
		sums[i] = auth.PartChecksum{Checksum: sum, Size: parts[i].Size}
	}

	if typ == auth.FullObject {
		sum, err := auth.FullObjectChecksum(sums)
		return sum.String(), err
	}
	return auth.CompositeChecksum(sums)
}
