package s3_test

import (
	"strings"

	"granary/core/api/s3/internal/s3xml"
)

// badNames returns requests with a malformed bucket name, key or query.
func badNames() []badInput {
	long := strings.Repeat("k", 1025)
	return []badInput{
		{name: "key too long", status: 400, code: "KeyTooLongError", ask: putData("/bucket/" + long)},
		{name: "key not UTF-8", status: 400, code: "InvalidURI", ask: putData("/bucket/a%ff")},
		{
			name:   "bad escape in path",
			status: 400,
			code:   "InvalidURI",
			ask: ask{
				method: "PUT",
				target: "/bucket/a%2",
				key:    "-",
			},
		},
		{
			name:   "bad escape in query",
			status: 400,
			code:   "InvalidURI",
			ask: ask{
				method: "PUT",
				target: "/bucket/a?x=%zz",
				key:    "-",
			},
		},
		{
			name:   "too many parameters",
			status: 400,
			code:   "InvalidURI",
			ask:    ask{method: "GET", target: "/bucket?" + strings.Repeat("a&", 300)},
		},
		{
			name:   "bucket name with capitals",
			status: 400,
			code:   "InvalidBucketName",
			ask: ask{
				method: "PUT",
				target: "/Bucket",
			},
		},
		{name: "bucket name too short", status: 400, code: "InvalidBucketName", ask: ask{method: "PUT", target: "/ab"}},
		{
			name:   "bucket name like an address",
			status: 400,
			code:   "InvalidBucketName",
			ask: ask{
				method: "PUT",
				target: "/1.2.3.4",
			},
		},
		{
			name:   "bucket name with an escape",
			status: 400,
			code:   "InvalidBucketName",
			ask: ask{
				method: "PUT",
				target: "/a%2Fb/key",
			},
		},
		{name: "no bucket", status: 400, code: "InvalidBucketName", ask: putData("//key")},
	}
}

// badHeaders returns requests whose headers are too large or not in UTF-8.
func badHeaders() []badInput {
	return []badInput{
		{
			name:   "metadata too large",
			status: 400,
			code:   "MetadataTooLarge",
			ask:    putData("/bucket/a", "X-Amz-Meta-A: "+strings.Repeat("x", 2048)),
		},
		{
			name:   "header in Latin-1",
			status: 400,
			code:   "InvalidArgument",
			ask:    putData("/bucket/a", "Content-Disposition: attachment; filename=caf\xe9"),
		},
		{
			name:   "metadata in Latin-1",
			status: 400,
			code:   "InvalidArgument",
			ask:    ask{method: "POST", target: "/bucket/a?uploads", headers: []string{"X-Amz-Meta-A: caf\xe9"}},
		},
		{
			name:   "redirect of a copy in Latin-1",
			status: 400,
			code:   "InvalidRedirectLocation",
			ask: ask{
				method: "PUT",
				target: "/bucket/a",
				headers: []string{"X-Amz-Copy-Source: bucket/here",
					"X-Amz-Website-Redirect-Location: /caf\xe9"},
			},
		},
		{
			name:   "kept headers too large",
			status: 400,
			code:   "RequestHeaderSectionTooLarge",
			ask:    putData("/bucket/a", "Cache-Control: "+strings.Repeat("x", 5000)),
		},
		{
			name:   "headers too large",
			status: 400,
			code:   "RequestHeaderSectionTooLarge",
			ask:    putData("/bucket/a", "Other: "+strings.Repeat("x", 33000)),
		},
	}
}

// badOperations returns requests whose headers, parameters or settings do not fit their operation.
func badOperations() []badInput {
	return []badInput{
		{
			name:   "condition on put",
			status: 412,
			code:   "PreconditionFailed",
			ask:    putData("/bucket/a", "If-None-Match: *"),
		},
		{
			name:   "condition on a missing object",
			status: 404,
			code:   "NoSuchKey",
			ask: putData("/bucket/missing",
				"If-Match: *"),
		},
		{
			name:   "two conditions",
			status: 501,
			code:   "NotImplemented",
			ask: putData("/bucket/a", "If-None-Match: *",
				"If-Match: *"),
		},
		{
			name:   "condition on an ETag that is not there",
			status: 501,
			code:   "NotImplemented",
			ask:    putData("/bucket/a", `If-None-Match: "x"`),
		},
		{
			name:   "condition on a time",
			status: 501,
			code:   "NotImplemented",
			ask:    putData("/bucket/a", "If-Unmodified-Since: Mon, 02 Jan 2006 15:04:05 GMT"),
		},
		{
			name:   "condition on delete",
			status: 412,
			code:   "PreconditionFailed",
			ask:    ask{method: "DELETE", target: "/bucket/a", headers: []string{"If-Match: x"}},
		},
		{
			name:   "condition on complete",
			status: 412,
			code:   "PreconditionFailed",
			ask: ask{
				method:  "POST",
				target:  "/bucket/a?" + lastUpload,
				headers: []string{"If-None-Match: *"},
				body:    completeUploadXML("<Part><PartNumber>2</PartNumber><ETag>" + md5Of("x") + "</ETag></Part>"),
			},
		},
		{
			name:   "encryption",
			status: 501,
			code:   "NotImplemented",
			ask: putData("/bucket/a",
				"X-Amz-Server-Side-Encryption: aws:kms"),
		},
		{
			name:   "object lock",
			status: 400,
			code:   "InvalidRequest",
			ask: putData("/bucket/a",
				"X-Amz-Object-Lock-Mode: GOVERNANCE"),
		},
		{name: "malformed tags", status: 400, code: "InvalidTag", ask: putData("/bucket/a", "X-Amz-Tagging: a=%")},
		{
			name:   "public acl",
			status: 400,
			code:   "AccessControlListNotSupported",
			ask: putData("/bucket/a",
				"X-Amz-Acl: public-read"),
		},
		{
			name:   "grant",
			status: 400,
			code:   "AccessControlListNotSupported",
			ask: putData("/bucket/a",
				"X-Amz-Grant-Read: id=1"),
		},
		{
			name:   "storage class",
			status: 400,
			code:   "InvalidStorageClass",
			ask: putData("/bucket/a",
				"X-Amz-Storage-Class: OUTPOSTS"),
		},
		{
			name:   "session token",
			status: 400,
			code:   "InvalidToken",
			ask:    putData("/bucket/a", "X-Amz-Security-Token: x"),
		},
		{
			name:   "version of a get",
			status: 404,
			code:   "NoSuchVersion",
			ask: ask{
				method: "GET",
				target: "/bucket/a?versionId=" + absentVersion,
			},
		},
		{
			name:   "malformed version of a get",
			status: 400,
			code:   "InvalidArgument",
			ask: ask{
				method: "GET",
				target: "/bucket/a?versionId=x",
			},
		},
		{name: "version of a put", status: 400, code: "InvalidArgument", ask: putData("/bucket/a?versionId=null")},
		{
			name:   "malformed version of a delete",
			status: 400,
			code:   "InvalidArgument",
			ask:    ask{method: "DELETE", target: "/bucket/a?versionId=1"},
		},
		{
			name:   "unknown sub-resource of a delete",
			status: 501,
			code:   "NotImplemented",
			ask:    ask{method: "DELETE", target: "/bucket/a?annotations"},
		},
		{
			name:   "unknown sub-resource of a put",
			status: 501,
			code:   "NotImplemented",
			ask:    putData("/bucket/a?annotations="),
		},
		{
			name:   "acl of a delete",
			status: 405,
			code:   "MethodNotAllowed",
			ask: ask{
				method: "DELETE",
				target: "/bucket/a?acl",
			},
		},
		{name: "tags of a head", status: 405, ask: ask{method: "HEAD", target: "/bucket/a?tagging"}},
		{
			name:   "tags of no object",
			status: 404,
			code:   "NoSuchKey",
			ask: ask{
				method: "GET",
				target: "/bucket/b?tagging",
			},
		},
		{
			name:   "tags of no version",
			status: 404,
			code:   "NoSuchVersion",
			ask:    ask{method: "DELETE", target: "/bucket/a?tagging&versionId=" + absentVersion},
		},
		{
			name:   "two settings",
			status: 400,
			code:   "InvalidArgument",
			ask: ask{
				method: "GET",
				target: "/bucket?versioning&logging",
			},
		},
		{
			name:   "setting with a strange parameter",
			status: 501,
			code:   "NotImplemented",
			ask:    ask{method: "DELETE", target: "/bucket?tagging&force"},
		},
		{
			name:   "setting cut off",
			status: 400,
			code:   "MalformedXML",
			ask:    ask{method: "PUT", target: "/bucket?logging", body: "<BucketLoggingStatus>"},
		},
		{
			name:   "setting too large",
			status: 400,
			code:   "MaxMessageLengthExceeded",
			ask:    ask{method: "PUT", target: "/bucket?logging", body: strings.Repeat(" ", s3xml.SettingBodyMax+1)},
		},
		{
			name:   "one of no configurations",
			status: 404,
			code:   "NoSuchConfiguration",
			ask:    ask{method: "GET", target: "/bucket?metrics&id=all"},
		},
		{
			name:   "no attributes",
			status: 400,
			code:   "InvalidArgument",
			ask: ask{
				method: "GET",
				target: "/bucket/a?attributes",
			},
		},
		{
			name:   "unknown attribute",
			status: 400,
			code:   "InvalidArgument",
			ask: ask{
				method:  "GET",
				target:  "/bucket/a?attributes",
				headers: []string{"X-Amz-Object-Attributes: ETag,Color"},
			},
		},
		{
			name:   "version marker without key",
			status: 400,
			code:   "InvalidArgument",
			ask:    ask{method: "GET", target: "/bucket?versions&version-id-marker=null"},
		},
		{
			name:   "consistency unknown",
			status: 400,
			code:   "InvalidArgument",
			ask:    ask{method: "GET", target: "/bucket/a", headers: []string{"X-Granary-Consistency: strong"}},
		},
		{
			name:   "two operations",
			status: 400,
			code:   "InvalidArgument",
			ask: ask{
				method: "GET",
				target: "/bucket?location&uploads",
			},
		},
		{
			name:   "operation and acl",
			status: 400,
			code:   "InvalidArgument",
			ask:    ask{method: "PUT", target: "/bucket/a?" + lastUpload + "&partNumber=1&acl"},
		},
		{name: "no form", status: 412, code: "PreconditionFailed", ask: ask{method: "POST", target: "/bucket"}},
		{name: "post on a key", status: 405, code: "MethodNotAllowed", ask: ask{method: "POST", target: "/bucket/a"}},
		{
			name:   "preflight that is none",
			status: 400,
			code:   "BadRequest",
			ask:    ask{method: "OPTIONS", target: "/bucket/a", key: "-"},
		},
		{name: "preflight without rules", status: 403, code: "AccessForbidden", ask: preflight("/bucket/a?uploads")},
		{name: "preflight of no bucket", status: 403, code: "AccessForbidden", ask: preflight("/nowhere/a")},
		{name: "preflight of all buckets", status: 403, code: "AccessForbidden", ask: preflight("/")},
		{
			name:   "no rules to get",
			status: 404,
			code:   "NoSuchCORSConfiguration",
			ask: ask{
				method: "GET",
				target: "/bucket?cors",
			},
		},
		{name: "rules cut off", status: 400, code: "MalformedXML", ask: putRules("<CORSRule>")},
		{name: "no rules", status: 400, code: "MalformedXML", ask: putRules("")},
		{
			name:   "rule of two wildcards",
			status: 400,
			code:   "InvalidRequest",
			ask:    putRules(corsXML("https://*.*", "GET", "")),
		},
		{
			name:   "rule with a method beyond S3's",
			status: 400,
			code:   "InvalidRequest",
			ask:    putRules(corsXML("*", "PATCH", "")),
		},
		{
			name:   "rule with a word for a time",
			status: 400,
			code:   "InvalidRequest",
			ask:    putRules(corsXML("*", "GET", "<MaxAgeSeconds>soon</MaxAgeSeconds>")),
		},
		{
			name:   "101 rules",
			status: 400,
			code:   "InvalidRequest",
			ask: putRules(strings.Repeat(corsXML("*", "GET", ""),
				101)),
		},
		{
			name:   "rules too large",
			status: 400,
			code:   "MaxMessageLengthExceeded",
			ask:    putRules(strings.Repeat(" ", corsBodyMax)),
		},
		{
			name:   "rules of an object",
			status: 405,
			code:   "MethodNotAllowed",
			ask: ask{
				method: "PUT",
				target: "/bucket/a?cors",
			},
		},
		{
			name:   "parameter twice",
			status: 400,
			code:   "InvalidArgument",
			ask: ask{
				method: "GET",
				target: "/bucket?prefix=a&prefix=b",
			},
		},

		{
			name:   "max-keys negative",
			status: 400,
			code:   "InvalidArgument",
			ask: ask{
				method: "GET",
				target: "/bucket?max-keys=-1",
			},
		},
		{
			name:   "encoding unknown",
			status: 400,
			code:   "InvalidArgument",
			ask: ask{
				method: "GET",
				target: "/bucket?encoding-type=b64",
			},
		},
		{
			name:   "list type 3",
			status: 400,
			code:   "InvalidArgument",
			ask: ask{
				method: "GET",
				target: "/bucket?list-type=3",
			},
		},
		{
			name:   "empty token",
			status: 400,
			code:   "InvalidArgument",
			ask:    ask{method: "GET", target: "/bucket?list-type=2&continuation-token="},
		},
		{
			name:   "override with a line break",
			status: 400,
			code:   "InvalidArgument",
			ask:    ask{method: "GET", target: "/bucket/a?response-content-type=a%0d%0aX:y"},
		},
	}
}

// badCopiesAndCreations returns invalid requests to copy an object or create a bucket.
func badCopiesAndCreations() []badInput {
	return []badInput{
		{
			name:   "copy source without key",
			status: 400,
			code:   "InvalidArgument",
			ask: putData("/bucket/a",
				"X-Amz-Copy-Source: bucket"),
		},
		{
			name:   "copy of a version",
			status: 404,
			code:   "NoSuchVersion",
			ask:    putData("/bucket/a", "X-Amz-Copy-Source: bucket/a?versionId="+absentVersion),
		},
		{
			name:   "copy with a bare question mark",
			status: 400,
			code:   "InvalidArgument",
			ask:    putData("/bucket/a", "X-Amz-Copy-Source: bucket/a?b"),
		},
		{
			name:   "copy from an access point",
			status: 400,
			code:   "InvalidArgument",
			ask:    putData("/bucket/a", "X-Amz-Copy-Source: arn:aws:s3:x:1:accesspoint/a/object/b"),
		},
		{
			name:   "copy from a strange bucket",
			status: 400,
			code:   "InvalidBucketName",
			ask:    putData("/bucket/a", "X-Amz-Copy-Source: No/key"),
		},
		{
			name:   "copy from no bucket",
			status: 404,
			code:   "NoSuchBucket",
			ask: putData("/bucket/a",
				"X-Amz-Copy-Source: nowhere/key"),
		},
		{
			name:   "copy directive",
			status: 400,
			code:   "InvalidArgument",
			ask:    putData("/bucket/a", "X-Amz-Copy-Source: bucket/b", "X-Amz-Metadata-Directive: MERGE"),
		},
		{
			name:   "copy range open",
			status: 400,
			code:   "InvalidArgument",
			ask: putData("/bucket/a?partNumber=1&"+lastUpload,
				"X-Amz-Copy-Source: bucket/b", "X-Amz-Copy-Source-Range: bytes=1-"),
		},
		{
			name:   "metadata of a part",
			status: 400,
			code:   "InvalidArgument",
			ask:    putData("/bucket/a?partNumber=1&"+lastUpload, "X-Amz-Meta-A: b"),
		},
		{
			name:   "owner differs",
			status: 403,
			code:   "AccessDenied",
			ask: putData("/bucket/a",
				"X-Amz-Expected-Bucket-Owner: 123456789012"),
		},
		{
			name:   "region in a create",
			status: 400,
			code:   "MalformedXML",
			ask: ask{
				method: "PUT",
				target: "/bucket2",
				body:   "<x/>",
			},
		},
		{
			name:   "digest of a create",
			status: 400,
			code:   "BadDigest",
			ask: ask{
				method:  "PUT",
				target:  "/bucket2",
				headers: []string{"X-Amz-Checksum-Crc32: AAAAAQ=="},
			},
		},
		{
			name:   "directory bucket",
			status: 501,
			code:   "NotImplemented",
			ask: ask{
				method: "PUT",
				target: "/bucket2",
				body:   "<CreateBucketConfiguration><Bucket/></CreateBucketConfiguration>",
			},
		},
	}
}
