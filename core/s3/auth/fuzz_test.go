package auth

import (
	"bytes"
	"encoding/base64"
	"errors"
	"net/url"
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

// wantRefusal fails unless err is an *Error with a kind of its own.
func wantRefusal(t *testing.T, err error) {
	var e *Error
	if err != nil && (!errors.As(err, &e) || e.Kind == 0 || int(e.Kind) >= len(kinds) || e.Code() == "") {
		t.Fatalf("%T: %v", err, err)
	}
}

//fuzz:strangers
func FuzzChunkReader(f *testing.F) {
	for _, mode := range chunkModes {
		c := newChunked(f, mode, "hello, ", "world")
		f.Add(uint8(mode), int64(c.decoded), c.wire)
	}
	f.Add(uint8(UnsignedTrailer), int64(5),
		[]byte("5\r\nhello\r\n0\r\nx-amz-checksum-crc32:NhCmhg==\n\r\n\r\n"))
	payloads := map[PayloadMode]Payload{}
	for _, mode := range chunkModes {
		payloads[mode], _ = newPayload(f, mode)
	}
	f.Fuzz(func(t *testing.T, mode uint8, decoded int64, wire []byte) {
		p, ok := payloads[PayloadMode(mode)]
		if !ok || decoded < 0 {
			return
		}
		c := chunked{mode: p.Mode, payload: p, decoded: int(decoded)}
		whole, err1 := c.read(bytes.NewReader(wire))
		bytewise, err2 := c.read(iotest.OneByteReader(bytes.NewReader(wire)))
		wantRefusal(t, err1)
		wantRefusal(t, err2)
		if (err1 == nil) != (err2 == nil) || (err1 == nil && !bytes.Equal(whole, bytewise)) {
			t.Fatalf("at once %q, %v; bytewise %q, %v", whole, err1, bytewise, err2)
		}
		if err1 == nil && len(whole) != int(decoded) {
			t.Fatalf("%d bytes, announced %d", len(whole), decoded)
		}
	})
}

// FuzzAuthorization changes the signature of a request, its path and one of its headers. It verifies only
// with the same signature and the same path.
//
//fuzz:strangers
func FuzzAuthorization(f *testing.F) {
	good := signed(f).Header["Authorization"][0]
	f.Add(docAuth("host;x-amz-content-sha256;x-amz-date", emptySHA256), "/b/k", "X-Amz-Date", "20130524T0Z")
	f.Add("AWS4-HMAC-SHA256 Credential=a/b/c/d/e/aws4_request, SignedHeaders=host, Signature=", "/", "A", "")
	f.Add("AWS a:b", "/b/k", "Date", "Fri, 24 May 2013 00:00:00 GMT")
	f.Add(good, "/b/k", "X-Amz-Meta-A", "one")
	f.Add(good, "/b//%2f%6B+%", "X-Amz-Meta-A", " one \t two\nthree ")
	f.Add(good, "/b/k", "X-Amz-Content-Sha256", emptySHA256)
	f.Fuzz(func(t *testing.T, authorization, path, name, values string) {
		r := signed(t)
		r.Path, r.Header[name] = path, strings.Split(values, "\n")
		r.Header["Authorization"] = []string{authorization}
		v, err := docVerifier().Verify(r, docTime, docLookup)
		wantRefusal(t, err)
		if claimed := ClaimedKey(r); err == nil {
			a, _ := parseAuthorization(authorization)
			b, _ := parseAuthorization(good)
			plain, _ := url.PathUnescape(path)
			if a.signature != b.signature || v.Key != docKey || claimed != docKey || plain != "/b/k" {
				t.Fatalf("%q verifies for %q", authorization, path)
			}
		}
	})
}

//fuzz:strangers
func FuzzPresigned(f *testing.F) {
	good := presigned(f).Query
	f.Add(good)
	f.Add("X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Signature=%zz")
	f.Add("AWSAccessKeyId=a&Signature=b&Expires=1")
	f.Add("a=b&&=c&d")
	f.Fuzz(func(t *testing.T, query string) {
		r := presigned(t)
		r.Query = query
		v, err := docVerifier().Verify(r, docTime, docLookup)
		wantRefusal(t, err)
		if err != nil || v.Mechanism == Anonymous {
			return
		}
		got, err1 := parseQuery(query)
		want, err2 := parseQuery(good)
		if err1 != nil || err2 != nil || string(appendCanonicalQuery(nil, got)) != string(appendCanonicalQuery(nil,
			want)) {
			t.Fatalf("%q verifies", query)
		}
	})
}

// FuzzV2: a request verifies only with the key, the signature and the time of a seed, and with no
// sub-resource but the seed's.
//
//fuzz:strangers
func FuzzV2(f *testing.F) {
	const path, resource = "/bucket/key", "/bucket/key?acl"
	date, header := v2Time.Format(time.RFC1123Z), "AWS "+string(docKey)+":"
	byDate := header + signV2("GET\n\n\n"+date+"\n"+resource)
	byAmzDate := header + signV2("GET\n\n\n\nx-amz-date:"+date+"\n"+resource)
	link := linkV2("GET", path, "acl", resource).Query
	verify := func(values ...string) (Verified, error) {
		r := &Request{Method: "GET", Path: path, Query: values[3], Header: map[string][]string{}}
		for i, name := range []string{"Authorization", "Date", "X-Amz-Date"} {
			if values[i] != "" {
				r.Header[name] = strings.Split(values[i], "\n")
			}
		}
		return v2Verifier(SigV2All).Verify(r, v2Time, docLookup)
	}
	var linked Verified
	for _, s := range [][]string{{byDate, date, "", "acl"}, {byAmzDate, "", date, "acl"},
		{"", "", "", link}} {
		var err error
		if linked, err = verify(s...); err != nil || linked.Key != docKey {
			f.Fatalf("%q: %v", s, err)
		}
		f.Add(s[0], s[1], s[2], s[3])
	}
	f.Fuzz(func(t *testing.T, authorization, date, amzDate, query string) {
		v, err := verify(authorization, date, amzDate, query)
		wantRefusal(t, err)
		if err != nil || v.Mechanism == Anonymous {
			return
		}
		params, _ := parseQuery(query)
		signed, _ := appendSubresourcesV2([]byte(path), params)
		byHeader := (authorization == byDate || authorization == byAmzDate) && v.At.Equal(v2Time)
		if v.Key != docKey || string(signed) != resource || (!byHeader &&
			v.PresignedSignature != linked.PresignedSignature) {
			t.Fatalf("%q of %q, %q with %q verifies", authorization, date, amzDate, query)
		}
	})
}

//fuzz:strangers
func FuzzPolicy(f *testing.F) {
	f.Add(postPolicy)
	f.Add(`{"expiration":"2015-12-30T12:00:00Z","conditions":[["content-length-range",0,1]]}`)
	f.Add(`{"expiration":"","conditions":[[[[[]]]]]}`)
	f.Fuzz(func(t *testing.T, policy string) {
		p, err := ParsePostPolicy(base64.StdEncoding.EncodeToString([]byte(policy)))
		wantRefusal(t, err)
		if err == nil {
			wantRefusal(t, p.Check(postForm(policy), "sigv4examplebucket", "k", postTime))
			wantRefusal(t, p.CheckSize(0))
			_, err = post(postForm(policy), postTime)
			wantRefusal(t, err)
		}
	})
}

//fuzz:strangers
func FuzzChecksum(f *testing.F) {
	f.Add(uint8(CRC32), "AAAAAA==")
	f.Add(uint8(SHA256), "")
	f.Fuzz(func(t *testing.T, a uint8, text string) {
		sum, err := ParseChecksum(Algorithm(a), text)
		wantRefusal(t, err)
		if err == nil && sum.String() != text {
			t.Fatalf("%q comes back as %q", text, sum)
		}
	})
}
