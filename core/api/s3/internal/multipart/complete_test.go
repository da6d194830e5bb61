package multipart

import (
	"encoding/hex"
	"strings"
	"testing"

	"granary/core/s3/auth"
	"granary/core/store/object"
)

// TestCompositeSum checks the checksum of an upload whose parts carry SHA-256.
func TestCompositeSum(t *testing.T) {
	part := object.PartInfo{
		Number: 1,
		ETag:   md5Of("x"),
		Size:   1,
		Checksums: []object.Checksum{
			{Algo: "SHA256", Value: checksum(auth.SHA256, "x")}},
	}
	up := object.UploadInfo{Algo: "SHA256", Type: "COMPOSITE"}
	var none expectedChecksum
	sums, err := none.combineParts(up, []object.PartInfo{part})
	if err != nil || !strings.HasSuffix(sums.Checksums[0].Value, "-1") ||
		!strings.HasSuffix(sums.ETag, "-1") {
		t.Fatalf("%+v, %v", sums, err)
	}
	for value, ok := range map[string]bool{
		sums.Checksums[0].Value:                           true,
		strings.TrimSuffix(sums.Checksums[0].Value, "-1"): true,
		checksum(auth.SHA256, "x"):                        false,
	} {
		w := expectedChecksum{algo: auth.SHA256, value: value}
		if _, err := w.combineParts(up, []object.PartInfo{part}); (err == nil) != ok {
			t.Errorf("%s: %v", value, err)
		}
	}
	bare := object.PartInfo{Number: 2, ETag: md5Of("y"), Size: 1}
	if _, err := none.combineParts(up, []object.PartInfo{part, bare}); err == nil {
		t.Error("a part without checksum was taken")
	}
	w := expectedChecksum{algo: auth.CRC32, value: checksum(auth.CRC32, "x")}
	if _, err := w.combineParts(up, []object.PartInfo{part}); err == nil {
		t.Error("a checksum of another algorithm was taken")
	}
	if _, err := w.combineParts(object.UploadInfo{}, []object.PartInfo{part}); err == nil {
		t.Error("a checksum that no part carries was taken")
	}
}

// md5Of returns an ETag.
func md5Of(s string) string {
	h := auth.NewHasher(auth.HasherOptions{})
	h.Write([]byte(s))
	sum := h.Sums().MD5
	return hex.EncodeToString(sum[:])
}

// checksum returns the checksum of a text, in base64.
func checksum(a auth.Algorithm, s string) string {
	h := auth.NewHasher(auth.HasherOptions{Algorithm: a})
	h.Write([]byte(s))
	return h.Sums().Checksum.String()
}
