package auth

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// signed returns a correctly signed request, which a bad-input case then changes.
func signed(t testing.TB) *Request {
	r := &Request{
		Method:        "PUT",
		Path:          "/b/k",
		Query:         "x=1",
		Host:          docHost,
		ContentLength: 5,
		Header:        map[string][]string{"X-Amz-Meta-A": {"one"}, "Content-Type": {"text/plain"}},
	}
	if _, err := docSigner().Sign(r, docTime, modeNames[Unsigned]); err != nil {
		t.Fatal(err)
	}
	return r
}

// presigned is signed for the query form.
func presigned(t testing.TB) *Request {
	r := &Request{
		Method: "GET",
		Path:   "/b/k",
		Query:  "versionId=1",
		Host:   docHost,
		Header: map[string][]string{},
	}
	query, err := docSigner().Presign(r, docTime, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	r.Query = query
	return r
}

// edit replaces a piece of the Authorization header.
func edit(old, new string) func(*Request) {
	return func(r *Request) {
		a := r.Header["Authorization"][0]
		if !strings.Contains(a, old) {
			panic("no " + old + " in " + a)
		}
		r.Header["Authorization"] = []string{strings.Replace(a, old, new, 1)}
	}
}

// query replaces a piece of the query.
func query(old, new string) func(*Request) {
	return func(r *Request) {
		if !strings.Contains(r.Query, old) {
			panic("no " + old + " in " + r.Query)
		}
		r.Query = strings.Replace(r.Query, old, new, 1)
	}
}

// head sets a header.
func head(name string, values ...string) func(*Request) {
	return func(r *Request) { r.Header[name] = values }
}

// badCase is one fault in a request.
type badCase struct {
	name  string
	spoil func(*Request)
	kind  Kind
	code  string
}

func TestBadHeaderForm(t *testing.T) {
	const malformed = "AuthorizationHeaderMalformed"
	testBad(t, signed, []badCase{
		{
			name:  "signature",
			spoil: edit("Signature=", "Signature=00"),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{
			name:  "signature digits",
			spoil: edit("Signature=", "Signature=zz"),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{
			name:  "no signature",
			spoil: edit(", Signature=", ", Signatur="),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{
			name: "two credentials",
			spoil: edit("SignedHeaders",
				"Credential=a/20130524/us-east-1/s3/aws4_request, SignedHeaders"),
			kind: ErrMalformedAuthorization,
			code: malformed,
		},
		{name: "no key", spoil: edit("AKIAIOSFODNN7EXAMPLE", ""), kind: ErrMalformedAuthorization, code: malformed},
		{
			name:  "short credential",
			spoil: edit("/s3/aws4_request", "/aws4_request"),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{
			name:  "no terminator",
			spoil: edit("aws4_request", "aws5_request"),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{name: "region", spoil: edit("us-east-1", "eu-west-1"), kind: ErrMalformedAuthorization, code: malformed},
		{name: "service", spoil: edit("/s3/", "/k2v/"), kind: ErrMalformedAuthorization, code: malformed},
		{name: "scope day", spoil: edit("20130524", "20130525"), kind: ErrMalformedAuthorization, code: malformed},
		{
			name:  "scope day format",
			spoil: edit("20130524", "2013-524"),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{
			name:  "only scheme",
			spoil: head("Authorization", "AWS4-HMAC-SHA256"),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{name: "upper case name", spoil: edit("host;", "Host;"), kind: ErrMalformedAuthorization, code: malformed},
		{name: "name twice", spoil: edit("host;", "host;host;"), kind: ErrMalformedAuthorization, code: malformed},
		{name: "empty name", spoil: edit("host;", "host;;"), kind: ErrMalformedAuthorization, code: malformed},
		{
			name:  "date twice",
			spoil: head("X-Amz-Date", docStamp, docStamp),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{
			name:  "huge header",
			spoil: edit("SignedHeaders=", "SignedHeaders="+strings.Repeat("a", 9000)),
			kind:  ErrTooLarge,
			code:  "RequestHeaderSectionTooLarge",
		},
		{
			name:  "many names",
			spoil: edit("SignedHeaders=", "SignedHeaders="+strings.Repeat("a;", 300)),
			kind:  ErrTooLarge,
			code:  "RequestHeaderSectionTooLarge",
		},
		{
			name:  "SigV2",
			spoil: head("Authorization", "AWS AKIA:frJIUN8DYpKDtOLCwo//yllqDzg="),
			kind:  ErrUnsupportedMechanism,
			code:  "InvalidRequest",
		},
		{
			name:  "SigV4A",
			spoil: edit("AWS4-HMAC-SHA256", "AWS4-ECDSA-P256-SHA256"),
			kind:  ErrUnsupportedMechanism,
			code:  "InvalidRequest",
		},
		{
			name:  "Bearer",
			spoil: head("Authorization", "Bearer x"),
			kind:  ErrUnsupportedMechanism,
			code:  "InvalidRequest",
		},
		{name: "empty", spoil: head("Authorization", ""), kind: ErrUnsupportedMechanism, code: "InvalidRequest"},
		{name: "two headers", spoil: head("Authorization", "a", "b"), kind: ErrTwoMechanisms, code: "InvalidArgument"},
		{
			name:  "query as well",
			spoil: query("x=1", "X-Amz-Signature=1"),
			kind:  ErrTwoMechanisms,
			code:  "InvalidArgument",
		},
		{name: "token", spoil: head("X-Amz-Security-Token", "t"), kind: ErrUnsignedHeader, code: "AccessDenied"},
		{name: "unknown key", spoil: edit("AKIA", "AKIB"), kind: ErrUnknownKey, code: "InvalidAccessKeyId"},
		{
			name:  "no date",
			spoil: func(r *Request) { delete(r.Header, "X-Amz-Date") },
			kind:  ErrMissingDate,
			code:  "AccessDenied",
		},
		{name: "bad date", spoil: head("X-Amz-Date", "20130524T000000"), kind: ErrMalformedDate, code: "AccessDenied"},
		{
			name:  "no such date",
			spoil: head("X-Amz-Date", "20130524T250000Z"),
			kind:  ErrMalformedDate,
			code:  "AccessDenied",
		},
		{name: "skew", spoil: head("X-Amz-Date", "20130524T001501Z"), kind: ErrSkew, code: "RequestTimeTooSkewed"},
		{name: "host not signed", spoil: edit("host;", ""), kind: ErrUnsignedHeader, code: "AccessDenied"},
		{
			name:  "header not signed",
			spoil: head("X-Amz-Acl", "public-read"),
			kind:  ErrUnsignedHeader,
			code:  "AccessDenied",
		},
		{
			name:  "no hash",
			spoil: func(r *Request) { delete(r.Header, "X-Amz-Content-Sha256") },
			kind:  ErrMissingContentSHA256,
			code:  "MissingSecurityHeader",
		},
		{
			name:  "bad hash",
			spoil: head("X-Amz-Content-Sha256", "abc"),
			kind:  ErrMalformedContentSHA256,
			code:  "InvalidArgument",
		},
		{
			name:  "SigV4A chunks",
			spoil: head("X-Amz-Content-Sha256", "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD"),
			kind:  ErrUnsupportedMechanism,
			code:  "InvalidRequest",
		},
		{
			name:  "other hash",
			spoil: head("X-Amz-Content-Sha256", emptySHA256),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{name: "path escape", spoil: func(r *Request) { r.Path = "/b/%zz" }, kind: ErrMalformedURI, code: "InvalidURI"},
		{
			name:  "path escape cut",
			spoil: func(r *Request) { r.Path = "/b/%4" },
			kind:  ErrMalformedURI,
			code:  "InvalidURI",
		},
		{name: "query escape", spoil: query("x=1", "x=%4"), kind: ErrMalformedURI, code: "InvalidURI"},
		{
			name:  "many parameters",
			spoil: query("x=1", strings.Repeat("a&", 2000)),
			kind:  ErrTooLarge,
			code:  "RequestHeaderSectionTooLarge",
		},
		{
			name:  "method",
			spoil: func(r *Request) { r.Method = "GET" },
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{name: "path", spoil: func(r *Request) { r.Path = "/b/k2" }, kind: ErrSignature, code: "SignatureDoesNotMatch"},
		{
			name:  "dots resolved",
			spoil: func(r *Request) { r.Path = "/b/./k" },
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{name: "query", spoil: query("x=1", "x=2"), kind: ErrSignature, code: "SignatureDoesNotMatch"},
		{name: "query added", spoil: query("x=1", "x=1&acl"), kind: ErrSignature, code: "SignatureDoesNotMatch"},
		{name: "host", spoil: func(r *Request) { r.Host = "other" }, kind: ErrSignature, code: "SignatureDoesNotMatch"},
		{name: "header", spoil: head("X-Amz-Meta-A", "two"), kind: ErrSignature, code: "SignatureDoesNotMatch"},
		{
			name:  "header added to",
			spoil: head("X-Amz-Meta-A", "one", "two"),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{
			name:  "signed header gone",
			spoil: func(r *Request) { delete(r.Header, "Content-Type") },
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
	})
}

func TestBadQueryForm(t *testing.T) {
	const malformed = "AuthorizationQueryParametersError"
	drop := func(name string) func(*Request) { return query(name+"=", "Y=") }
	testBad(t, presigned, []badCase{
		{name: "no algorithm", spoil: drop("X-Amz-Algorithm"), kind: ErrMalformedAuthorization, code: malformed},
		{name: "no credential", spoil: drop("X-Amz-Credential"), kind: ErrMalformedAuthorization, code: malformed},
		{name: "no date", spoil: drop("X-Amz-Date"), kind: ErrMalformedAuthorization, code: malformed},
		{name: "no expires", spoil: drop("X-Amz-Expires"), kind: ErrMalformedAuthorization, code: malformed},
		{name: "no signature", spoil: drop("X-Amz-Signature"), kind: ErrMalformedAuthorization, code: malformed},
		{
			name:  "no signed headers",
			spoil: drop("X-Amz-SignedHeaders"),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{
			name:  "twice",
			spoil: query("X-Amz-Date=", "X-Amz-Date=1&X-Amz-Date="),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{
			name:  "zero life",
			spoil: query("X-Amz-Expires=3600", "X-Amz-Expires=0"),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{
			name:  "long life",
			spoil: query("X-Amz-Expires=3600", "X-Amz-Expires=604801"),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{
			name:  "negative life",
			spoil: query("X-Amz-Expires=3600", "X-Amz-Expires=-1"),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{name: "region", spoil: query("us-east-1", "us-east-2"), kind: ErrMalformedAuthorization, code: malformed},
		{name: "date", spoil: query("X-Amz-Date=2013", "X-Amz-Date=x013"), kind: ErrMalformedDate, code: malformed},
		{
			name:  "scope day",
			spoil: query("%2F20130524%2F", "%2F20130523%2F"),
			kind:  ErrMalformedAuthorization,
			code:  malformed,
		},
		{
			name:  "SigV4A",
			spoil: query("AWS4-HMAC-SHA256", "AWS4-ECDSA-P256-SHA256"),
			kind:  ErrUnsupportedMechanism,
			code:  "InvalidRequest",
		},
		{
			name:  "SigV2",
			spoil: func(r *Request) { r.Query = "AWSAccessKeyId=a&Expires=1&Signature=b" },
			kind:  ErrUnsupportedMechanism,
			code:  "InvalidRequest",
		},
		{
			name:  "token",
			spoil: query("versionId", "X-Amz-Security-Token=t&versionId"),
			kind:  ErrSessionToken,
			code:  "InvalidToken",
		},
		{
			name:  "future",
			spoil: query("X-Amz-Date=20130524T000000", "X-Amz-Date=20130524T001501"),
			kind:  ErrNotYetValid,
			code:  "AccessDenied",
		},
		{
			name:  "longer life",
			spoil: query("X-Amz-Expires=3600", "X-Amz-Expires=3601"),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{
			name:  "other version",
			spoil: query("versionId=1", "versionId=2"),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{name: "unsigned header", spoil: head("X-Amz-Meta-A", "x"), kind: ErrUnsignedHeader, code: "AccessDenied"},
		{
			name:  "hash that was not signed",
			spoil: head("X-Amz-Content-Sha256", emptySHA256),
			kind:  ErrSignature,
			code:  "SignatureDoesNotMatch",
		},
		{
			name: "hash against the parameter",
			spoil: func(r *Request) {
				query("versionId", "X-Amz-Content-Sha256=UNSIGNED-PAYLOAD&versionId")(r)
				head("X-Amz-Content-Sha256", emptySHA256)(r)
			},
			kind: ErrUnsignedHeader,
			code: "AccessDenied",
		},
		{
			name:  "signed chunks",
			spoil: query("versionId", "X-Amz-Content-Sha256="+modeNames[SignedChunks]+"&versionId"),
			kind:  ErrMalformedContentSHA256,
			code:  "InvalidArgument",
		},
	})
}

func TestPresignedWithUnsignedPayloadHeader(t *testing.T) {
	r := presigned(t)
	head("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")(r)
	if _, err := docVerifier().Verify(r, docTime, docLookup); err != nil {
		t.Error(err)
	}
}

// testBad adds one fault at a time to good requests, and expects one kind of error for each.
func testBad(t *testing.T, good func(testing.TB) *Request, cases []badCase) {
	if _, err := docVerifier().Verify(good(t), docTime, docLookup); err != nil {
		t.Fatalf("the good request: %v", err)
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			r := good(t)
			c.spoil(r)
			v, err := docVerifier().Verify(r, docTime, func(id KeyID, token string) ([]Secret, error) {
				if c.kind != ErrSignature && c.kind != ErrUnknownKey && c.kind != ErrSessionToken {
					t.Error("the key was looked up for a request that can be rejected without it")
				}
				return docLookup(id, token)
			})
			var e *Error
			if !errors.Is(err, c.kind) || !errors.As(err, &e) || e.Code() != c.code {
				t.Fatalf("got %v, want kind %q, code %s", err, c.kind, c.code)
			}
			if v.Key != "" || v.Mechanism != Anonymous {
				t.Errorf("a refused request is verified as %+v", v)
			}
			if strings.Contains(fmt.Sprintf("%+v", e), string(docSecret)) {
				t.Error("the error holds the secret")
			}
		})
	}
}

func TestKindsAreComplete(t *testing.T) {
	texts := map[string]Kind{}
	for k := Kind(1); int(k) < len(kinds); k++ {
		if k.Code() == "" || k.Error() == "" {
			t.Errorf("kind %d has no code or text", k)
		}
		if other, ok := texts[k.Error()]; ok {
			t.Errorf("kinds %d and %d say the same", k, other)
		}
		texts[k.Error()] = k
	}
}

func TestSkewBounds(t *testing.T) {
	for _, c := range []struct {
		off  time.Duration
		want bool
	}{
		{off: SkewMax, want: true},
		{off: -SkewMax, want: true},
		{off: SkewMax + 1, want: false},
		{off: -SkewMax - 1, want: false},
	} {
		_, err := docVerifier().Verify(signed(t), docTime.Add(c.off), docLookup)
		if (err == nil) != c.want || (err != nil && !errors.Is(err, ErrSkew)) {
			t.Errorf("clock off by %v: %v", c.off, err)
		}
	}
}

func TestWrongRegionNamesTheRightOne(t *testing.T) {
	r := signed(t)
	edit("us-east-1", "eu-west-1")(r)
	_, err := docVerifier().Verify(r, docTime, docLookup)
	var e *Error
	if !errors.As(err, &e) || e.Region != "us-east-1" {
		t.Fatalf("got %+v", err)
	}
}

// TestRegionAuto checks that the region auto is accepted beside the configured one.
func TestRegionAuto(t *testing.T) {
	v := docVerifier()
	for _, region := range []string{"auto", v.Region, "auto"} {
		signer := Signer{Key: docKey, Secret: docSecret, Region: region, Service: "s3"}
		r := &Request{Method: "GET", Path: "/", Host: "example.org", Header: http.Header{}}
		if _, err := signer.Sign(r, docTime, PayloadHash(Unsigned, [32]byte{})); err != nil {
			t.Fatal(err)
		}
		if _, err := v.Verify(r, docTime, docLookup); err != nil {
			t.Errorf("%s: %v", region, err)
		}
	}
}

func TestAnonymous(t *testing.T) {
	nobody := func(KeyID, string) ([]Secret, error) { panic("looked up a key for an anonymous request") }
	for _, c := range []struct {
		hash string
		mode PayloadMode
		kind Kind
	}{
		{hash: "", mode: Unsigned, kind: 0},
		{hash: emptySHA256, mode: Hashed, kind: 0},
		{hash: modeNames[UnsignedTrailer], mode: UnsignedTrailer, kind: 0},
		{hash: modeNames[SignedChunks], mode: 0, kind: ErrMalformedContentSHA256},
	} {
		r := &Request{
			Method: "GET",
			Path:   "/b/k",
			Query:  "Signature=1",
			Host:   docHost,
			Header: map[string][]string{},
		}
		if c.hash != "" {
			r.Header["X-Amz-Content-Sha256"] = []string{c.hash}
		}
		v, err := docVerifier().Verify(r, docTime, nobody)
		if (c.kind != 0 && !errors.Is(err, c.kind)) || (c.kind == 0 && err != nil) {
			t.Errorf("%s: %v", c.hash, err)
		}
		if v.Mechanism != Anonymous || v.Payload.Mode != c.mode {
			t.Errorf("%s: %+v", c.hash, v)
		}
	}
}

func TestSignerWithoutKeyIsAnonymous(t *testing.T) {
	r := &Request{Method: "GET", Path: "/b/k", Host: docHost, Header: map[string][]string{}}
	if _, err := new(Signer).Sign(r, docTime, emptySHA256); err != nil {
		t.Fatal(err)
	}
	v, err := docVerifier().Verify(r, docTime, nil)
	if err != nil || v.Mechanism != Anonymous || v.Payload.Mode != Hashed {
		t.Errorf("%+v, %v", v, err)
	}
}

func TestLookupFailureIsNotClientError(t *testing.T) {
	cause := errors.New("no quorum")
	_, err := docVerifier().Verify(signed(t), docTime, func(KeyID, string) ([]Secret, error) { return nil, cause })
	var e *Error
	if !errors.Is(err, cause) || errors.As(err, &e) {
		t.Fatalf("got %v", err)
	}
}

func TestDateHeaderAlone(t *testing.T) {
	c := docSigner().newClaim(docTime, modeNames[Unsigned])
	r := &Request{
		Method: "GET",
		Path:   "/",
		Host:   docHost,
		Header: map[string][]string{
			"Date":                 {"Fri, 24 May 2013 00:00:00 GMT"},
			"X-Amz-Content-Sha256": {c.payloadHash},
		},
	}
	c.signedHeaders = []string{"date", "host", "x-amz-content-sha256"}
	if _, err := docSigner().computeSignature(r, &c); err != nil {
		t.Fatal(err)
	}
	r.Header["Authorization"] = []string{docAuth(strings.Join(c.signedHeaders, ";"), fmt.Sprintf("%x", c.signature))}
	if _, err := docVerifier().Verify(r, docTime, docLookup); err != nil {
		t.Fatal(err)
	}
}

func TestChangedSecretIsRefused(t *testing.T) {
	v := docVerifier()
	secret := docSecret
	lookup := func(KeyID, string) ([]Secret, error) { return []Secret{secret}, nil }
	if _, err := v.Verify(signed(t), docTime, lookup); err != nil {
		t.Fatal(err)
	}
	secret = "changed"
	if _, err := v.Verify(signed(t), docTime, lookup); !errors.Is(err, ErrSignature) {
		t.Fatalf("after the secret changed: %v", err)
	}
}

// drawRequest draws a request with odd but legal parts.
func drawRequest(t *rapid.T) *Request {
	text := rapid.StringOfN(rapid.RuneFrom([]rune("aZ09-._~ +%/=&?#:;,é\x01\"'()*!$@[]")), 0, 12, -1)
	r := &Request{
		Method: rapid.SampledFrom([]string{"GET", "PUT", "POST", "DELETE", "HEAD"}).Draw(t, "method"),
		Host:   rapid.SampledFrom([]string{"localhost:3900", "b.s3.example.org", "[::1]:80"}).Draw(t, "host"),
		Header: map[string][]string{},
	}
	r.Path = "/" + EscapePath(text.Draw(t, "path"))
	var pieces []string
	for range rapid.IntRange(0, 5).Draw(t, "params") {
		piece := EscapeQuery("q" + text.Draw(t, "name"))
		if rapid.Bool().Draw(t, "valued") {
			piece += "=" + EscapeQuery(text.Draw(t, "value"))
		}
		pieces = append(pieces, piece)
	}
	r.Query = strings.Join(pieces, "&")
	for i := range rapid.IntRange(0, 4).Draw(t, "headers") {
		name := rapid.SampledFrom([]string{"X-Amz-Meta-A", "X-Amz-Acl", "Content-Type", "Range"}).Draw(t, "header")
		r.Header[name] = append(r.Header[name], fmt.Sprintf(" v%d \t %s ", i, text.Draw(t, "value")))
	}
	return r
}

func TestSignedVerifies(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := drawRequest(t)
		twice := rapid.Bool().Draw(t, "twice")
		s, v := docSigner(), docVerifier()
		s.PathTwice, v.PathTwice = twice, twice
		now := docTime.Add(time.Duration(rapid.Int64Range(0, 1e18).Draw(t, "now")))
		if rapid.Bool().Draw(t, "presign") {
			query, err := s.Presign(r, now, time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			r.Query = query
		} else if _, err := s.Sign(r, now, modeNames[Unsigned]); err != nil {
			t.Fatal(err)
		}
		if _, err := v.Verify(r, now, docLookup); err != nil {
			var e *Error
			errors.As(err, &e)
			t.Fatalf("%v\n%s", err, e.CanonicalRequest)
		}
		other := *s
		other.Secret = "another secret"
		if _, err := v.Verify(r, now, func(KeyID, string) ([]Secret, error) {
			return []Secret{other.Secret}, nil
		}); !errors.Is(err, ErrSignature) {
			t.Fatalf("with another secret: %v", err)
		}
		tamper(t, r)
		if _, err := v.Verify(r, now, docLookup); err == nil {
			t.Fatal("a changed request still verifies")
		}
	})
}

// tamper changes one thing that the signature covers.
func tamper(t *rapid.T, r *Request) {
	switch rapid.IntRange(0, 3).Draw(t, "spoil") {
	case 0:
		r.Path += "x"
	case 1:
		r.Query += "&added=1"
	case 2:
		r.Method += "X"
	case 3:
		covered := []string{}
		for _, name := range slices.Sorted(maps.Keys(r.Header)) {
			if name != "Authorization" {
				covered = append(covered, name)
			}
		}
		if len(covered) == 0 {
			r.Host += "x"
			return
		}
		name := rapid.SampledFrom(covered).Draw(t, "spoiled")
		r.Header[name] = append(slices.Clone(r.Header[name]), "more")
	}
}

// TestClaimedKey checks that the access key ID is extracted whether or not the signature is valid.
func TestClaimedKey(t *testing.T) {
	wrong := signed(t)
	edit("Signature=", "Signature=00")(wrong)
	old := &Request{Method: "GET", Path: "/b/k", Query: "AWSAccessKeyId=old&Expires=1&Signature=x"}
	for _, c := range []struct {
		r    *Request
		want KeyID
	}{
		{r: signed(t), want: docSigner().Key},
		{r: wrong, want: docSigner().Key},
		{r: presigned(t), want: docSigner().Key},
		{r: old, want: "old"},
		{r: &Request{Method: "GET", Path: "/b/k"}, want: ""},
		{r: &Request{Query: "%"}, want: ""},
	} {
		if got := ClaimedKey(c.r); got != c.want {
			t.Errorf("%s %v: claims %q, want %q", c.r.Query, c.r.Header, got, c.want)
		}
	}
}

// TestBothSecretsValidDuringRotation checks that every mechanism accepts either secret while a key is being
// rotated.
func TestBothSecretsValidDuringRotation(t *testing.T) {
	link := linkV2("GET", "/b/k", "", "/b/k")
	for name, verify := range map[string]func(SecretLookup) (Verified, error){
		"header": func(l SecretLookup) (Verified, error) { return docVerifier().Verify(signed(t), docTime, l) },
		"query":  func(l SecretLookup) (Verified, error) { return docVerifier().Verify(presigned(t), docTime, l) },
		"v2":     func(l SecretLookup) (Verified, error) { return v2Verifier(SigV2Links).Verify(link, v2Time, l) },
	} {
		for secrets, want := range map[[2]Secret]Secret{
			{"new", docSecret}: docSecret,
			{docSecret, "old"}: docSecret,
			{"new", "newer"}:   "",
		} {
			v, err := verify(func(KeyID, string) ([]Secret, error) { return secrets[:], nil })
			if v.Secret != want || (want == "" && !errors.Is(err, ErrSignature)) || (want != "" && err != nil) {
				t.Errorf("%s: signed by %q, %v", name, string(v.Secret), err)
			}
		}
	}
	_, err := docVerifier().Verify(signed(t), docTime,
		func(KeyID, string) ([]Secret, error) { return nil, ErrKeyExpired })
	if e := (*Error)(nil); !errors.As(err, &e) || e.Code() != "InvalidAccessKeyId" {
		t.Errorf("a key that has expired: %v", err)
	}
}
