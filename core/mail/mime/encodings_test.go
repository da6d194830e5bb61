package mime

import (
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	const message = "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\ntext\r\n--b--\r\n"
	golden.CheckEncodings(t, map[string][]byte{
		"Part.MarshalCBOR": golden.Must(Parse([]byte(message)).MarshalCBOR()),
	})
}
