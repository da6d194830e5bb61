package s3_test

import (
	"errors"
	"io"
	"net/http"
	"strings"

	"granary/core/s3/auth"
	"granary/core/store/object"
)

// badMultipartRequests returns invalid requests to upload a part or complete an upload.
func badMultipartRequests() []badInput {
	part := func(n, etag string) string {
		return "<Part><PartNumber>" + n + "</PartNumber><ETag>" + etag + "</ETag></Part>"
	}
	return []badInput{
		{name: "part 0", status: 400, code: "InvalidArgument", ask: putData("/bucket/a?partNumber=0&" + lastUpload)},
		{
			name:   "part 10001",
			status: 400,
			code:   "InvalidArgument",
			ask:    putData("/bucket/a?partNumber=10001&" + lastUpload),
		},
		{
			name:   "part word",
			status: 400,
			code:   "InvalidArgument",
			ask:    putData("/bucket/a?partNumber=one&" + lastUpload),
		},
		{name: "part absent", status: 400, code: "InvalidArgument", ask: putData("/bucket/a?" + lastUpload)},
		{name: "part without upload", status: 400, code: "InvalidArgument", ask: putData("/bucket/a?partNumber=1")},
		{
			name:   "upload id of another form",
			status: 404,
			code:   "NoSuchUpload",
			ask:    putData("/bucket/a?partNumber=1&uploadId=abc"),
		},
		{
			name:   "upload id unknown",
			status: 404,
			code:   "NoSuchUpload",
			ask:    putData("/bucket/a?partNumber=1&uploadId=" + object.UploadID{1}.String()),
		},
		{
			name:   "part number of a get",
			status: 400,
			code:   "InvalidArgument",
			ask:    ask{method: "GET", target: "/bucket/a?partNumber=0"},
		},
		{
			name:   "part number and range",
			status: 400,
			code:   "InvalidRequest",
			ask:    ask{method: "GET", target: "/bucket/a?partNumber=1", headers: []string{"Range: bytes=0-"}},
		},

		{
			name:   "complete without parts",
			status: 400,
			code:   "MalformedXML",
			ask:    ask{method: "POST", target: "/bucket/a?" + lastUpload, body: completeUploadXML("")},
		},
		{
			name:   "complete with part 0",
			status: 400,
			code:   "InvalidArgument",
			ask:    ask{method: "POST", target: "/bucket/a?" + lastUpload, body: completeUploadXML(part("0", "x"))},
		},
		{
			name:   "complete without etag",
			status: 400,
			code:   "MalformedXML",
			ask:    ask{method: "POST", target: "/bucket/a?" + lastUpload, body: completeUploadXML(part("1", ""))},
		},
		{
			name:   "complete with another root",
			status: 400,
			code:   "MalformedXML",
			ask: ask{
				method: "POST",
				target: "/bucket/a?" + lastUpload,
				body:   "<Complete>" + part("1", "x") + "</Complete>",
			},
		},
		{
			name:   "complete too large",
			status: 400,
			code:   "MaxMessageLengthExceeded",
			ask: ask{
				method: "POST",
				target: "/bucket/a?" + lastUpload,
				body: strings.Repeat(" ", completeUploadBodyMax+
					1),
			},
		},
		{
			name:   "complete with missing part",
			status: 400,
			code:   "InvalidPart",
			ask:    ask{method: "POST", target: "/bucket/a?" + lastUpload, body: completeUploadXML(part("7", "x"))},
		},
	}
}

// badDeletions returns invalid requests to delete several objects.
func badDeletions() []badInput {
	return []badInput{
		{
			name:   "delete cut off",
			status: 400,
			code:   "MalformedXML",
			ask:    ask{method: "POST", target: "/bucket?delete", body: "<Delete><Obj"},
		},
		{
			name:   "delete empty",
			status: 400,
			code:   "MalformedXML",
			ask: ask{
				method: "POST",
				target: "/bucket?delete",
				body:   "<Delete></Delete>",
			},
		},
		{
			name:   "delete with a size",
			status: 501,
			code:   "NotImplemented",
			ask: ask{
				method: "POST",
				target: "/bucket?delete",
				body:   "<Delete><Object><Key>a</Key><Size>1</Size></Object></Delete>",
			},
		},
		{
			name:   "delete with 101 elements that nobody knows",
			status: 400,
			code:   "MalformedXML",
			ask: ask{
				method: "POST",
				target: "/bucket?delete",
				body: "<Delete><Object><Key>a</Key></Object>" + unknownElements(101) +
					"</Delete>",
			},
		},
		{
			name:   "delete of 1001",
			status: 400,
			code:   "MalformedXML",
			ask: ask{
				method: "POST",
				target: "/bucket?delete",
				body:   "<Delete>" + strings.Repeat("<Object><Key>a</Key></Object>", 1001) + "</Delete>",
			},
		},
		{
			name:   "delete without digest",
			status: 400,
			code:   "InvalidRequest",
			ask: ask{
				method: "POST",
				target: "/bucket?delete",
				noSum:  true,
				body:   "<Delete><Object><Key>a</Key></Object></Delete>",
			},
		},
		{
			name:   "delete with a wrong digest",
			status: 400,
			code:   "BadDigest",
			ask: ask{
				method:  "POST",
				target:  "/bucket?delete",
				noSum:   true,
				headers: []string{"Content-Md5: 1B2M2Y8AsgTpgAmY7PhCfg=="},
				body:    "<Delete><Object><Key>a</Key></Object></Delete>",
			},
		},
		{
			name:   "delete with two roots",
			status: 400,
			code:   "MalformedXML",
			ask: ask{
				method: "POST",
				target: "/bucket?delete",
				body:   "<Delete><Object><Key>a</Key></Object></Delete><x/>",
			},
		},
		{
			name:   "delete with a directive",
			status: 400,
			code:   "MalformedXML",
			ask: ask{
				method: "POST",
				target: "/bucket?delete",
				body:   "<!DOCTYPE x><Delete><Object><Key>a</Key></Object></Delete>",
			},
		},
	}
}

// badChecksums returns requests whose checksum is malformed or does not match the body.
func badChecksums() []badInput {
	return []badInput{
		{
			name:   "md5 of another form",
			status: 400,
			code:   "InvalidDigest",
			ask:    putData("/bucket/a", "Content-Md5: xyz"),
		},
		{
			name:   "md5 mismatch",
			status: 400,
			code:   "BadDigest",
			ask: putData("/bucket/a",
				"Content-Md5: 1B2M2Y8AsgTpgAmY7PhCfg=="),
		},
		{
			name:   "checksum mismatch",
			status: 400,
			code:   "BadDigest",
			ask: putData("/bucket/a",
				"X-Amz-Checksum-Crc32: AAAAAA=="),
		},
		{
			name:   "checksum of another form",
			status: 400,
			code:   "InvalidRequest",
			ask: putData("/bucket/a",
				"X-Amz-Checksum-Crc32: AAAAA"),
		},
		{
			name:   "two checksums",
			status: 400,
			code:   "InvalidRequest",
			ask:    putData("/bucket/a", "X-Amz-Checksum-Crc32: AAAAAA==", "X-Amz-Checksum-Crc32c: AAAAAA=="),
		},
		{
			name:   "checksum type",
			status: 400,
			code:   "InvalidRequest",
			ask: ask{
				method: "POST",
				target: "/bucket/a?uploads",
				headers: []string{"X-Amz-Checksum-Algorithm: SHA1",
					"X-Amz-Checksum-Type: FULL_OBJECT"},
			},
		},
		{
			name:   "trailer mismatch",
			status: 400,
			code:   "BadDigest",
			ask: ask{
				method:  "PUT",
				target:  "/bucket/a",
				body:    "data",
				chunks:  auth.UnsignedTrailer,
				trailer: "x-amz-checksum-crc32:AAAAAA==",
			},
		},
	}
}

// badSignaturesAndBodies returns requests that fail authentication, or whose body does not arrive as declared.
func badSignaturesAndBodies() []badInput {
	return []badInput{
		{
			name:   "unknown key",
			status: 403,
			code:   "InvalidAccessKeyId",
			ask:    ask{method: "GET", target: "/bucket/a", key: "GKNOBODY", secret: "x"},
		},
		{
			name:   "wrong secret",
			status: 403,
			code:   "SignatureDoesNotMatch",
			ask: ask{
				method: "GET",
				target: "/bucket/a",
				secret: "x",
			},
		},
		{name: "anonymous", status: 403, code: "AccessDenied", ask: put2anonymous()},
		{
			name:   "path changed after signing",
			status: 403,
			code:   "SignatureDoesNotMatch",
			ask: ask{
				method: "DELETE",
				target: "/bucket/b",
				tamper: func(r *http.Request) { r.RequestURI = "/bucket/a" },
			},
		},
		{
			name:   "body changed",
			status: 400,
			code:   "XAmzContentSHA256Mismatch",
			ask: ask{
				method: "PUT",
				target: "/bucket/a",
				body:   "data",
				wire:   strings.NewReader("evil"),
			},
		},
		{
			name:   "body cut off",
			status: 400,
			code:   "IncompleteBody",
			ask: ask{
				method: "PUT",
				target: "/bucket/a",
				body:   "data",
				wire:   io.MultiReader(strings.NewReader("da"), errReader{io.ErrUnexpectedEOF}),
			},
		},
		{
			name:   "body short",
			status: 400,
			code:   "IncompleteBody",
			ask: ask{
				method: "PUT",
				target: "/bucket/a",
				body:   "data",
				wire:   strings.NewReader("dat"),
			},
		},
		{
			name:   "body too slow",
			status: 400,
			code:   "RequestTimeout",
			ask: ask{
				method: "PUT",
				target: "/bucket/a",
				body:   "data",
				wire:   errReader{slowError{}},
			},
		},
		{
			name:   "connection lost",
			status: 400,
			code:   "IncompleteBody",
			ask: ask{
				method: "PUT",
				target: "/bucket/a",
				body:   "data",
				wire:   errReader{errors.New("reset by peer")},
			},
		},
		{
			name:   "no length",
			status: 411,
			code:   "MissingContentLength",
			ask: ask{
				method: "PUT",
				target: "/bucket/a",
				body:   "data",
				tamper: func(r *http.Request) { r.ContentLength = -1 },
			},
		},
		{
			name:   "too large",
			status: 400,
			code:   "EntityTooLarge",
			ask: ask{
				method: "PUT",
				target: "/bucket/a",
				body:   "data",
				tamper: func(r *http.Request) { r.ContentLength = object.PutMax + 1 },
			},
		},
		{
			name:   "bad chunk signature",
			status: 403,
			code:   "SignatureDoesNotMatch",
			ask: ask{
				method: "PUT",
				target: "/bucket/a",
				body:   "data",
				chunks: auth.SignedChunks,
				wire: strings.NewReader("4;chunk-signature=" + strings.Repeat("0", 64) +
					"\r\ndata\r\n0;chunk-signature=" + strings.Repeat("0", 64) + "\r\n\r\n"),
			},
		},
		{
			name:   "chunked body cut off",
			status: 400,
			code:   "IncompleteBody",
			ask: ask{
				method: "PUT",
				target: "/bucket/a",
				body:   "data",
				chunks: auth.UnsignedTrailer,
				wire:   strings.NewReader("4\r\nda"),
			},
		},
	}
}
