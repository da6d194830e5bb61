package ingest

import (
	"strconv"

	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// CombineChecksums returns the checksum of a multipart object in S3's text format.
func CombineChecksums(algo auth.Algorithm, typ auth.ChecksumType, parts []object.PartInfo) (string, error) {
	sums := make([]auth.Checksum, len(parts))
	sized := make([]auth.PartChecksum, len(parts))
	for i := range parts {
		var found bool
		for _, s := range parts[i].Checksums {
			if s.Algo != algo.String() {
				continue
			}
			var err error
			if sums[i], err = auth.ParseChecksum(algo, s.Value); err != nil {
				return "", err
			}
			found = true
		}
		if !found {
			return "", s3err.New("InvalidRequest", "Part "+strconv.Itoa(parts[i].Number)+" was uploaded without "+
				algo.String()+" checksum.")
		}
		sized[i] = auth.PartChecksum{Checksum: sums[i], Size: parts[i].Size}
	}

	if typ == auth.FullObject {
		sum, err := auth.FullObjectChecksum(sized)
		return sum.String(), err
	}
	_, text, err := auth.CompositeChecksum(sums)
	return text, err
}
