package s3

import (
	"net/http"
	"strings"

	"granary/core/s3/lifecycle"
)

// supportLevel specifies whether the endpoint implements, ignores, restricts or rejects a header or
// parameter.
type supportLevel uint8

const (
	used     supportLevel = iota + 1 // implemented with the same meaning as in S3
	ignored                          // has no effect, in granary or in S3
	fixed                            // accepted only with the listed values
	rejected                         // the request fails with an explanation
)

// String returns the name of the support level, as shown on the compatibility page.
func (v supportLevel) String() string {
	return [...]string{"", "used", "ignored", "accepted with", "rejected"}[v]
}

// supportRule specifies whether a header, parameter or XML element is implemented, ignored or rejected for a
// set of operations. If several rules have the same name, the first that applies to the operation wins. If
// none applies, the name is unknown for that operation.
type supportRule struct {
	name     string // as spelled by S3; a trailing * matches any suffix
	ops      opSet
	handling supportLevel
	values   []string // accepted values, for fixed handling
	code     string   // S3 error code on rejection; NotImplemented if empty
	note     string   // explanation for the compatibility page and for error messages
}

const everyOther = everyOp

// Notes that several rules share.
const (
	noteEventHolds  = "event holds are not supported; use a legal hold, and set a retention before releasing it"
	noteNoNewObject = "only the request that starts an upload or a copy sets its lock"
)

// headerRules specifies the handling of request headers. Unlisted headers are ignored, because clients add
// new telemetry, hint and version headers all the time. Every header that is known to affect stored data,
// access to it or its deletion must therefore have a rule. The rules also apply to query parameters and
// form fields that stand for headers; see alias.go.
var headerRules = []supportRule{
	{"Authorization", everyOp, used, nil, "", "Signature Version 4; Version 2 if enabled in the configuration"},
	{"Host", everyOp, used, nil, "", "names the bucket in virtual-hosted-style requests"},
	{"Date", everyOp, used, nil, "", "signing time, if x-amz-date is absent"},
	{"Content-Length", everyOp, used, nil, "", ""},
	{"Transfer-Encoding", everyOp, used, nil, "", ""},
	{"Expect", everyOp, used, nil, "", "100-continue is sent when the body is read, after all other checks"},
	{"x-amz-date", everyOp, used, nil, "", ""},
	{"x-amz-content-sha256", everyOp, used, nil, "", "every mode of Signature Version 4"},
	{"x-amz-security-token", everyOp, used, nil, "", "session token of temporary credentials"},
	{"x-amz-s3session-token", everyOp, rejected, nil, "InvalidToken", "directory buckets are not supported"},

	{"Content-MD5", opsContent | opsDocument | opsOf(opCompleteMultipartUpload), used, nil, "", "checked"},
	{"x-amz-decoded-content-length", everyOp, used, nil, "", "length of a chunked body"},
	{"x-amz-trailer", opsContent | opsDocument, used, nil, "", "one x-amz-checksum-* field"},
	{"x-amz-sdk-checksum-algorithm", opsContent | opsDocument, used, nil, "", "must match the checksum that is sent"},
	{"x-amz-checksum-mode", opsReadObject, used, nil, "", "ENABLED returns the checksums of whole objects"},
	{"x-amz-checksum-algorithm", opsOf(opCreateMultipartUpload, opCopyObject, opPutObject, opPostObject),
		used, nil, "", "algorithm of the stored checksum; CRC64NVME by default"},
	{"x-amz-checksum-algorithm", opsOf(opUploadPart) | opsDocument, ignored, nil, "",
		"implied by the checksum header"},
	{"x-amz-checksum-type", opsOf(opCreateMultipartUpload, opCompleteMultipartUpload), used, nil, "", ""},
	{"x-amz-checksum-type", opsOf(opPutObject), fixed, []string{"FULL_OBJECT"}, "",
		"the only type for objects uploaded in one request"},
	{"x-amz-checksum-type", opsOf(opUploadPart), ignored, nil, "", "determined by the multipart upload"},
	{"x-amz-checksum-*", opsContent | opsDocument, used, nil, "",
		"verified and stored: crc32, crc32c, crc64nvme, sha1, sha256, sha512, md5, xxhash64, xxhash3, " +
			"xxhash128"},
	{"x-amz-checksum-*", opsOf(opCompleteMultipartUpload), used, nil, "", "checksum of the whole object"},
	{"x-amz-mp-object-size", opsOf(opCompleteMultipartUpload), used, nil, "", "checked"},

	{"Content-Type", opsStoreHeaders, used, nil, "", "stored with the object"},
	{"Content-Encoding", opsStoreHeaders, used, nil, "", "stored without aws-chunked"},
	{"Cache-Control", opsStoreHeaders, used, nil, "", "stored with the object"},
	{"Content-Disposition", opsStoreHeaders, used, nil, "", "stored with the object"},
	{"Content-Language", opsStoreHeaders, used, nil, "", "stored with the object"},
	{"Expires", opsStoreHeaders, used, nil, "", "stored with the object"},
	{"x-amz-meta-*", opsStoreHeaders, used, nil, "", "stored with the object; 2 KiB in total"},
	{"x-amz-meta-*", opsPart, rejected, nil, "InvalidArgument", "metadata applies to the whole object, not to a " +
		"part"},

	{"Range", opsReadObject, used, nil, "", "a single range; multiple ranges return the whole object"},
	{"If-Range", opsReadObject, used, nil, "", ""},
	{"If-Match", opsConditional, used, nil, "", ""},
	{"If-None-Match", opsConditional, used, nil, "", ""},
	{"If-Modified-Since", opsConditional, used, nil, "", ""},
	{"If-Unmodified-Since", opsConditional, used, nil, "", ""},
	{"If-Match", opsIfMatch, used, nil, "", "one ETag, or *; also requires permission to read the object"},
	{"If-None-Match", opsIfNoneMatch, fixed, []string{"*"}, "", "writes only if the object does not exist"},
	{"amz-sdk-invocation-id", opsIfMatch, used, nil, "", "identifies retries of a conditional write"},
	{"If-Match", opsWrite, rejected, nil, "", "the operation cannot be conditional"},
	{"If-None-Match", opsWrite, rejected, nil, "", "the operation does not support this condition"},
	{"If-Modified-Since", opsWrite, rejected, nil, "", "writes do not support time conditions"},
	{"If-Unmodified-Since", opsWrite, rejected, nil, "", "writes do not support time conditions"},
	{"x-amz-if-match-*", opsWrite, rejected, nil, "", "S3 supports it only for directory buckets"},

	{"x-amz-copy-source", opsCopy, used, nil, "",
		"bucket/key, URL-encoded, optionally with ?versionId=…"},
	{"x-amz-copy-source-range", opsOf(opUploadPartCopy), used, nil, "", "bytes=first-last"},
	{"x-amz-copy-source-if-match", opsCopy, used, nil, "", ""},
	{"x-amz-copy-source-if-none-match", opsCopy, used, nil, "", ""},
	{"x-amz-copy-source-if-modified-since", opsCopy, used, nil, "", ""},
	{"x-amz-copy-source-if-unmodified-since", opsCopy, used, nil, "", ""},
	{"x-amz-copy-source-server-side-encryption-customer-*", opsCopy, used, nil, "",
		"SSE-C key of the copy source"},
	{"x-amz-copy-source*", opsOf(opPostObject), rejected, nil, "InvalidArgument",
		"a form uploads its own content"},
	{"x-amz-metadata-directive", opsOf(opCopyObject), used, nil, "",
		"COPY keeps the source's metadata and, as in S3, ignores the request's; REPLACE uses the request's; " +
			"MOVE is an [extension](move.md) that also deletes the source"},
	{"x-amz-tagging-directive", opsOf(opCopyObject), used, nil, "",
		"COPY keeps the source's tags, regardless of the metadata directive; REPLACE uses the request's"},
	{"x-amz-object-annotation-directive", opsOf(opCopyObject), ignored, nil, "", "no object has annotations"},

	{"x-amz-expected-bucket-owner", everyOp ^ opsOf(opListBuckets, opCreateBucket), used, nil, "",
		"access key ID of the bucket's owner"},
	{"x-amz-source-expected-bucket-owner", opsCopy, used, nil, "",
		"access key ID of the source bucket's owner"},
	{"x-granary-consistency", everyOp ^ opsOf(opListBuckets, opCreateBucket), used, nil, "",
		"read-after-write, monotonic or eventual; defaults to the bucket's level"},
	{"x-granary-read-through", everyOp, used, nil, "", "off: do not consult the source of an import"},
	{"x-granary-last-modified", opsModified, used, nil, "",
		"modification date of the new object or delete marker; the access key needs permission to set dates"},
	{"x-granary-last-modified", everyOther, rejected, nil, "", "the operation cannot set a modification date"},
	{"x-amz-skip-destination-validation", opsOf(opPutBucketSetting), ignored, nil, "",
		"webhooks get no test event, and must exist in any case"},
	{"x-amz-confirm-remove-self-bucket-access", opsOf(opPutBucketPolicy), ignored, nil, "",
		"a bucket policy cannot lock out the bucket's owners"},
	{"x-amz-request-payer", everyOp, ignored, nil, "", "there is no billing"},
	{"x-amz-acl", opsACLHeaders, used, nil, "",
		"private, bucket-owner-* and, if the bucket has ACLs enabled, public-read"},
	{"x-amz-grant-read", opsACLHeaders, used, nil, "", "for the group AllUsers, the same as public-read"},
	{"x-amz-grant-write", opsACLHeaders, used, nil, "", "only permissions that are already in effect"},
	{"x-amz-grant-read-acp", opsACLHeaders, used, nil, "", "only permissions that are already in effect"},
	{"x-amz-grant-write-acp", opsACLHeaders, used, nil, "", "only permissions that are already in effect"},
	{"x-amz-grant-full-control", opsACLHeaders, used, nil, "", "only permissions that are already in effect"},
	{"x-amz-grant-*", opsACLHeaders, rejected, nil, "InvalidArgument", "ACLs have no such permission"},
	{"x-amz-object-ownership", opsOf(opCreateBucket), fixed,
		[]string{"BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"}, "InvalidArgument",
		"all values but the first enable ACLs"},
	{"x-amz-transition-default-minimum-object-size", opsOf(opPutBucketLifecycle), fixed,
		[]string{minimum128K, minimumVariesByClass}, "InvalidRequest",
		"sets the size below which a rule without a size filter transitions no object"},
	{"x-amz-bucket-object-lock-enabled", opsOf(opCreateBucket), used, nil, "",
		"true enables object lock and versioning; the access key needs permission to enable object lock"},
	{"x-amz-bucket-namespace", opsOf(opCreateBucket), fixed, []string{"global"}, "", ""},
	{"x-amz-storage-class", opsStoreHeaders, fixed, lifecycle.StorageClasses(), "InvalidStorageClass",
		"all but STANDARD are erasure-coded if the layout has a code, and are readable without a restore; " +
			"a bucket's default class replaces STANDARD"},
	{"x-amz-server-side-encryption-customer-algorithm", opsCustomerKey, used, nil, "", "SSE-C: AES256"},
	{"x-amz-server-side-encryption-customer-key", opsCustomerKey, used, nil, "",
		"requires TLS or a local client; never stored"},
	{"x-amz-server-side-encryption-customer-key-MD5", opsCustomerKey, used, nil, "", "checked"},
	{"x-amz-server-side-encryption-customer-*", opsOf(opListParts), used, nil, "", "validated, but not required"},
	{"x-amz-server-side-encryption-customer-*", everyOther, ignored, nil, "",
		"the operation does not write or read object data"},
	{"x-amz-server-side-encryption", opsStoreHeaders, fixed, []string{"AES256"}, "",
		"only encryption by the nodes is supported; AES256 is also rejected unless all storage nodes encrypt"},
	{"x-amz-server-side-encryption*", everyOp, rejected, nil, "", "AWS KMS keys are not supported"},
	{"x-amz-object-lock-mode", opsStoreHeaders, used, nil, "", "GOVERNANCE or COMPLIANCE"},
	{"x-amz-object-lock-retain-until-date", opsStoreHeaders, used, nil, "", ""},
	{"x-amz-object-lock-legal-hold", opsStoreHeaders, used, nil, "", "ON or OFF"},
	{"x-amz-object-lock-mode", everyOther, ignored, nil, "", noteNoNewObject},
	{"x-amz-object-lock-retain-until-date", everyOther, ignored, nil, "", noteNoNewObject},
	{"x-amz-object-lock-legal-hold", everyOther, ignored, nil, "", noteNoNewObject},
	{"x-amz-object-lock-event-hold*", everyOp, rejected, nil, "", noteEventHolds},
	{"x-amz-object-lock-*", everyOp, rejected, nil, "", "ignoring it could leave the object unprotected"},
	{"x-amz-bucket-object-lock-token", opsOf(opPutObjectLock, opPutBucketSetting), ignored, nil, "",
		"enabling object lock needs a permission of the access key instead"},
	{"x-amz-bypass-governance-retention", opsDelete | opsOf(opPutObjectRetention), used, nil, "",
		"true; requires s3:BypassGovernanceRetention"},
	{"x-amz-mfa", opsDelete | opsOf(opPutBucketVersioning), ignored, nil, "",
		"MFA delete is not supported, so no operation requires it"},
	{"x-amz-tagging", opsStoreHeaders, used, nil, "",
		"up to 10 tags; also requires s3:PutObjectTagging; a form sends them as XML in its tagging field"},
	{"x-amz-website-redirect-location", opsStoreHeaders, used, nil, "",
		"stored with the object; static website hosting redirects to this location"},
	{"x-amz-write-offset-bytes", opsOf(opPutObject), rejected, nil, "", "appending is not supported"},
	{"x-amz-optional-object-attributes", opsList ^ opsOf(opListMultipartUploads), used, nil, "",
		"RestoreStatus: objects of the archive classes are always restored"},
	{"x-amz-object-attributes", opsOf(opGetObjectAttributes), used, nil, "",
		"ETag, Checksum, ObjectParts, StorageClass, ObjectSize"},
	{"x-amz-max-parts", opsOf(opGetObjectAttributes), used, nil, "", "0 to 1000; larger values are treated as 1000"},
	{"x-amz-part-number-marker", opsOf(opGetObjectAttributes), used, nil, "", ""},

	{"Origin", everyOp, used, nil, "", "the bucket's CORS rules determine the CORS response headers"},
}

// paramRules specifies the handling of query parameters other than those in subresourceRoutes. As in S3, an
// unlisted parameter with a value is ignored. An unlisted parameter without a value names a sub-resource, and
// thus a different operation, so writes reject it rather than modify the wrong resource.
var paramRules = []supportRule{
	{"X-Amz-Algorithm", everyOp, used, nil, "", "presigned"},
	{"X-Amz-Credential", everyOp, used, nil, "", "presigned"},
	{"X-Amz-Date", everyOp, used, nil, "", "presigned"},
	{"X-Amz-Expires", everyOp, used, nil, "", "presigned"},
	{"X-Amz-SignedHeaders", everyOp, used, nil, "", "presigned"},
	{"X-Amz-Signature", everyOp, used, nil, "", "presigned"},
	{"X-Amz-Content-Sha256", everyOp, used, nil, "", "presigned"},
	{"AWSAccessKeyId", everyOp, used, nil, "", "presigned with Signature Version 2"},
	{"Expires", everyOp, used, nil, "", "presigned with Signature Version 2"},
	{"Signature", everyOp, used, nil, "", "presigned with Signature Version 2"},
	{"content-type", everyOp, ignored, nil, "", "presigned with Signature Version 2; the header takes precedence"},
	{"content-md5", everyOp, ignored, nil, "", "presigned with Signature Version 2; the header takes precedence"},
	{"x-id", everyOp, ignored, nil, "", "telemetry: the operation's name"},

	{"list-type", opsOf(opListObjectsV2), used, nil, "", "2"},
	{"uploadId", opsUpload, used, nil, "", ""},
	{"partNumber", opsPart | opsReadObject, used, nil, "", "1 to 10000"},
	{"partNumber", opsOf(opPutObject, opCopyObject), rejected, nil, "InvalidArgument",
		"a part requires the uploadId of its upload"},
	{"versionId", opsVersion, used, nil, "", ""},
	{"versionId", everyOther, rejected, nil, "InvalidArgument", "the operation does not apply to a version"},
	{"id", opsSetting, used, nil, "", "names one of several configurations"},

	{"prefix", opsList | opsOf(opListBuckets, opDownloadZip), used, nil, "", ""},
	{"delimiter", opsList, used, nil, "", ""},
	{"encoding-type", opsList | opsOf(opListParts), used, nil, "", "url"},
	{"max-keys", opsOf(opListObjects, opListObjectsV2, opListObjectVersions), used, nil, "",
		"0 to 1000; larger values are treated as 1000"},
	{"marker", opsOf(opListObjects), used, nil, "", ""},
	{"start-after", opsOf(opListObjectsV2), used, nil, "", ""},
	{"continuation-token", opsOf(opListObjectsV2, opListBuckets), used, nil, "", ""},
	{"continuation-token", opsOf(opGetBucketSetting, opListObjectAnnotations), ignored, nil, "",
		"the list is always empty"},
	{"fetch-owner", opsOf(opListObjectsV2), used, nil, "", ""},
	{"key-marker", opsOf(opListObjectVersions, opListMultipartUploads), used, nil, "", ""},
	{"version-id-marker", opsOf(opListObjectVersions), used, nil, "", "only with key-marker"},
	{"upload-id-marker", opsOf(opListMultipartUploads), used, nil, "", ""},
	{"max-uploads", opsOf(opListMultipartUploads), used, nil, "", "0 to 1000; larger values are treated as 1000"},
	{"part-number-marker", opsOf(opListParts), used, nil, "", ""},
	{"max-parts", opsOf(opListParts), used, nil, "", "0 to 1000; larger values are treated as 1000"},
	{"max-buckets", opsOf(opListBuckets), used, nil, "", "1 to 10000"},
	{"bucket-region", opsOf(opListBuckets), used, nil, "", ""},
	{"max-directory-buckets", opsOf(opListBuckets), rejected, nil, "", "directory buckets are not supported"},
	{"annotation-prefix", opsOf(opListObjectAnnotations), used, nil, "", "the list is always empty"},
	{"max-annotation-results", opsOf(opListObjectAnnotations), used, nil, "",
		"0 to 1000; larger values are treated as 1000"},

	{"response-cache-control", opsReadObject, used, nil, "", "overrides the header"},
	{"response-content-disposition", opsReadObject, used, nil, "", "overrides the header"},
	{"response-content-encoding", opsReadObject, used, nil, "", "overrides the header"},
	{"response-content-language", opsReadObject, used, nil, "", "overrides the header"},
	{"response-content-type", opsReadObject, used, nil, "", "overrides the header"},
	{"response-expires", opsReadObject, used, nil, "", "overrides the header"},
}

// elementRules specifies the handling of XML elements that the parsers do not read, named as parent/element.
// Unlisted elements are malformed in configuration documents (see unmarshalConfig), and ignored elsewhere.
var elementRules = []supportRule{
	{"Object/LastModifiedTime", opsOf(opDeleteObjects), rejected, nil, "",
		"S3 supports it only for directory buckets"},
	{"Object/Size", opsOf(opDeleteObjects), rejected, nil, "", "S3 supports it only for directory buckets"},
	{"Expiration/ExpiredObjectAllVersions", opsOf(opPutBucketLifecycle), rejected, nil, "",
		"it is an extension of MinIO; add a NoncurrentVersionExpiration instead"},
	{"Retention/EventHold", opsOf(opPutObjectRetention), rejected, nil, "", noteEventHolds},
	{"Retention/EventHoldDuration", opsOf(opPutObjectRetention), rejected, nil, "", noteEventHolds},
	{"DefaultRetention/DefaultEventHold", opsOf(opPutObjectLock), rejected, nil, "", noteEventHolds},
	{"NotificationConfiguration/EventBridgeConfiguration", opsPutSetting, rejected, nil, "",
		"EventBridge is not supported; send the events to a webhook instead"},
	{"CloudFunctionConfiguration/InvocationRole", opsPutSetting, rejected, nil, "", "webhooks assume no role"},
	{"RestoreRequest/SelectParameters", opsOf(opRestoreObject), rejected, nil, "", "S3 Select is not supported"},
	{"RestoreRequest/OutputLocation", opsOf(opRestoreObject), rejected, nil, "", "S3 Select is not supported"},
	{"CreateBucketConfiguration/Bucket", opsOf(opCreateBucket), rejected, nil, "",
		"directory buckets are not supported"},
	{"CreateBucketConfiguration/Location", opsOf(opCreateBucket), rejected, nil, "",
		"directory buckets are not supported"},
}

// supportRuleIndex looks up rules by header or parameter name.
type supportRuleIndex struct {
	exact  map[string][]*supportRule
	prefix []*supportRule // wildcard rules, with the trailing * removed
}

var (
	headerIndex = indexRules(headerRules, http.CanonicalHeaderKey)
	paramIndex  = indexRules(paramRules, func(name string) string { return name })
)

// indexRules builds an index of rules. canonicalize converts each name to the form used in requests.
func indexRules(table []supportRule, canonicalize func(string) string) supportRuleIndex {
	x := supportRuleIndex{exact: make(map[string][]*supportRule, len(table))}
	for i := range table {
		r := &table[i]
		if stem, ok := strings.CutSuffix(r.name, "*"); ok {
			r := *r
			r.name = canonicalize(stem)
			x.prefix = append(x.prefix, &r)
			continue
		}
		x.exact[canonicalize(r.name)] = append(x.exact[canonicalize(r.name)], r)
	}
	return x
}

// find returns the rule for a name and operation, or nil if no rule applies.
func (x *supportRuleIndex) find(name string, op opID) *supportRule {
	for _, r := range x.exact[name] {
		if r.ops.has(op) {
			return r
		}
	}
	for _, r := range x.prefix {
		if r.ops.has(op) && strings.HasPrefix(name, r.name) {
			return r
		}
	}
	return nil
}
