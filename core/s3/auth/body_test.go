package auth

import (
	"bufio"
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"
)

// newReader buffers a string for http.ReadRequest.
func newReader(s string) *bufio.Reader { return bufio.NewReader(strings.NewReader(s)) }

func TestBodyErrorIsFinal(t *testing.T) {
	c := newChunked(t, SignedChunks, "hello")
	c.wire[len(c.wire)/3] ^= 1
	b := NewBodyVerifier(bytes.NewReader(c.wire), c.payload, c.spec())
	_, first := io.ReadAll(b)
	n, second := b.Read(make([]byte, 10))
	if first == nil || n != 0 || second != first || b.Sums() != (Sums{}) {
		t.Fatalf("first %v, then %d, %v, %+v", first, n, second, b.Sums())
	}
}

func TestOnePayloadManyBodies(t *testing.T) {
	c := newChunked(t, SignedChunks, "hello")
	for range 2 {
		if _, err := c.read(bytes.NewReader(c.wire)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestPlainBodies(t *testing.T) {
	const content = "Welcome to Amazon S3."
	raw, _ := hex.DecodeString("44ce7dd67c959e0d3524ffac1771dfbba87d2b6b4b4e99e42034a8b803f8b072")
	good := Payload{Mode: Hashed, SHA256: [32]byte(raw)}
	sum := md5.Sum([]byte(content))
	crc := Checksum{Algorithm: CRC32}
	broken := errors.New("broken pipe")
	cases := []struct {
		name    string
		src     io.Reader
		payload Payload
		spec    BodySpec
		want    error
	}{
		{
			name:    "good",
			src:     strings.NewReader(content),
			payload: good,
			spec:    BodySpec{Length: 21, MD5: sum, HasMD5: true},
			want:    nil,
		},
		{name: "length unknown", src: strings.NewReader(content), payload: good, spec: BodySpec{Length: -1}, want: nil},
		{
			name:    "MD5 not for the ETag",
			src:     strings.NewReader(content),
			payload: good,
			spec: BodySpec{
				Length:  21,
				MD5:     sum,
				HasMD5:  true,
				SkipMD5: true,
			},
			want: nil,
		},
		{
			name:    "hash",
			src:     strings.NewReader("welcome to Amazon S3."),
			payload: good,
			spec:    BodySpec{Length: 21},
			want:    ErrContentSHA256Mismatch,
		},
		{
			name:    "MD5",
			src:     strings.NewReader(content),
			payload: good,
			spec:    BodySpec{Length: 21, HasMD5: true},
			want:    ErrMD5Mismatch,
		},
		{
			name:    "zero checksum",
			src:     strings.NewReader(content),
			payload: good,
			spec: BodySpec{
				Length:      21,
				Checksum:    crc,
				HasChecksum: true,
			},
			want: ErrChecksumMismatch,
		},
		{
			name:    "checksum only computed",
			src:     strings.NewReader(content),
			payload: good,
			spec:    BodySpec{Length: 21, Checksum: crc},
			want:    nil,
		},
		{
			name:    "short",
			src:     strings.NewReader(content),
			payload: good,
			spec:    BodySpec{Length: 22},
			want:    ErrIncompleteBody,
		},
		{
			name:    "long",
			src:     strings.NewReader(content),
			payload: good,
			spec:    BodySpec{Length: 20},
			want:    ErrBodyTooLong,
		},
		{
			name: "cut",
			src: iotest.DataErrReader(io.MultiReader(strings.NewReader("Wel"),
				iotest.ErrReader(io.ErrUnexpectedEOF))),
			payload: good,
			spec:    BodySpec{Length: 21},
			want:    ErrIncompleteBody,
		},
		{name: "source fails", src: iotest.ErrReader(broken), payload: good, spec: BodySpec{Length: 21}, want: broken},
		{name: "source stalls", src: stalled{}, payload: good, spec: BodySpec{Length: 21}, want: io.ErrNoProgress},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			b := NewBodyVerifier(c.src, c.payload, c.spec)
			_, err := io.ReadAll(b)
			if (c.want == nil && err != nil) || (c.want != nil && !errors.Is(err, c.want)) {
				t.Fatalf("got %v, want %v", err, c.want)
			}
			if err == nil && b.Sums().SHA256 != good.SHA256 {
				t.Errorf("sums %+v", b.Sums())
			}
		})
	}
}

// stalled returns nothing for ever.
type stalled struct{}

func (stalled) Read([]byte) (int, error) { return 0, nil }

func TestBodySpec(t *testing.T) {
	sum := md5.Sum([]byte("x"))
	b64 := base64.StdEncoding.EncodeToString(sum[:])
	cases := []struct {
		name   string
		mode   PayloadMode
		header map[string][]string
		kind   Kind
		code   string
	}{
		{name: "nothing", mode: Unsigned, kind: 0},
		{name: "MD5", mode: Unsigned, header: map[string][]string{"Content-Md5": {b64}}, kind: 0},
		{
			name:   "MD5 short",
			mode:   Unsigned,
			header: map[string][]string{"Content-Md5": {b64[4:]}},
			kind:   ErrMalformedMD5,
			code:   "InvalidDigest",
		},
		{
			name:   "MD5 empty",
			mode:   Unsigned,
			header: map[string][]string{"Content-Md5": {""}},
			kind:   ErrMalformedMD5,
			code:   "InvalidDigest",
		},
		{
			name:   "MD5 twice",
			mode:   Unsigned,
			header: map[string][]string{"Content-Md5": {b64, b64}},
			kind:   ErrMalformedMD5,
			code:   "InvalidDigest",
		},
		{name: "checksum", mode: Unsigned, header: map[string][]string{"X-Amz-Checksum-Crc32": {"AAAAAA=="}}, kind: 0},
		{
			name: "checksum and its name",
			mode: Unsigned,
			header: map[string][]string{
				"X-Amz-Checksum-Crc32":         {"AAAAAA=="},
				"X-Amz-Sdk-Checksum-Algorithm": {"CRC32"},
				"X-Amz-Checksum-Algorithm":     {"CRC32"},
				"X-Amz-Checksum-Type":          {"FULL_OBJECT"},
			},
			kind: 0,
		},
		{
			name:   "checksum size",
			mode:   Unsigned,
			header: map[string][]string{"X-Amz-Checksum-Crc32": {"AAAA"}},
			kind:   ErrMalformedChecksum,
			code:   "InvalidRequest",
		},
		{
			name:   "checksum digits",
			mode:   Unsigned,
			header: map[string][]string{"X-Amz-Checksum-Crc32": {"AAA*AA=="}},
			kind:   ErrMalformedChecksum,
			code:   "InvalidRequest",
		},
		{
			name:   "checksum loose bits",
			mode:   Unsigned,
			header: map[string][]string{"X-Amz-Checksum-Crc32": {"AAAAAB=="}},
			kind:   ErrMalformedChecksum,
			code:   "InvalidRequest",
		},
		{
			name:   "checksum line ends",
			mode:   Unsigned,
			header: map[string][]string{"X-Amz-Checksum-Crc32": {"AAA\nA\n=="}},
			kind:   ErrMalformedChecksum,
			code:   "InvalidRequest",
		},
		{
			name: "two checksums",
			mode: Unsigned,
			header: map[string][]string{
				"X-Amz-Checksum-Crc32":  {"AAAAAA=="},
				"X-Amz-Checksum-Crc32c": {"AAAAAA=="},
			},
			kind: ErrMalformedChecksum,
			code: "InvalidRequest",
		},
		{
			name:   "unknown checksum",
			mode:   Unsigned,
			header: map[string][]string{"X-Amz-Checksum-Md9": {"AAAAAA=="}},
			kind:   ErrUnknownAlgorithm,
			code:   "InvalidRequest",
		},
		{
			name:   "named, not sent",
			mode:   Unsigned,
			header: map[string][]string{"X-Amz-Sdk-Checksum-Algorithm": {"CRC32"}},
			kind:   ErrMalformedChecksum,
			code:   "InvalidRequest",
		},
		{
			name: "named another",
			mode: Unsigned,
			header: map[string][]string{
				"X-Amz-Checksum-Crc32":         {"AAAAAA=="},
				"X-Amz-Sdk-Checksum-Algorithm": {"SHA1"},
			},
			kind: ErrMalformedChecksum,
			code: "InvalidRequest",
		},
		{
			name:   "named unknown",
			mode:   Unsigned,
			header: map[string][]string{"X-Amz-Sdk-Checksum-Algorithm": {"CRC9"}},
			kind:   ErrUnknownAlgorithm,
			code:   "InvalidRequest",
		},
		{
			name: "trailer",
			mode: UnsignedTrailer,
			header: map[string][]string{
				"X-Amz-Trailer":                {"x-amz-checksum-crc64nvme"},
				"X-Amz-Sdk-Checksum-Algorithm": {"CRC64NVME"},
				"X-Amz-Decoded-Content-Length": {"3"},
			},
			kind: 0,
		},
		{
			name:   "trailer without a name",
			mode:   UnsignedTrailer,
			header: map[string][]string{"X-Amz-Decoded-Content-Length": {"3"}},
			kind:   0,
		},
		{name: "no length", mode: SignedChunks, kind: ErrMissingDecodedLength, code: "MissingContentLength"},
		{
			name:   "bad length",
			mode:   SignedChunks,
			header: map[string][]string{"X-Amz-Decoded-Content-Length": {"-3"}},
			kind:   ErrMalformedLength,
			code:   "InvalidArgument",
		},
		{
			name:   "huge length",
			mode:   SignedChunks,
			header: map[string][]string{"X-Amz-Decoded-Content-Length": {"9223372036854775808"}},
			kind:   ErrMalformedLength,
			code:   "InvalidArgument",
		},
		{
			name: "trailer where none is",
			mode: SignedChunks,
			header: map[string][]string{
				"X-Amz-Trailer":                {"x-amz-checksum-crc32"},
				"X-Amz-Decoded-Content-Length": {"3"},
			},
			kind: ErrMalformedTrailer,
			code: "MalformedTrailerError",
		},
		{
			name: "other trailer",
			mode: UnsignedTrailer,
			header: map[string][]string{
				"X-Amz-Trailer":                {"x-amz-meta-a"},
				"X-Amz-Decoded-Content-Length": {"3"},
			},
			kind: ErrMalformedTrailer,
			code: "MalformedTrailerError",
		},
		{
			name: "header and trailer",
			mode: UnsignedTrailer,
			header: map[string][]string{
				"X-Amz-Trailer":                {"x-amz-checksum-crc32"},
				"X-Amz-Decoded-Content-Length": {"3"},
				"X-Amz-Checksum-Crc32":         {"AAAAAA=="},
			},
			kind: ErrMalformedChecksum,
			code: "InvalidRequest",
		},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			s, err := NewBodySpec(&Request{Header: c.header, ContentLength: 9}, Payload{Mode: c.mode})
			var e *Error
			if c.kind == 0 {
				want := int64(9)
				if c.mode.Chunked() {
					want, _ = strconv.ParseInt(c.header["X-Amz-Decoded-Content-Length"][0], 10, 64)
				}
				if err != nil || s.Length != want {
					t.Fatalf("%+v, %v", s, err)
				}
				return
			}
			if !errors.Is(err, c.kind) || !errors.As(err, &e) || e.Code() != c.code {
				t.Fatalf("got %v, want %q", err, c.kind)
			}
		})
	}
}

func TestStripChunked(t *testing.T) {
	for in, want := range map[string]string{
		"aws-chunked":           "",
		"aws-chunked,gzip":      "gzip",
		"gzip, AWS-Chunked":     "gzip",
		"gzip, br":              "gzip, br",
		"aws-chunked, gzip, br": "gzip, br",
		"gzip,br":               "gzip,br",
		"":                      "",
	} {
		if got := StripChunkedEncoding(in); got != want {
			t.Errorf("%q: %q, want %q", in, got, want)
		}
	}
}
